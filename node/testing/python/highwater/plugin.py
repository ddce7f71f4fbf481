"""The plugin of pytest: the `kafka` fixture, and the marks of where tests begin and end."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Generator, Iterator
from typing import Any

import pytest

from highwater import Cluster, HighwaterError, HighwaterWarning
from highwater._marks import MARKS, Test
from highwater._service import RUNNING
from highwater.kafka import KafkaContainer


def pytest_configure(config: pytest.Config) -> None:
    marker = "highwater(nodes, settings, replay, port, tls, login, page): the cluster of the kafka fixture"
    config.addinivalue_line("markers", marker)
    if url := os.environ.get("HIGHWATER_TEST_URL"):
        MARKS.add(url)
        config.add_cleanup(lambda: MARKS.forget(url))


@pytest.fixture
def kafka(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A fresh cluster for this test. Its address is also in KAFKA_BOOTSTRAP_SERVERS."""
    marker = request.node.get_closest_marker("highwater")
    arguments, options = (marker.args, dict(marker.kwargs)) if marker else ((), {})
    if options.get("replay"):
        options["replay"] = request.path.parent / options["replay"]
    with Cluster(*arguments, **options) as cluster:
        for name, value in cluster.variables.items():
            monkeypatch.setenv(name, value)
        yield cluster


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any, None]:
    """Marks the test, with its setup and teardown."""
    test = Test(item.nodeid)
    MARKS.begin(test)
    yield
    MARKS.end()
    path, line, _ = item.location
    for text in test.warnings:
        # Not `warnings.warn`: under `-W error` that would end the whole run.
        message = warnings.WarningMessage(HighwaterWarning(text), HighwaterWarning, path, (line or 0) + 1)
        arguments = {"warning_message": message, "when": "runtest", "nodeid": item.nodeid, "location": None}
        item.ihook.pytest_warning_recorded.call_historic(kwargs=arguments)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any, None]:
    yield from _adopt_new_services(request.addfinalizer)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, None]:
    yield from _adopt_new_services(item.addfinalizer)


def _adopt_new_services(add_finalizer: Callable[[Callable[[], None]], None]) -> Generator[None, Any, None]:
    """A service ends with the fixture or test that has started it, also if its cluster lives longer."""
    known = list(RUNNING)
    yield
    for service in RUNNING:
        if service not in known and not service._has_owner:
            service._has_owner = True
            add_finalizer(service.stop)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Adds the timeline to the report of a failed test."""
    report = (yield).get_result()
    if report.failed:
        MARKS.fail()
    if not report.failed or report.when == "teardown":
        return
    for value in (getattr(item, "funcargs", None) or {}).values():
        is_running_container = isinstance(value, KafkaContainer) and value.status == "running"
        cluster = value.cluster if is_running_container else value
        if isinstance(cluster, Cluster):
            try:
                text = cluster.report_failure(item.nodeid)
            except HighwaterError as error:
                text = f"There is no timeline: {error}"
            report.sections.extend([("Highwater", text)] if text else [])
