"""Tests written against release d2540c6. They use each class, method and argument that it added, by name."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from confluent_kafka import Producer
from highwater import Cluster, HighwaterError, HighwaterWarning, Service
from highwater.kafka import KafkaContainer


def send(kafka: Cluster) -> None:
    producer = Producer({**kafka.client_settings})
    producer.produce("orders", b"pizza")
    assert producer.flush(60) == 0
    assert [record["value"] for record in kafka.timeline()["records"]] == ["pizza"]


@pytest.mark.highwater(port=None, tls=True, login=("alice", "secret"), page=True)
def test_the_fixture_has_tls_authentication_and_a_web_ui(kafka: Cluster) -> None:
    assert kafka.client_settings["security.protocol"].upper() == "SASL_SSL"
    assert os.environ["KAFKA_BOOTSTRAP_SERVERS"] == kafka.variables["KAFKA_BOOTSTRAP_SERVERS"] == kafka.bootstrap
    assert kafka.schema_registry.startswith("http")
    assert kafka.page is not None
    kafka.create_topic("orders")
    send(kafka)


def test_a_service_restarts_until_it_succeeds(tmp_path: Path) -> None:
    with Cluster(port=None, tls=False, login=None, page=False) as kafka:
        assert kafka.page is None
        script = '[ -e address ] || { echo "$ADDRESS" >address; exit 3; }'
        service: Service = kafka.service(command=script, env={"ADDRESS": "{bootstrap}"}, cwd=tmp_path)
        service.wait(timeout=60)
        assert service.starts == 2
        assert (tmp_path / "address").read_text().strip() == service.bootstrap
        service.stop()
        with kafka.service(["sleep", "600"]) as sleeper:
            assert isinstance(sleeper, Service)


def test_the_warning_is_a_user_warning() -> None:
    assert issubclass(HighwaterWarning, UserWarning)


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
    container.with_bind_ports(container=9093, host=None).with_tls().with_login(user="alice", password="secret")
    container.with_kraft().with_name("kafka").with_exposed_ports(9093).with_network_aliases("kafka")
    container.with_kwargs(mem_limit="1g").with_tmpfs_mount("/data").maybe_emulate_amd64().waiting_for(object())
    assert (container.image, container.port, container.env["TZ"]) == ("confluentinc/cp-kafka:7.6.0", 9093, "UTC")
    assert container.status == "not_started"

    with container.start(timeout=30) as started:
        assert started.status == "running"
        host, port = started.get_container_host_ip(), started.get_exposed_port(port=9093)
        assert started.get_bootstrap_server() == f"{host}:{port}"
        started.cluster.create_topic("orders")
        send(started.cluster)
    container.stop(force=True, delete_volume=True)
    with pytest.raises(HighwaterError):
        container.get_bootstrap_server()
