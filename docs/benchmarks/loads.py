"""The workloads. Each runs once against one broker and returns its measurements."""

import json
import mmap
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from brokers import Broker, Paths
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition

RECORD_BYTES = 1024
PARTITIONS = 6
TOOL_SECONDS_MAX = 300


@dataclass(frozen=True)
class Measurements:
    mb_per_s: float | None = None
    cpu_per_gb: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None


Load = Callable[[Broker], Measurements]


def output_of(command: list[str]) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=TOOL_SECONDS_MAX, check=False)
    if done.returncode != 0:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def found(pattern: str, text: str) -> list[float]:
    match = re.search(pattern, text)
    if match is None:
        raise SystemExit(f"a tool did not print its result:\n{text[-2000:]}")
    return [float(number) for number in match.groups()]


def settle(megabytes: int) -> None:
    """Keeps two costs out of the next round: the previous round's I/O, and a VM host's lazy memory allocation."""
    time.sleep(0.2)
    os.sync()
    if megabytes > 0:
        mmap.mmap(-1, megabytes << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | mmap.MAP_POPULATE).close()


def bench(paths: Paths, flags: str, written_mb: int, has_tls: bool = False) -> Load:
    """A row of `highwater bench`."""

    def run(broker: Broker) -> Measurements:
        settle(written_mb)
        command = [paths.highwater, "--json", "bench", "--rounds", "1", "--pid", broker.pids(), *flags.split()]
        if has_tls:
            command += ["--bootstrap", broker.tls_address, "--config", str(paths.tls_client)]
        else:
            command += ["--bootstrap", broker.address]
        sample = json.loads(output_of(command))["rows"][0]["medians"][0]
        cpu_per_gb = sample["cpu_percent"] * 10 / sample["mb_per_s"]
        return Measurements(sample["mb_per_s"], cpu_per_gb, sample["p50_us"] / 1000, sample["p99_us"] / 1000)

    return run


def create_topic(paths: Paths, broker: Broker, name: str, partitions: int, replicas: int | None = None) -> None:
    flags = [f"--partitions={partitions}", f"--replication-factor={replicas or len(broker.processes)}"]
    output_of([paths.highwater, "topic", "create", name, *flags, f"--bootstrap={broker.address}"])


def delete_topic(paths: Paths, broker: Broker, name: str) -> None:
    output_of([paths.highwater, "topic", "delete", name, f"--bootstrap={broker.address}"])


@contextmanager
def fresh_topic(paths: Paths, broker: Broker, partitions: int) -> Iterator[str]:
    name = f"load-{time.time_ns()}"
    create_topic(paths, broker, name, partitions)
    yield name
    delete_topic(paths, broker, name)


def produce(broker: Broker, topic: str, partitions: int, records: int) -> None:
    """Writes batches of 64 KiB with librdkafka, evenly across the partitions."""
    errors: list[KafkaError] = []

    def report(error: KafkaError | None, _message: Message) -> None:
        errors.extend([error] if error else [])

    settings = {"bootstrap.servers": broker.address, "batch.size": 65536, "linger.ms": 50, "log_level": 3}
    producer = Producer({**settings, "on_delivery": report, "delivery.report.only.error": True})
    value = os.urandom(RECORD_BYTES)
    for number in range(records):
        while True:
            try:
                producer.produce(topic, value, partition=number % partitions)
                break
            except BufferError:
                producer.poll(0.005)
    if producer.flush(TOOL_SECONDS_MAX) > 0 or errors:
        raise SystemExit(f"{broker.name} did not take all records: {errors[:1]}")


def records_in(broker: Broker, topic: str, partitions: int) -> int:
    consumer = Consumer({"bootstrap.servers": broker.address, "group.id": "reader"})
    ends = [consumer.get_watermark_offsets(TopicPartition(topic, index), 60)[1] for index in range(partitions)]
    consumer.close()
    return sum(ends)


def timed(broker: Broker, records: int, work: Callable[[], object]) -> Measurements:
    cpu, started_at = broker.cpu_seconds(), time.monotonic()
    work()
    megabytes = records * RECORD_BYTES / 1e6
    return Measurements(megabytes / (time.monotonic() - started_at), (broker.cpu_seconds() - cpu) * 1000 / megabytes)


