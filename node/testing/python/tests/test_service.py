"""Services that a test hands to its cluster."""

import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from highwater import Cluster, HighwaterError

# Spawns an orphan process, and records its pid and that of the shell.
SPAWN_ORPHAN = "(sleep 600 & echo $! >>pids); echo $$ >>pids; "
WRITER = """
import os
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": os.environ["OWN_ADDRESS"]})
for value in ["one", "two", "three"]:
    producer.produce("orders", value)
    producer.flush()
"""


def wait_until(condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def wait_for_exits(pids: Path, count: int) -> None:
    assert len(pids.read_text().split()) == count
    wait_until(lambda: not any(Path(f"/proc/{pid}/exe").exists() for pid in pids.read_text().split()))


def test_a_fault_kills_the_service_with_its_children(kafka: Cluster, tmp_path: Path) -> None:
    kafka.create_topic("orders")
    kafka.fault("Produce", "kill-service", nth=2)
    (tmp_path / "writer.py").write_text(WRITER)
    service = kafka.service(f"{SPAWN_ORPHAN} {sys.executable} writer.py", {"OWN_ADDRESS": "{host}:{port}"}, tmp_path)
    service.wait()
    assert service.starts == 2
    values = [record["value"] for record in kafka.timeline()["records"]]
    assert values == ["one", "one", "two", "three"]
    wait_for_exits(tmp_path / "pids", 4)


def test_a_service_that_fails_starts_again(kafka: Cluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    service = kafka.service("[ -e seen ] || { echo $KAFKA_BOOTSTRAP_SERVERS >seen; exit 3; }", cwd=tmp_path)
    service.wait()
    assert "exited with code 3, and starts again" in capfd.readouterr().err
    assert (tmp_path / "seen").read_text().strip() == service.bootstrap != kafka.bootstrap


def test_a_missing_program_is_named(kafka: Cluster) -> None:
    with pytest.raises(HighwaterError, match="no program no-such-service"):
        kafka.service(["no-such-service"])
    with pytest.raises(HighwaterError, match="cannot be started"):
        kafka.service("no-such-service --flag").wait()


@pytest.mark.parametrize("end", ["pass", "os.kill(os.getpid(), 9)"])
def test_a_service_ends_with_the_test_or_fixture_that_started_it(pytester: pytest.Pytester, end: str) -> None:
    pytester.makepyfile(
        f"""
        import os, time, pytest
        from highwater import Cluster

        def start(cluster, more):
            cluster.service("{SPAWN_ORPHAN}" + more + "touch started; sleep 600")
            while not os.path.exists("started"): time.sleep(0.01)
            os.remove("started")
            return open("pids").read().split()[-1]

        @pytest.fixture(scope="session")
        def shared():
            with Cluster() as cluster:
                cluster.of_fixture = start(cluster, "")
                yield cluster

        def test_first(shared): shared.of_test = start(shared, "trap '' TERM; ")
        def test_second(shared):
            assert os.path.exists(f"/proc/{{shared.of_fixture}}") and not os.path.exists(f"/proc/{{shared.of_test}}")
            {end}
        """
    )
    assert pytester.runpytest_subprocess().ret == (0 if end == "pass" else -9)
    wait_for_exits(pytester.path / "pids", 4)
