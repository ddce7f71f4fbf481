"""Tests that a user wrote against release 547a25a. They call every method, with each argument by its name."""

from __future__ import annotations

import os
from datetime import timedelta
from pathlib import Path

import pytest
from confluent_kafka import Producer
from highwater import Cluster, HighwaterError


def send(kafka: Cluster, topic: str) -> None:
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "client.id": "shop", "enable.idempotence": True})
    producer.produce(topic, b"pizza")
    assert producer.flush(60) == 0


@pytest.mark.highwater(nodes=3, settings={"auto.create.topics.enable": False})
def test_the_fixture_causes_troubles_and_tells_of_them(kafka: Cluster) -> None:
    assert os.environ["KAFKA_BOOTSTRAP_SERVERS"] == os.environ["HIGHWATER_BOOTSTRAP"] == kafka.bootstrap
    kafka.create_topic(name="orders", partitions=1, settings={"retention.ms": 7_200_000})
    leader = kafka.leader(topic="orders", partition=0)
    kafka.kill(node=leader)
    assert kafka.leader("orders") != leader
    kafka.restart(node=leader)
    kafka.cut(node=leader)
    kafka.heal(node=leader)
    kafka.advance(time=timedelta(seconds=1))
    kafka.advance(1, minutes=1)
    kafka.fail_next(request="Produce", times=1, client="shop")
    kafka.lose_answer(request="OffsetCommit", group="billing")
    kafka.trouble(request="Fetch", effect="delay", ms=10)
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
