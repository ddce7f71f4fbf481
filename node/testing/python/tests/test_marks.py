"""The test marks that the plugin sends, and the warnings that it reports."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

SUITE = """
import pytest

@pytest.fixture
def broken():
    yield
    raise OSError("in the teardown")

def test_passes(): pass
def test_fails(): assert False
def test_breaks_late(broken): pass
"""


class Runner(HTTPServer):
    """A mock of the control API that records the requests it receives."""

    status = 200

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.received: list[tuple[object, ...]] = []


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.received.append((self.path, fields["test"].split("::")[1], fields.get("failed")))
        self.send_response(self.server.status)
        self.end_headers()
        self.wfile.write(b"{}")


@pytest.fixture
def runner(monkeypatch: pytest.MonkeyPatch) -> Iterator[Runner]:
    with Runner() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("HIGHWATER_TEST_URL", f"http://127.0.0.1:{server.server_port}")
        yield server
        server.shutdown()


def test_tests_without_our_fixture_are_marked(pytester: pytest.Pytester, runner: Runner) -> None:
    pytester.makepyfile(SUITE)
    pytester.runpytest_subprocess().assert_outcomes(passed=2, failed=1, errors=1)
    assert runner.received == [
        mark
        for test, has_failed in [("test_passes", False), ("test_fails", True), ("test_breaks_late", True)]
        for mark in [("/begin-test", test, None), ("/end-test", test, has_failed)]
    ]


def test_an_older_program_gets_one_request(pytester: pytest.Pytester, runner: Runner) -> None:
    runner.status = 400
    pytester.makepyfile(SUITE)
    pytester.runpytest_subprocess().assert_outcomes(passed=2, failed=1, errors=1, warnings=0)
    assert len(runner.received) == 1


def test_a_fault_that_never_fires_is_a_warning_of_its_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        test_unmet="""
        import pytest
        from highwater import Cluster

        @pytest.fixture(scope="session")
        def shared():
            with Cluster() as cluster:
                yield cluster

        def test_own(kafka): kafka.lose_response("Produce", topic="odrers")
        def test_shared(shared): shared.lose_response("Produce", topic="tpis")
        def test_innocent(shared): pass
        """
    )
    result = pytester.runpytest_subprocess("-W", "error")
    result.assert_outcomes(passed=3, warnings=2)
    for test, topic in [("test_own", "odrers"), ("test_shared", "tpis")]:
        result.stdout.fnmatch_lines([f"test_unmet.py::{test}", f"*never fired: *{topic}*"], consecutive=True)
