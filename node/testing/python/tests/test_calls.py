"""Calls that the other files do not cover, with each argument by its name."""

import os
from datetime import timedelta
from pathlib import Path

import pytest
from confluent_kafka import Producer
from highwater import Cluster, HighwaterError
from highwater.kafka import KafkaContainer


def send(kafka: Cluster, topic: str) -> None:
    producer = Producer({**kafka.client_settings, "client.id": "shop", "enable.idempotence": True})
    producer.produce(topic, b"pizza")
    assert producer.flush(60) == 0


@pytest.mark.highwater(nodes=3, settings={"auto.create.topics.enable": False})
def test_the_fixture_injects_faults_and_reports_them(kafka: Cluster) -> None:
    assert os.environ["KAFKA_BOOTSTRAP_SERVERS"] == os.environ["HIGHWATER_BOOTSTRAP"] == kafka.bootstrap
    kafka.create_topic(name="orders", partitions=1, settings={"retention.ms": 7_200_000})
    leader = kafka.leader(topic="orders", partition=0)
    kafka.kill(node=leader)
    assert kafka.leader("orders") != leader
    kafka.restart(node=leader)
    kafka.isolate(node=leader)
    kafka.heal(node=leader)
    kafka.advance(time=timedelta(seconds=1))
    kafka.advance(1, minutes=1)
    kafka.fail_next(request="Produce", times=1, client="shop")
    kafka.lose_response(request="OffsetCommit", group="billing")
    kafka.fault(request="Fetch", effect="delay", ms=10)
    send(kafka, "orders")

    timeline = kafka.timeline()
    assert {"steps", "records", "findings", "troubles"} <= set(timeline)
    assert [record["value"] for record in timeline["records"]] == ["pizza"]
    assert "NOT_ENOUGH_REPLICAS" in kafka.timeline_html()
    with pytest.raises(HighwaterError):
        kafka.expire_member(group="billing", member="nobody")


def test_a_cluster_without_the_fixture_replays_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    replay = tmp_path / "replay.toml"
    replay.write_text('nodes = 1\n\n[[trouble]]\nrequest = "Produce"\neffect = "lose-answer"\nnth = 1\n')
    with Cluster(nodes=None, settings=None, replay=replay) as kafka:
        kafka.create_topic("orders")
        send(kafka, "orders")
        assert [trouble["effect"] for trouble in kafka.timeline()["troubles"]] == ["lose-answer"]
        assert "highwater-test" in kafka.report_failure(test="orders")
    kafka.close()


def test_a_container_accepts_the_calls_of_testcontainers() -> None:
    container = KafkaContainer(
        image="confluentinc/cp-kafka:7.6.0",
        port=9093,
        wait_strategy_check_string="",
        listener_name="PLAINTEXT",
        security_protocol="PLAINTEXT",
        env={"TZ": "UTC"},
    )
    container.with_env(key="KAFKA_NUM_PARTITIONS", value=2).with_envs(KAFKA_HEAP_OPTS="-Xmx1G")
    container.with_bind_ports(container=9093, host=None).with_tls().with_credentials(user="alice", password="secret")
    container.with_kraft().with_name("kafka").with_exposed_ports(9093).with_network_aliases("kafka")
    container.with_kwargs(mem_limit="1g").with_tmpfs_mount("/data").maybe_emulate_amd64().waiting_for(object())
    assert (container.image, container.port, container.env["TZ"]) == ("confluentinc/cp-kafka:7.6.0", 9093, "UTC")
    assert container.status == "not_started"

    with container.start(timeout=30) as started:
        assert started.status == "running"
        host, port = started.get_container_host_ip(), started.get_exposed_port(port=9093)
        assert started.get_bootstrap_server() == f"{host}:{port}"
        started.cluster.create_topic("orders")
        send(started.cluster, "orders")
    container.stop(force=True, delete_volume=True)
    with pytest.raises(HighwaterError):
        container.get_bootstrap_server()
