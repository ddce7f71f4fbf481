"""The scenarios of ../README.md for librdkafka, through confluent-kafka. The argument names the scenario."""

import os
import signal
import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

# These classes are documented, but the package does not mark them as exported.
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewPartitions, NewTopic

TOPIC = os.environ["TOPIC"]
TIMEOUT_SECONDS = 120
CONNECTION: dict[str, Any] = {
    "bootstrap.servers": os.environ["BOOTSTRAP"],
    "security.protocol": "SASL_SSL",
    "ssl.ca.location": os.environ["CA_FILE"],
    "sasl.mechanism": "SCRAM-SHA-512",
    "sasl.username": "app",
    "sasl.password": os.environ["PASSWORD"],
}
PRODUCER = CONNECTION | {"enable.idempotence": True}
CONSUMER = CONNECTION | {"group.id": TOPIC, "enable.auto.commit": False, "auto.offset.reset": "earliest"}


def produce() -> None:
    expected: list[object] = []
    for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
        producer = Producer(PRODUCER | {"compression.type": codec})
        for index in range(20):
            key = f"{codec}-{index}".encode()
            producer.produce(TOPIC, key * 50, key, partition=0, headers=[("codec", codec.encode())])
            expected.append((len(expected), key, key * 50, [("codec", codec.encode())]))
        assert_equal(producer.flush(TIMEOUT_SECONDS), 0)
    records = read_through("zstd-19" * 50)
    assert_equal([(record.offset(), record.key(), record.value(), record.headers()) for record in records], expected)


def groups() -> None:
    settings = CONSUMER | {"group.protocol": os.environ.get("GROUP_PROTOCOL", "classic")}
    members = [Consumer(settings), Consumer(settings)]
    for member in members:
        member.subscribe([TOPIC])

    def is_split() -> bool:
        for member in members:
            assert_equal(poll(member), [])
        return sorted([assigned.partition for assigned in member.assignment()] for member in members) == [[0], [1]]

    wait_until("each member has one partition", is_split)
    producer = Producer(PRODUCER)
    for member in members:
        partition = member.assignment()[0].partition
        send(producer, f"old-{partition}", partition)
        assert_equal(values(poll_until(member, lambda records: len(records) >= 1)), [f"old-{partition}"])
        member.commit(asynchronous=False)
    for member in members:
        member.close()

    for partition in (0, 1):
        send(producer, f"new-{partition}", partition)
    with closing(Consumer(settings)) as successor:
        successor.subscribe([TOPIC])
        assert_equal(sorted(values(poll_until(successor, lambda records: len(records) >= 2))), ["new-0", "new-1"])


def transactions() -> None:
    settings = PRODUCER | {"transactional.id": TOPIC}
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT_SECONDS)
    with closing(Consumer(CONSUMER)) as consumer:
        for value, offset, end in (
            ("committed", 1, producer.commit_transaction),
            ("aborted", 2, producer.abort_transaction),
        ):
            producer.begin_transaction()
            send(producer, value)
            offsets = [TopicPartition(f"{TOPIC}-input", 0, offset)]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
            end(TIMEOUT_SECONDS)
        assert_equal(consumer.committed([TopicPartition(f"{TOPIC}-input", 0)], TIMEOUT_SECONDS)[0].offset, 1)

    producer.begin_transaction()
    send(producer, "fenced")
    successor = Producer(settings)
    successor.init_transactions(TIMEOUT_SECONDS)
    assert_fails("_FENCED", lambda: producer.commit_transaction(TIMEOUT_SECONDS))
    successor.begin_transaction()
    send(successor, "last")
    successor.commit_transaction(TIMEOUT_SECONDS)

    assert_equal(values(read_through("last", CONSUMER | {"isolation.level": "read_committed"})), ["committed", "last"])
    uncommitted = read_through("last", CONSUMER | {"isolation.level": "read_uncommitted"})
    assert_equal(values(uncommitted), ["committed", "aborted", "fenced", "last"])


