"""The `kafka` fixture, with librdkafka."""

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from highwater import Cluster, HighwaterError
from highwater.kafka import KafkaContainer


def send(kafka: Cluster, value: str) -> int:
    offsets: list[int] = []
    producer = Producer({"bootstrap.servers": kafka.bootstrap, "enable.idempotence": True})
    producer.list_topics("orders")
    producer.produce("orders", value, on_delivery=lambda error, record: offsets.append(error or record.offset()))
    producer.flush(60)
    return offsets[0]


def member(kafka: Cluster, protocol: str) -> Consumer:
    own = {"group.id": "billing", "client.id": "a", "group.protocol": protocol, "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": kafka.bootstrap, "auto.offset.reset": "earliest", **own})
    consumer.subscribe(["orders"])
    return consumer


@pytest.mark.parametrize("number", range(30))
def test_each_test_has_its_own_broker(kafka: Cluster, number: int) -> None:
    kafka.create_topic("orders")
    assert send(kafka, str(number)) == 0


@pytest.mark.highwater(nodes=3)
def test_another_node_takes_over(kafka: Cluster) -> None:
    kafka.create_topic("orders")
    for offset, (disrupt, repair) in enumerate([(kafka.kill, kafka.restart), (kafka.isolate, kafka.heal)]):
        old = kafka.leader("orders")
        disrupt(old)
        assert kafka.leader("orders") != old
        repair(old)
        kafka.lose_response("Produce", topic="orders")
        assert send(kafka, "pizza") == offset


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_member_outlives_skipped_time_until_it_is_expired(kafka: Cluster, protocol: str) -> None:
    kafka.create_topic("orders", settings={"retention.ms": 60_000})
    send(kafka, "pizza")
    consumer = member(kafka, protocol)
    record = consumer.poll(60)
    kafka.advance(days=2)
    assert consumer.get_watermark_offsets(TopicPartition("orders", 0)) == (1, 1)
    kafka.fail_next("OffsetCommit", error="GROUP_AUTHORIZATION_FAILED")
    with pytest.raises(KafkaException) as refusal:
        consumer.commit(record, asynchronous=False)
    assert refusal.value.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED
    consumer.commit(record, asynchronous=False)
    kafka.expire_member("billing", "a")
    assert "rebalances: a was taken for dead" in kafka.timeline_html()
    assert kafka.timeline()["records"][0]["committed"][0]["group"] == "billing"
    consumer.close()


def test_a_failure_in_a_with_block_leaves_a_timeline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def check(expected_offset: int) -> None:
        with KafkaContainer() as container:
            assert send(container.cluster, "pizza") == expected_offset

    monkeypatch.chdir(tmp_path)
    check(0)
    assert not list(tmp_path.iterdir())
    with pytest.raises(AssertionError):
        check(1)
    assert list(tmp_path.glob("highwater-test/*.html"))


def test_invalid_arguments_are_reported(kafka: Cluster) -> None:
    with pytest.raises(HighwaterError, match="no node 2"):
        kafka.kill(2)
    with pytest.raises(HighwaterError, match="OffsetCommit"):
        kafka.fail_next("Commit")
    with pytest.raises(HighwaterError, match=r"num\.partitions"):
        Cluster(settings={"num.partitions": "many"})


def test_a_killed_runner_leaves_nothing(tmp_path: Path) -> None:
    script = "import highwater, os; c = highwater.Cluster(); print(c._process.pid, flush=True); os.kill(os.getpid(), 9)"
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    runner = subprocess.run(
        [sys.executable, "-c", script], env=environment, cwd=tmp_path, capture_output=True, check=False
    )
    deadline = time.monotonic() + 60
    while os.path.exists(f"/proc/{int(runner.stdout)}/exe"):
        assert time.monotonic() < deadline
        time.sleep(0.01)
    assert not list(tmp_path.iterdir())
