"""The pytest plugin: provides the `kafka` fixture, and reports each test's start, end and error to the clusters."""

import contextlib
import linecache
import os
import sys
import traceback
import warnings
from collections.abc import Callable, Generator, Iterator
from typing import Any

import pytest

from highwater import _OPEN_CLUSTERS, Cluster, HighwaterError, HighwaterWarning
from highwater._marks import MARKS, Test
from highwater._service import RUNNING
from highwater.kafka import KafkaContainer

_LEADING_LINES_MAX = 4
_FIXTURE_CLUSTERS: list[Cluster] = []
"""The clusters of the `kafka` fixture that close after the running test's teardown."""


def pytest_configure(config: pytest.Config) -> None:
    marker = "highwater(nodes, settings, replay, port, tls, credentials, web_ui): the cluster of the kafka fixture"
    config.addinivalue_line("markers", marker)
    if url := os.environ.get("HIGHWATER_TEST_URL"):
        MARKS.add(url)
        config.add_cleanup(lambda: MARKS.forget(url))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Checks the replays of the clusters that are still open, such as a singleton."""
    # No test runs in this process with `--collect-only`, or if it is the controller of pytest-xdist.
    if session.exitstatus != pytest.ExitCode.OK or not MARKS.has_run_tests:
        return
    for cluster in _OPEN_CLUSTERS:
        try:
            cluster._check_replay()
        except HighwaterError as error:
            print(f"\nhighwater: {error}", file=sys.stderr)
            session.exitstatus = pytest.ExitCode.TESTS_FAILED


@pytest.fixture
def kafka(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A fresh cluster for this test. Its address is also in KAFKA_BOOTSTRAP_SERVERS."""
    marker = request.node.get_closest_marker("highwater")
    arguments, options = (marker.args, dict(marker.kwargs)) if marker else ((), {})
    if options.get("replay"):
        options["replay"] = request.path.parent / options["replay"]
    cluster = Cluster(*arguments, **options)
    _FIXTURE_CLUSTERS.append(cluster)
    for name, value in cluster.variables.items():
        monkeypatch.setenv(name, value)
    yield cluster
    # pytest reports teardown errors after all fixtures have ended, so `pytest_runtest_makereport` closes the cluster.
    cluster._finish()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, Any]:
    """Marks the test, with its setup and teardown."""
    test = Test(item.nodeid)
    MARKS.begin(test)
    outcome = yield
    # `pytest.exit` and Ctrl-C end a test without a report, which must not count as a pass.
    test.is_skipped |= outcome.excinfo is not None
    MARKS.end()
    path, line, _ = item.location
    for text in test.warnings:
        # Not `warnings.warn`: under `-W error` that would end the whole run.
        message = warnings.WarningMessage(HighwaterWarning(text), HighwaterWarning, path, (line or 0) + 1)
        arguments = {"warning_message": message, "when": "runtest", "nodeid": item.nodeid, "location": None}
        item.ihook.pytest_warning_recorded.call_historic(kwargs=arguments)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_setup() -> Generator[None, Any]:
    MARKS.begin_setup()
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any]:
    # pytest sets up a fixture with a wider scope during the first test that uses it.
    with contextlib.nullcontext() if request.scope == "function" else MARKS.shared_setup():
        yield from _adopt_new_services(request.addfinalizer)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any]:
    item.addfinalizer(lambda: _check_replay_marker(item))
    yield from _adopt_new_services(item.addfinalizer)


def _check_replay_marker(item: pytest.Item) -> None:
    """Fails a test whose marker names a replay file that no cluster has loaded."""
    marker, test = item.get_closest_marker("highwater"), MARKS.test
    if marker is None or test is None or test.is_skipped or test.error is not None:
        return
    # The marker of a class or module may also cover tests that need no cluster.
    needs_cluster = marker in item.own_markers or "kafka" in getattr(item, "fixturenames", ())
    is_loaded = test.has_started_replay or any(cluster._should_check_replay for cluster in _clusters_used_by(item))
    if (replay := marker.kwargs.get("replay")) and needs_cluster and not is_loaded:
        advice = "use Highwater's own `kafka` fixture, or pass the file to Cluster(replay=...)"
        pytest.fail(f"no cluster has loaded {replay}, so the replay has tested nothing: {advice}", pytrace=False)


def _adopt_new_services(add_finalizer: Callable[[Callable[[], None]], None]) -> Generator[None, Any]:
    """A service ends with the fixture or test that has started it, also if its cluster lives longer."""
    known = list(RUNNING)
    yield
    for service in RUNNING:
        if service not in known and not service._has_owner:
            service._has_owner = True
            add_finalizer(service.stop)


# `tryfirst` makes this the outermost wrapper, which sees the outcome after pytest has applied `xfail`.
@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
    """Reports a test's first error to its clusters, whether it comes from setup, the test itself or teardown."""
    report = (yield).get_result()
    if (test := MARKS.test) is not None:
        test.is_skipped |= report.skipped
        if report.failed and test.error is None:
            test.error = _describe_error(item, call, report)
            if url := os.environ.get("HIGHWATER_TEST_URL"):
                MARKS.report_error(url)
            for cluster in _clusters_used_by(item):
                if text := cluster._try_report_failure(test.name, test.error):
                    report.sections.append(("Highwater", text))
    while report.when == "teardown" and _FIXTURE_CLUSTERS:
        _FIXTURE_CLUSTERS.pop().close()


def _describe_error(item: pytest.Item, call: pytest.CallInfo[None], report: pytest.TestReport) -> str:
    """Returns the message, the failing statement in the test's file, and the one that raised the error."""
    crash = getattr(report.longrepr, "reprcrash", None)
    if crash is None:
        return report.longreprtext
    frames = traceback.extract_tb(call.excinfo.tb if call.excinfo else None)
    in_test = [(frame.filename, frame.lineno or 0) for frame in frames if frame.filename == str(item.path)]
    phase = "" if report.when == "call" else f", during {report.when}"
    locations = []
    for path, line in dict.fromkeys([*in_test[-1:], (crash.path, crash.lineno)]):
        locations += [f"at {os.path.basename(path)}:{line}{phase}", f"  {linecache.getline(path, line).strip()}"]
    # Reports truncate long errors, so the locations precede the rest of a long message.
    message = crash.message.splitlines()
    return "\n".join(message[:_LEADING_LINES_MAX] + locations + message[_LEADING_LINES_MAX:])


def _clusters_used_by(item: pytest.Item) -> list[Cluster]:
    """Returns the open clusters that the test has started, or has received from a fixture."""
    fixtures = (getattr(item, "funcargs", None) or {}).values()
    received = [value._cluster if isinstance(value, KafkaContainer) else value for value in fixtures]
    return [
        cluster
        for cluster in _OPEN_CLUSTERS
        if cluster._started_in is MARKS.test or any(value is cluster for value in received)
    ]
