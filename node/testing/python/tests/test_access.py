"""Clusters with TLS, authentication and the web UI, with librdkafka."""

import base64
import http.client
import json
import os
import ssl
import time
from urllib.parse import urlsplit

import pytest
from confluent_kafka import KafkaError, Producer
from highwater import Cluster

PASSWORD = 'a "b",c:\\ä]'


def send(settings: dict[str, str]) -> int:
    offsets: list[int] = []
    producer = Producer({**settings, "enable.idempotence": True})
    producer.produce("orders", "pizza", on_delivery=lambda error, record: offsets.append(error or record.offset()))
    producer.flush(60)
    return offsets[0]


def first_error(settings: dict[str, str]) -> KafkaError:
    errors: list[KafkaError] = []
    producer = Producer({**settings, "error_cb": errors.append, "log_level": 0})
    while not errors:
        producer.poll(0.05)
    return errors[0]


@pytest.mark.highwater(nodes=3, tls=True, credentials=("ada", PASSWORD))
def test_faults_and_the_timeline_work_under_each_mechanism(kafka: Cluster) -> None:
    kafka.create_topic("orders")
    for offset, mechanism in enumerate(["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]):
        kafka.lose_response("Produce")
        assert send({**kafka.client_settings, "sasl.mechanism": mechanism}) == offset
    assert len(kafka.timeline()["records"]) == 3
    assert json.dumps(kafka.timeline()).count("its response is lost") >= 3
    assert first_error({**kafka.client_settings, "sasl.password": "wrong"}).code() == KafkaError._AUTHENTICATION


@pytest.mark.highwater(tls=True)
def test_a_client_must_trust_the_clusters_own_authority(kafka: Cluster) -> None:
    assert send(kafka.client_settings) == 0
    without_ca = {"bootstrap.servers": kafka.bootstrap, "security.protocol": "SSL"}
    assert "certificate verify failed" in first_error(without_ca).str()


@pytest.mark.highwater(nodes=3, web_ui=True)
def test_the_web_ui_fails_over_when_its_node_dies(kafka: Cluster) -> None:
    def wait_for_text(path: str, text: bytes) -> None:
        deadline = time.monotonic() + 60
        while True:
            page = http.client.HTTPConnection(urlsplit(kafka.web_ui).netloc)
            page.request("GET", path)
            if text in page.getresponse().read():
                return
            assert time.monotonic() < deadline
            time.sleep(0.05)

    send(kafka.client_settings)
    wait_for_text("/api/about", b'"id":1')
    kafka.kill(1)
    wait_for_text("/api/about", b'"id":2')
    wait_for_text("/api/records?topic=orders", b"pizza")


@pytest.mark.highwater(tls=True, credentials=("ada", PASSWORD))
def test_the_schema_registry_has_the_clusters_tls_and_credentials(kafka: Cluster) -> None:
    assert os.environ["SCHEMA_REGISTRY_URL"] == kafka.schema_registry
    trust = ssl.create_default_context(cafile=os.environ["SCHEMA_REGISTRY_SSL_CA_LOCATION"])

    def register(user_info: str) -> int:
        registry = http.client.HTTPSConnection(urlsplit(kafka.schema_registry).netloc, context=trust)
        credentials = {"Authorization": f"Basic {base64.b64encode(user_info.encode()).decode()}"}
        registry.request("POST", "/subjects/orders-value/versions", json.dumps({"schema": '"int"'}), credentials)
        return registry.getresponse().status

    assert [register("ada:wrong"), register(os.environ["SCHEMA_REGISTRY_BASIC_AUTH_USER_INFO"])] == [401, 200]


@pytest.mark.highwater(tls=True, credentials=("ada", PASSWORD))
def test_records_over_http_have_the_clusters_tls_and_credentials(kafka: Cluster) -> None:
    assert os.environ["REST_PROXY_URL"] == kafka.rest_proxy
    trust = ssl.create_default_context(cafile=kafka.client_settings["ssl.ca.location"])

    def write(password: str) -> int:
        proxy = http.client.HTTPSConnection(urlsplit(kafka.rest_proxy).netloc, context=trust)
        credentials = base64.b64encode(f"ada:{password}".encode()).decode()
        headers = {"Authorization": f"Basic {credentials}", "Content-Type": "application/json"}
        proxy.request("POST", "/topics/orders", json.dumps({"records": [{"value": "pizza"}]}), headers)
        return proxy.getresponse().status

    assert [write("wrong"), write(PASSWORD)] == [401, 200]
