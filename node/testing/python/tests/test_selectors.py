"""The requests that faults may hit."""

from pathlib import Path

import pytest
from confluent_kafka import Producer
from highwater import Cluster, HighwaterError


def test_a_fault_waits_for_a_request_that_is_chosen_and_not_spared(tmp_path: Path) -> None:
    replay = tmp_path / "twice.toml"
    replay.write_text("topics = {orders = 1}\ntrouble = [{request = 'Produce', effect = 'duplicate'}]")
    with Cluster(replay=replay) as kafka:
        kafka.only("client=s*")
        kafka.spare("client=shop")
        for client in ["bank", "shop", "shipper"]:
            producer = Producer({**kafka.client_settings, "client.id": client})
            producer.produce("orders", client)
            producer.flush()
        assert [record["value"] for record in kafka.timeline()["records"]] == ["bank", "shop", "shipper", "shipper"]
        with pytest.raises(HighwaterError, match="write client=ID"):
            kafka.spare("shop")