def librdkafka_writes(paths: Paths, records: int) -> Load:
    def run(broker: Broker) -> Measurements:
        with fresh_topic(paths, broker, PARTITIONS) as topic:
            settle(records * RECORD_BYTES * len(broker.processes) >> 20)
            return timed(broker, records, lambda: produce(broker, topic, PARTITIONS, records))

    return run


def librdkafka_reads(topic: str, records: int, settings: dict[str, int]) -> Load:
    """Reads a topic from its start and only counts the records. `settings` overrides librdkafka's defaults."""

    def run(broker: Broker) -> Measurements:
        needed = {"bootstrap.servers": broker.address, "group.id": "reader", "enable.auto.commit": False}
        consumer = Consumer(needed | settings)
        consumer.list_topics(topic, 30)

        def read() -> None:
            consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(PARTITIONS)])
            left = records
            while left > 0:
                messages = consumer.consume(min(left, 500), 30)
                if not messages or messages[0].error():
                    raise SystemExit(f"{broker.name} still owes {left} records")
                left -= len(messages)

        measurements = timed(broker, records, read)
        consumer.close()
        return measurements

    return run


def java_tool(paths: Paths, broker: Broker, name: str, flags: str, records: int) -> tuple[str, float]:
    """Returns the tool's output, and the broker's CPU seconds per GB."""
    command = [*paths.java(f"org.apache.kafka.tools.{name}", "-Xmx512m"), "--bootstrap-server", broker.address]
    cpu = broker.cpu_seconds()
    text = output_of([*command, "--num-records", str(records), *flags.split()])
    return text, (broker.cpu_seconds() - cpu) * 1e9 / (records * RECORD_BYTES)


def producer_perf_test(paths: Paths, records: int) -> Load:
    def run(broker: Broker) -> Measurements:
        with fresh_topic(paths, broker, PARTITIONS) as topic:
            settle(records * RECORD_BYTES >> 20)
            flags = f"--topic {topic} --record-size {RECORD_BYTES} --throughput -1"
            text, cpu = java_tool(paths, broker, "ProducerPerformance", flags, records)
        rate, p50, p99 = found(r"([\d.]+) records/sec.* (\d+) ms 50th.* (\d+) ms 99th", text)
        return Measurements(rate * RECORD_BYTES / 1e6, cpu, p50, p99)

    return run


def consumer_perf_test(paths: Paths, topic: str, records: int) -> Load:
    def run(broker: Broker) -> Measurements:
        text, cpu = java_tool(paths, broker, "ConsumerPerformance", f"--topic {topic}", records)
        # Its last column counts records a second without the time of joining the group.
        (rate,) = found(r"([\d.]+)\s*$", text)
        return Measurements(rate * RECORD_BYTES / 1e6, cpu)

    return run


def e2e_latency(paths: Paths, records: int) -> Load:
    """One record at a time, so the throughput is the reciprocal of the mean latency. The tool rounds percentiles to ms."""

    def run(broker: Broker) -> Measurements:
        with fresh_topic(paths, broker, 1) as topic:
            flags = f"--topic {topic} --producer-acks all --record-size {RECORD_BYTES}"
            text, cpu = java_tool(paths, broker, "EndToEndLatency", flags, records)
        mean, p50, p99 = found(r"Avg latency: ([\d.]+) ms\s+Percentiles: 50th = (\d+), 99th = (\d+)", text)
        return Measurements(RECORD_BYTES / mean / 1000, cpu, p50, p99)

    return run


def seconds_without_leader(paths: Paths, broker: Broker) -> float:
    """Kills the leader of a new partition, and waits for the next acknowledgement."""
    create_topic(paths, broker, "fail-over", 1)
    quick = {"topic.metadata.refresh.interval.ms": 200, "retry.backoff.ms": 20, "reconnect.backoff.max.ms": 100}
    producer = Producer({"bootstrap.servers": broker.address, "log_level": 0, **quick})

    def write() -> None:
        producer.produce("fail-over", b"")
        if producer.flush(60) > 0:
            raise SystemExit(f"{broker.name} has no leader after a minute")

    write()
    leader = producer.list_topics("fail-over", 30).topics["fail-over"].partitions[0].leader
    broker.processes[leader - 1].kill()
    started_at = time.monotonic()
    write()
    return time.monotonic() - started_at
