"""Tests written against release 91288a4. They use each class, method and argument that it added, by name."""

from __future__ import annotations

from pathlib import Path

from confluent_kafka import Producer
from highwater import Cluster
from highwater.kafka import RedpandaContainer, wait_for_logs


def test_selectors_choose_the_client_that_a_fault_hits(tmp_path: Path) -> None:
    replay = tmp_path / "replay.toml"
    replay.write_text('topics = { orders = 1 }\n\n[[trouble]]\nrequest = "Produce"\neffect = "duplicate"\n')
    with Cluster(replay=replay) as kafka:
        kafka.only(requests="client=s*")
        kafka.spare(requests="client=shop")
        for client in ["bank", "shop", "shipper"]:
            producer = Producer({**kafka.client_settings, "client.id": client})
            producer.produce("orders", client)
            assert producer.flush(60) == 0
        assert [record["value"] for record in kafka.timeline()["records"]] == ["bank", "shop", "shipper", "shipper"]


def test_a_redpanda_container_has_a_schema_registry_and_a_rest_proxy() -> None:
    with RedpandaContainer(image="redpandadata/redpanda") as redpanda:
        assert wait_for_logs(container=redpanda, predicate="Started", timeout=5) == 0

        def address(port: int) -> str:
            return f"{redpanda.get_container_host_ip()}:{redpanda.get_exposed_port(port=port)}"

        assert redpanda.get_bootstrap_server() == address(redpanda.redpanda_port)
        assert redpanda.get_schema_registry_address() == f"http://{address(redpanda.schema_registry_port)}"
        assert redpanda.cluster.rest_proxy == f"http://{address(redpanda.rest_proxy_port)}"