def administration() -> None:
    admin = AdminClient(CONNECTION)
    entry = ConfigEntry("retention.ms", "7200000", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", TOPIC, incremental_configs=[entry])

    def replica_counts() -> list[int]:
        topic = admin.list_topics(timeout=TIMEOUT_SECONDS).topics.get(TOPIC)
        return [len(partition.replicas) for partition in topic.partitions.values()] if topic else []

    def retention() -> object:
        return admin.describe_configs([resource])[resource].result()["retention.ms"].value

    assert_equal(sorted(node.id for node in admin.describe_cluster().result().nodes), [1, 2, 3])
    admin.create_topics([NewTopic(TOPIC, 1, 3)])[TOPIC].result()
    assert_fails("TOPIC_ALREADY_EXISTS", admin.create_topics([NewTopic(TOPIC, 1, 3)])[TOPIC].result)
    admin.create_partitions([NewPartitions(TOPIC, 2)])[TOPIC].result()
    wait_until("two partitions have three replicas each", lambda: replica_counts() == [3, 3])
    admin.incremental_alter_configs([resource])[resource].result()
    wait_until("the retention has changed", lambda: retention() == "7200000")
    admin.delete_topics([TOPIC])[TOPIC].result()
    wait_until("the topic is deleted", lambda: replica_counts() == [])


def security() -> None:
    errors: list[KafkaError] = []
    rejected = Producer(PRODUCER | {"sasl.password": "wrong", "error_cb": errors.append})

    def is_rejected() -> bool:
        rejected.poll(0)
        return any(error.name() == "_AUTHENTICATION" for error in errors)

    wait_until("the wrong password is rejected", is_rejected)
    reader = {"sasl.username": "reader", "sasl.mechanism": "SCRAM-SHA-256"}
    assert_fails("TOPIC_AUTHORIZATION_FAILED", lambda: send(Producer(CONNECTION | reader), "denied"))
    send(Producer(PRODUCER), "allowed")
    assert_equal(values(read_through("allowed", CONSUMER | reader)), ["allowed"])


def failover() -> None:
    producer = Producer(PRODUCER | {"batch.num.messages": 5})
    acknowledged: list[Message] = []

    def on_delivery(error: KafkaError | None, record: Message) -> None:
        assert_equal(error, None)
        acknowledged.append(record)
        if len(acknowledged) == 110:
            os.kill(int(os.environ["LEADER_PID"]), signal.SIGKILL)

    expected = [str(index) for index in range(300)]
    for start in range(0, 300, 100):
        for value in expected[start : start + 100]:
            producer.produce(TOPIC, value, partition=0, on_delivery=on_delivery)
        assert_equal(producer.flush(TIMEOUT_SECONDS), 0)
    assert_equal(values(acknowledged), expected)
    assert_equal(values(read_through("299")), expected)


def send(producer: Producer, value: str, partition: int = 0) -> None:
    """Waits for the record's acknowledgement, and raises its delivery error."""
    errors: list[KafkaError | None] = []
    producer.produce(TOPIC, value, partition=partition, on_delivery=lambda error, _: errors.append(error))
    assert_equal(producer.flush(TIMEOUT_SECONDS), 0)
    if errors[0]:
        raise KafkaException(errors[0])


def read_through(last_value: str, settings: dict[str, Any] = CONSUMER) -> list[Message]:
    """Reads partition 0 from its start until `last_value` arrives."""
    with closing(Consumer(settings)) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0, 0)])
        return poll_until(consumer, lambda records: last_value in values(records))


def poll_until(consumer: Consumer, is_complete: Callable[[list[Message]], bool]) -> list[Message]:
    records: list[Message] = []

    def poll_more() -> bool:
        records.extend(poll(consumer))
        return is_complete(records)

    wait_until("the records arrive", poll_more)
    return records


def poll(consumer: Consumer) -> list[Message]:
    records = consumer.consume(500, 0.05)
    for record in records:
        assert_equal(record.error(), None)
    return records


def values(records: list[Message]) -> list[str]:
    return [(record.value() or b"").decode() for record in records]


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except KafkaException as error:
            # A broker may not have learned of a new topic yet.
            if error.args[0].name() != "UNKNOWN_TOPIC_OR_PART":
                raise
        time.sleep(0.05)
    raise TimeoutError(f"timed out waiting until {description}")


def assert_equal(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected}, got {actual}")


def assert_fails(error_name: str, action: Callable[[], object]) -> None:
    try:
        action()
    except KafkaException as error:
        assert_equal(error.args[0].name(), error_name)
    else:
        raise AssertionError(f"expected {error_name}, but the call succeeded")


if __name__ == "__main__":
    scenarios = (produce, groups, transactions, administration, security, failover)
    {scenario.__name__: scenario for scenario in scenarios}[sys.argv[1]]()
