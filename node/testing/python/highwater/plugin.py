"""The `kafka` fixture of pytest."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any

import pytest

from highwater import Cluster, HighwaterError

_VARIABLES = ("HIGHWATER_BOOTSTRAP", "KAFKA_BOOTSTRAP_SERVERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "highwater(nodes, settings, replay): the cluster of the kafka fixture")


@pytest.fixture
def kafka(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A fresh cluster for this test. Its address is also in KAFKA_BOOTSTRAP_SERVERS."""
    marker = request.node.get_closest_marker("highwater")
    arguments, options = (marker.args, dict(marker.kwargs)) if marker else ((), {})
    if options.get("replay"):
        options["replay"] = request.path.parent / options["replay"]
    with Cluster(*arguments, **options) as cluster:
        for name in _VARIABLES:
            monkeypatch.setenv(name, cluster.bootstrap)
        yield cluster


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the timeline to the report of a failed test."""
    report = (yield).get_result()
    if not report.failed or report.when == "teardown":
        return
    for cluster in (getattr(item, "funcargs", None) or {}).values():
        if isinstance(cluster, Cluster):
            try:
                text = cluster.report_failure(item.nodeid)
            except HighwaterError as error:
                text = f"There is no timeline: {error}"
            report.sections.extend([("Highwater", text)] if text else [])
