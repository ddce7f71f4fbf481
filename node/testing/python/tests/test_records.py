"""Sending and checking records through the fault-free address."""

import os
import subprocess
import sys

import pytest
from confluent_kafka import Producer
from highwater import Cluster, ExpectationError, HighwaterError, RecordPosition, StoredRecord


def produce(settings: dict[str, str], value: str) -> None:
    producer = Producer(settings)
    producer.produce("orders", value)
    assert producer.flush(60) == 0


def test_text_bytes_and_tombstones_round_trip(kafka: Cluster) -> None:
    kafka.create_topic("orders", partitions=2)
    assert kafka.send("orders", b"\xff", "ä", headers={"trace": "7", "none": None}, partition=1) == RecordPosition(1, 0)
    kafka.send("orders", None, b"", partition=1)
    assert kafka.wait_for("orders", 2) == [
        StoredRecord(1, 0, "ä".encode(), b"\xff", [("trace", b"7"), ("none", None)]),
        StoredRecord(1, 1, b"", None, []),
    ]


def test_at_least_once_allows_duplicates_but_no_missing_or_unexpected_record(kafka: Cluster) -> None:
    for value in ["pizza", "soup", "pizza"]:
        kafka.send("orders", value)
    assert len(kafka.assert_at_least_once("orders", ["soup", b"pizza"])) == 3
    with pytest.raises(ExpectationError, match="salad"):
        kafka.assert_at_least_once("orders", ["pizza", "soup", "salad"], timeout=0.1)
    with pytest.raises(AssertionError, match="soup"):
        kafka.assert_at_least_once("orders", ["pizza"])
    with pytest.raises(TypeError, match="must be a list"):
        kafka.wait_for("orders", values="pizza")


@pytest.mark.highwater(tls=True, credentials=("ada", "secret"))
def test_faults_hit_only_the_main_address_until_they_end(kafka: Cluster) -> None:
    assert os.environ["HIGHWATER_FAULT_FREE_BOOTSTRAP"] == kafka.fault_free_bootstrap
    kafka.fail_next("Produce", times=100, error="UNKNOWN_SERVER_ERROR")
    kafka.send("orders", "sent")
    produce(kafka.fault_free_client_settings, "fault-free")
    produce(kafka.client_settings, "refused")
    kafka.end_faults()
    produce(kafka.client_settings, "recovered")
    kafka.assert_at_least_once("orders", ["sent", "fault-free", "recovered"])


def test_attach_uses_the_cluster_of_the_run(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import os, pytest
        from highwater import Cluster

        @pytest.mark.parametrize("number", [1, 2])
        def test_sees_its_own_records(number):
            with Cluster.attach() as kafka:
                assert kafka.bootstrap == os.environ["KAFKA_BROKERS"]
                kafka.send("orders", str(number))
                kafka.assert_at_least_once("orders", [str(number)])
                assert len(kafka.wait_for("orders", from_beginning=True)) == number
        """
    )
    binary = os.environ.get("HIGHWATER_BIN", "highwater")
    subprocess.run([binary, "test", "--", sys.executable, "-m", "pytest"], check=True)
    with pytest.raises(HighwaterError, match="no cluster to attach to"):
        Cluster.attach()


def test_a_mapping_is_refused_because_its_values_would_go_unchecked(kafka: Cluster) -> None:
    with pytest.raises(TypeError, match="not a mapping"):
        kafka.wait_for("orders", keys={"ada": "pizza"})
