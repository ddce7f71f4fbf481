"""The replacements for Testcontainers' classes."""

import socket
import sys
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from highwater import HighwaterError
from highwater.kafka import KafkaContainer, RedpandaContainer, wait_for_logs


def test_variables_become_settings_and_those_of_docker_are_left_out() -> None:
    container = KafkaContainer(image="confluentinc/cp-kafka:7.8.0").with_kraft().with_env("KAFKA_NUM_PARTITIONS", "4")
    container.with_envs(
        KAFKA_HEAP_OPTS="-Xmx1G", KAFKA_LISTENERS="PLAINTEXT://0.0.0.0:9093", KAFKA_BROKER_ID=7, TZ="UTC"
    )
    with container as kafka:
        address = (kafka.get_container_host_ip(), kafka.get_exposed_port(kafka.port))
        assert kafka.get_bootstrap_server() == f"{address[0]}:{address[1]}"
        admin = AdminClient({"bootstrap.servers": kafka.get_bootstrap_server()})
        admin.create_topics([NewTopic("orders", -1)])["orders"].result()
        assert len(admin.list_topics("orders").topics["orders"].partitions) == 4
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(address)


def test_unsupported_calls_give_a_reason() -> None:
    with pytest.raises(HighwaterError, match="call start"):
        KafkaContainer().get_bootstrap_server()
    with pytest.raises(HighwaterError, match="containers cannot reach it"):
        KafkaContainer().with_network(object())
    with pytest.raises(HighwaterError, match="with_credentials"):
        KafkaContainer().with_env("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "PLAINTEXT:SASL_PLAINTEXT").start()
    with pytest.raises(HighwaterError, match=r"num\.partitons"):
        KafkaContainer().with_env("KAFKA_NUM_PARTITONS", "4").start()
    with pytest.raises(HighwaterError, match="port 2181"):
        KafkaContainer().get_exposed_port(2181)


def test_redpanda_has_a_schema_registry_and_needs_no_wait() -> None:
    with RedpandaContainer() as redpanda:
        assert wait_for_logs(redpanda, "Started", timeout=5) == 0
        host, port = redpanda.get_container_host_ip(), redpanda.get_exposed_port(8081)
        assert redpanda.get_schema_registry_address() == f"http://{host}:{port}"
        assert redpanda.cluster.rest_proxy == f"http://{host}:{redpanda.get_exposed_port(8082)}"
        assert redpanda.get_bootstrap_server() == f"{host}:{redpanda.get_exposed_port(9092)}"
        registry = HTTPConnection(host, port)
        registry.request("GET", "/subjects")
        assert registry.getresponse().read() == b"[]"
        registry.close()
    with pytest.raises(HighwaterError, match="call start"):
        wait_for_logs(redpanda, "Started")


def test_testcontainers_still_waits_for_other_containers(monkeypatch: pytest.MonkeyPatch) -> None:
    original = SimpleNamespace(wait_for_logs=lambda container, predicate, timeout: timeout)
    monkeypatch.setitem(sys.modules, "testcontainers.core.waiting_utils", original)
    assert wait_for_logs(object(), "ready", timeout=7) == 7
