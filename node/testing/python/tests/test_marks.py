"""The test marks that the plugin sends, and the warnings that it reports."""

import json
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from highwater._process import _find_binary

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
        self.errors: list[str] = []
        self.skipped_tests = 0


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.received.append((self.path, fields["test"].split("::")[1], fields.get("failed")))
        self.server.errors += [fields["error"]] if self.path == "/end-test" and "error" in fields else []
        self.server.skipped_tests += fields.get("skipped", False)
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
        ("/begin-test", "test_passes", None),
        ("/end-test", "test_passes", False),
        ("/begin-test", "test_fails", None),
        ("/failed", "test_fails", None),
        ("/end-test", "test_fails", True),
        ("/begin-test", "test_breaks_late", None),
        ("/failed", "test_breaks_late", None),
        ("/end-test", "test_breaks_late", True),
    ]
    assert [error.splitlines()[0] for error in runner.errors] == ["assert False", "OSError: in the teardown"]


def test_an_aborted_test_does_not_count_as_passed(pytester: pytest.Pytester, runner: Runner) -> None:
    pytester.makepyfile("import pytest\ndef test_exits(): pytest.exit('giving up', 0)")
    assert pytester.runpytest_subprocess().ret == 0
    assert runner.skipped_tests == 1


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


def test_the_timeline_has_errors_of_setup_and_teardown(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest

        @pytest.fixture
        def bad_setup(kafka): raise OSError("no database")

        @pytest.fixture
        def bad_teardown(kafka):
            yield
            raise OSError("still connected")

        def test_setup(bad_setup): pass
        def test_teardown(bad_teardown): pass

        @pytest.mark.xfail
        def test_expected(kafka): assert False
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=1, errors=2, xfailed=1)
    setup, teardown = sorted(pytester.path.glob("highwater-test/*.html"))
    assert "OSError: no database" in setup.read_text()
    assert "OSError: still connected" in teardown.read_text()


def test_a_replay_fails_if_no_fault_fires_before_its_cluster_closes(pytester: pytest.Pytester) -> None:
    pytester.makefile(".toml", faults="fault = [{request = 'Produce', topic = 'orders', effect = 'delay', ms = 1}]")
    pytester.makepyfile(
        """
        import pytest
        from confluent_kafka import Producer
        from highwater import Cluster

        pytestmark = pytest.mark.highwater(replay="faults.toml")

        @pytest.fixture(scope="module")
        def shared():
            with Cluster(replay="faults.toml") as cluster:
                yield cluster

        def test_unfired(kafka): kafka.send("orders", "fault-free")
        def test_skipped(kafka): pytest.skip()
        def test_before_the_fault(shared): shared.create_topic("orders")
        def test_fired(shared):
            producer = Producer(shared.client_settings)
            producer.produce("orders", "pizza")
            producer.flush()
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=3, skipped=1, errors=1)
    result.stdout.fnmatch_lines(["*ERROR at teardown of test_unfired*", "E *orders*"])


def test_a_fault_of_a_wider_fixture_outlasts_the_first_test(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest
        from confluent_kafka import Producer
        from highwater import Cluster

        @pytest.fixture(scope="session")
        def shared():
            with Cluster() as cluster:
                cluster.fault("Produce", "duplicate", topic="session")
                yield cluster

        @pytest.fixture(scope="module", autouse=True)
        def module_fault(shared): shared.fault("Produce", "duplicate", topic="module")

        def test_first(shared): shared.fault("Produce", "duplicate", topic="test")

        @pytest.mark.parametrize("topic, copies", [("session", 2), ("module", 2), ("test", 1)])
        def test_later(shared, topic, copies):
            shared.create_topic(topic)
            producer = Producer(shared.client_settings)
            producer.produce(topic, "pizza")
            producer.flush()
            assert len(shared.wait_for(topic)) == copies
        """
    )
    pytester.runpytest_subprocess().assert_outcomes(passed=4, warnings=1)


def test_the_replay_of_a_cluster_that_stays_open_is_checked(pytester: pytest.Pytester) -> None:
    pytester.makefile(".toml", faults="fault = [{request = 'Produce', effect = 'refuse'}]")
    pytester.makepyfile("import highwater\nKAFKA = highwater.Cluster(replay='faults.toml')\ndef test_idle(): pass")
    result = pytester.runpytest_subprocess()
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stderr.fnmatch_lines(["*no fault of faults.toml fired*"])


def test_the_runs_selectors_do_not_suppress_a_tests_own_replay(pytester: pytest.Pytester) -> None:
    pytester.makefile(".toml", faults="fault = [{request = 'Produce', effect = 'delay', ms = 1}]")
    pytester.makepyfile(
        """
        import pytest
        from confluent_kafka import Producer

        @pytest.mark.highwater(replay="faults.toml")
        def test_pinned(kafka):
            kafka.create_topic("orders")
            producer = Producer(kafka.client_settings)
            producer.produce("orders", "pizza")
            producer.flush()
        """
    )
    result = pytester.run(_find_binary(), "test", "--seeds=0..1", "--only=topic=tips", "--", sys.executable, "-mpytest")
    # The sweep gets this far only if the test passes with its own fault.
    result.stderr.fnmatch_lines(["*--only*no request*"])


def test_an_error_has_the_statements_of_the_test_and_the_library(pytester: pytest.Pytester, runner: Runner) -> None:
    pytester.makepyfile(library="def check(n):\n assert n", test_a="import library\ndef test_a():\n library.check(0)")
    pytester.runpytest_subprocess().assert_outcomes(failed=1)
    assert runner.errors == ["AssertionError\nat test_a.py:3\n  library.check(0)\nat library.py:2\n  assert n"]


def test_a_replay_marker_fails_if_no_cluster_loads_its_file(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest

        @pytest.mark.highwater(replay="faults.toml")
        def test_without_fixture(): pass

        @pytest.mark.highwater(replay="faults.toml")
        class TestOverride:
            @pytest.fixture
            def kafka(self): pass

            def test_with_another_fixture(self, kafka): pass
            def test_unrelated(self): pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=3, errors=2)
    result.stdout.fnmatch_lines(["no cluster has loaded faults.toml*"])


def test_a_retry_inherits_neither_records_nor_errors(pytester: pytest.Pytester) -> None:
    pytester.makefile(".toml", faults="fault = [{request = 'Produce', effect = 'refuse'}]")
    pytester.makeconftest(
        """
        from _pytest.runner import runtestprotocol

        def pytest_runtest_protocol(item, nextitem):
            runtestprotocol(item, nextitem=nextitem, log=False)
            runtestprotocol(item, nextitem=nextitem)
            return True
        """
    )
    pytester.makepyfile(
        """
        import highwater, pytest

        SHARED = highwater.Cluster()

        def test_records():
            SHARED.send("orders", "pizza")
            assert len(SHARED.wait_for("orders")) == 1

        @pytest.mark.highwater(replay="faults.toml")
        def test_unfired(kafka): pass
        """
    )
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(passed=2, errors=1)
    result.stdout.fnmatch_lines(["*no fault of *faults.toml fired*"])
