"""Runs each scenario of each client program against one cluster. README.md describes the scenarios."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from secured_cluster import ENVIRONMENT, TIMEOUT_SECONDS, SecuredCluster

SUITE = Path(__file__).resolve().parent
BUILD = SUITE.parents[2] / "target" / "clients"
# The optimising compiler and a parallel garbage collector would only add CPU time to such short runs.
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
CLIENTS = {
    "java": [*JAVA, "-cp", f"{BUILD}/java/classes:{BUILD}/java/lib/*", "Scenarios"],
    "librdkafka": [sys.executable, f"{SUITE}/python/scenarios.py"],
    "franz-go": [f"{BUILD}/franz-go"],
    "kafkajs": ["node", f"{BUILD}/js/scenarios.js"],
}
each_client = pytest.mark.parametrize("client", CLIENTS)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredCluster]:
    cluster = SecuredCluster(os.environ["HIGHWATER"], tmp_path_factory.mktemp("cluster", numbered=False))
    try:
        cluster.start()
        yield cluster
        cluster.assert_running()
    finally:
        cluster.close()


@pytest.fixture
def topic(cluster: SecuredCluster, request: pytest.FixtureRequest) -> str:
    name: str = request.node.name.replace("[", "-").rstrip("]")
    cluster.create_topic(name)
    return name


def run_scenario(cluster: SecuredCluster, client: str, scenario: str, topic: str, **variables: str) -> None:
    if client == "franz-go" and not shutil.which("go"):
        pytest.skip("install Go to test franz-go")
    variables.update(
        BOOTSTRAP=cluster.bootstrap, CA_FILE=f"{cluster.directory}/ca.pem", PASSWORD=cluster.password, TOPIC=topic
    )
    # The clients' own deadlines expire first, and name the condition that was not met.
    result = subprocess.run(
        [*CLIENTS[client], scenario], env=ENVIRONMENT | variables, timeout=3 * TIMEOUT_SECONDS, check=False
    )
    if result.returncode != 0:
        pytest.fail(
            f"{client} exited with {result.returncode}; the nodes' logs are in {cluster.directory}", pytrace=False
        )


@each_client
def test_produce(cluster: SecuredCluster, client: str, topic: str) -> None:
    run_scenario(cluster, client, "produce", topic)
    # librdkafka silently sends uncompressed batches if it believes that the broker lacks a codec.
    batches = cluster.run(f"log dump data-{cluster.leader(topic)}/{topic}-0 --json").splitlines()
    expected = {"none", "gzip"} if client == "kafkajs" else {"none", "gzip", "snappy", "lz4", "zstd"}
    assert {json.loads(batch)["codec"] for batch in batches} == expected


@each_client
def test_groups(cluster: SecuredCluster, client: str, topic: str) -> None:
    run_scenario(cluster, client, "groups", topic)


@pytest.mark.parametrize("client", ["java", "librdkafka"])
def test_groups_kip848(cluster: SecuredCluster, client: str, topic: str) -> None:
    run_scenario(cluster, client, "groups", topic, GROUP_PROTOCOL="consumer")


@each_client
def test_transactions(cluster: SecuredCluster, client: str, topic: str) -> None:
    cluster.create_topic(f"{topic}-input")
    cluster.run_as_admin(f"produce {topic}-input --partition 0", stdin="first\nsecond\n")
    run_scenario(cluster, client, "transactions", topic)


@each_client
def test_administration(cluster: SecuredCluster, client: str) -> None:
    run_scenario(cluster, client, "administration", f"created-by-{client}")


@each_client
def test_security(cluster: SecuredCluster, client: str, topic: str) -> None:
    run_scenario(cluster, client, "security", topic)


@each_client
def test_failover(cluster: SecuredCluster, client: str, topic: str) -> None:
    leader = cluster.leader(topic)
    process = cluster.nodes[leader]
    try:
        run_scenario(cluster, client, "failover", topic, LEADER_PID=str(process.pid))
        assert process.wait(TIMEOUT_SECONDS) == -signal.SIGKILL
    finally:
        if process.poll() is not None:
            cluster.start_nodes(leader)
            cluster.wait_until_in_sync(topic)
    assert cluster.leader(topic) != leader
