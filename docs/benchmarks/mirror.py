#!/usr/bin/env python3
"""Measures a mirror from one Apache Kafka node.

  copy   the same records into one Highwater node, by a mirror and by MirrorMaker 2 in turns
  idle   the overhead of an idle mirror with many partitions, on each of three nodes

MirrorMaker 2 is part of an unpacked Kafka. Its clock and its CPU time begin with its first record, so its start costs nothing.
It has one task for each partition, large batches and buffers, and copies neither groups nor heartbeats.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import wire
from brokers import KAFKA_JVM, Broker, Paths, running, start_highwater, start_kafka
from confluent_kafka import Producer

PARTS = ["copy", "idle"]
GB = 1_000_000_000
TOPIC = "copied"
PARTITIONS = 6
VALUE = os.urandom(1024)
IDLE_PARTITIONS = [500, 5000]
IDLE_TOPIC_PARTITIONS = 50
WAIT_SECONDS_MAX = 180
MIRROR_MAKER_SETTINGS = {
    "clusters": "old,new",
    "old->new.enabled": "true",
    "old->new.topics": TOPIC,
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "tasks.max": str(PARTITIONS),
    "emit.heartbeats.enabled": "false",
    "emit.checkpoints.enabled": "false",
    "sync.topic.acls.enabled": "false",
    "offset-syncs.topic.location": "target",
    "new.producer.batch.size": str(512 << 10),
    "new.producer.linger.ms": "20",
    "new.producer.send.buffer.bytes": "-1",
    "old.consumer.max.poll.records": "5000",
    "old.consumer.max.partition.fetch.bytes": str(4 << 20),
    "old.consumer.receive.buffer.bytes": "-1",
    **{
        f"{prefix}replication.factor": "1"
        for prefix in ["", "offset-syncs.topic.", "offset.storage.", "status.storage.", "config.storage."]
    },
}


@dataclass(frozen=True)
class Copy:
    """One measured copy. The CPU time is in seconds for each GB."""

    megabytes_per_second: float
    copier_cpu: float
    target_cpu: float
    source_cpu: float

    @property
    def cpu(self) -> float:
        return self.copier_cpu + self.target_cpu


def highwater(paths: Paths, broker: Broker, argv: str) -> None:
    command = [paths.highwater, *argv.split(), "-b", broker.address]
    ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if ended.returncode != 0:
        raise SystemExit(f"highwater {argv}: {ended.stdout}{ended.stderr}")


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"waited in vain until {description}")
        time.sleep(0.02)


def records_in(connection: wire.Connection) -> int:
    try:
        return sum(connection.offset(TOPIC, partition, wire.LATEST) for partition in range(PARTITIONS))
    except wire.BrokerError:
        # The copier has not created the topic yet.
        return 0


def fill(paths: Paths, kafka: Broker, records: int) -> None:
    """Writes batches of 64 KB. They are uncompressed, because compression would slow only MirrorMaker."""
    highwater(paths, kafka, f"topic create {TOPIC} --partitions {PARTITIONS}")
    producer = Producer({"bootstrap.servers": kafka.address, "batch.size": 64_000, "log_level": 3})
    for number in range(records):
        producer.produce(TOPIC, VALUE, partition=number // 60 % PARTITIONS)
        if number % 50_000 == 0:
            producer.flush(WAIT_SECONDS_MAX)
    producer.flush(WAIT_SECONDS_MAX)
    with wire.connect(kafka.address) as connection:
        wait_until("Kafka has all records", lambda: records_in(connection) == records)


def start_mirror_maker(copier: Broker, paths: Paths, kafka: Broker, target: Broker, libs: Path) -> None:
    settings = MIRROR_MAKER_SETTINGS | {"old.bootstrap.servers": kafka.address, "new.bootstrap.servers": target.address}
    file = paths.work / "mirror-maker.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    # The heap is that of connect-mirror-maker.sh.
    java = ["java", *KAFKA_JVM, "-Xmx2G", "-cp", f"{libs}/*", "org.apache.kafka.connect.mirror.MirrorMaker"]
    copier.launch([*java, str(file), "--clusters", "new"], paths.work / "mirror-maker.log")


def copy_once(paths: Paths, kafka: Broker, records: int, mirror_maker: Path | None) -> Copy:
    """Copies into a temporary node. A mirror's time includes the command that creates it."""
    with (
        tempfile.TemporaryDirectory(dir=paths.work) as work,
        running("highwater") as target,
        running("MirrorMaker") as copier,
    ):
        paths = Paths(paths.highwater, paths.kafka, Path(work))
        paths.make_keys()
        start_highwater(target, paths, paths.highwater, 1)
        # Keep the previous copy's writeback out of this measurement.
        os.sync()
        with wire.connect(target.address) as connection:
            if mirror_maker:
                start_mirror_maker(copier, paths, kafka, target, mirror_maker)
                wait_until("MirrorMaker has copied a record", lambda: records_in(connection) > 0)
            gigabytes = (records - records_in(connection)) * len(VALUE) / GB
            cpu_before = [broker.cpu_seconds() for broker in (copier, target, kafka)]
            started_at = time.monotonic()
            if not mirror_maker:
                highwater(paths, target, f"mirror create old --from {kafka.address} --topics {TOPIC}")
            wait_until("all records are copied", lambda: records_in(connection) >= records)
        seconds = time.monotonic() - started_at
        cpu = [broker.cpu_seconds() - before for broker, before in zip((copier, target, kafka), cpu_before)]
        return Copy(gigabytes * 1000 / seconds, *(used / gigabytes for used in cpu))


def median(copies: list[Copy]) -> Copy:
    return Copy(*(statistics.median(measurements) for measurements in zip(*(vars(copy).values() for copy in copies))))


def measure_copies(paths: Paths, kafka: Broker, scale: float, rounds: int, mirror_maker: Path) -> None:
    records = int(3 * GB * scale) // len(VALUE)
    fill(paths, kafka, records)
    turns = [[copy_once(paths, kafka, records, libs) for libs in (mirror_maker, None)] for _ in range(rounds)]
    mm2, mirror = (median(list(copies)) for copies in zip(*turns))
    highwater(paths, kafka, f"topic delete {TOPIC}")
    print(f"\n| {records * len(VALUE) / GB:.3g} GB | mirror | MirrorMaker 2 | ratio |\n| --- | --- | --- | --- |")
    speeds = mirror.megabytes_per_second, mm2.megabytes_per_second
    print(f"| MB/s | {speeds[0]:.0f} | {speeds[1]:.0f} | {speeds[0] / speeds[1]:.1f}x |")
    print(f"| CPU s/GB of copier and target | {mirror.cpu:.2f} | {mm2.cpu:.2f} | {mm2.cpu / mirror.cpu:.1f}x |")
    print(f"| of that, the target | {mirror.target_cpu:.2f} | {mm2.target_cpu:.2f} | |")
    print(f"| CPU s/GB of the source | {mirror.source_cpu:.2f} | {mm2.source_cpu:.2f} | |", flush=True)


def connections(process: subprocess.Popen[bytes], address: str) -> int:
    """How many connections a process has to this port."""
    sockets = set()
    for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
        try:
            sockets.add(os.readlink(descriptor))
        except FileNotFoundError:
            continue
    port = f":{int(address.rsplit(':', 1)[1]):04X}"
    rows = (line.split() for line in Path(f"/proc/{process.pid}/net/tcp").read_text().splitlines()[1:])
    return sum(row[2].endswith(port) and f"socket:[{row[9]}]" in sockets for row in rows)


def core_percents(cluster: Broker, seconds: float) -> list[float]:
    """Returns each node's CPU usage, in percent of one core."""
    nodes = [Broker(cluster.name, processes=[process]) for process in cluster.processes]
    before = [node.cpu_seconds() for node in nodes]
    time.sleep(seconds)
    return [(node.cpu_seconds() - then) * 100 / seconds for node, then in zip(nodes, before)]


def settle(cluster: Broker, seconds: float) -> None:
    """Waits until the nodes' CPU usage stops falling, because new partitions cause extra work at first."""
    before = sum(core_percents(cluster, seconds))
    while (now := sum(core_percents(cluster, seconds))) < 0.8 * before:
        before = now


def measure_idle(paths: Paths, kafka: Broker, scale: float, seconds: float) -> None:
    """Compares a running mirror with a paused one, on the same nodes and partitions."""
    print("\n| idle partitions | connections of each node | % of a core, paused | running | added |")
    print("| --- | --- | --- | --- | --- |")
    with running("idle") as target:
        start_highwater(target, paths, paths.highwater, 3)
        topics = 0
        for partitions in IDLE_PARTITIONS:
            while topics * IDLE_TOPIC_PARTITIONS < partitions * scale:
                highwater(paths, kafka, f"topic create idle-{topics} --partitions {IDLE_TOPIC_PARTITIONS}")
                topics += 1
            highwater(paths, target, f"mirror create old --from {kafka.address} --topics idle-.* --wait")
            settle(target, seconds / 3)
            busy = core_percents(target, seconds)
            counts = " / ".join(str(connections(process, kafka.address)) for process in target.processes)
            highwater(paths, target, "mirror pause old")
            time.sleep(seconds / 10)
            paused = core_percents(target, seconds)
            highwater(paths, target, "mirror resume old")
            added = [with_mirror - without for with_mirror, without in zip(busy, paused)]
            percents = (" / ".join(f"{percent:.1f}" for percent in nodes) for nodes in (paused, busy, added))
            print(f"| {topics * IDLE_TOPIC_PARTITIONS:,} | {counts} | {' | '.join(percents)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="highwater", help="the program")
    parser.add_argument("--kafka", type=Path, required=True, help="an unpacked Kafka")
    parser.add_argument("--mirror-maker", type=Path, help="a folder with its jars, if they are not among Kafka's")
    parser.add_argument("--dir", help="where the brokers write; it needs 7 GB")
    parser.add_argument("--part", choices=PARTS, action="append", help="only this part; may be repeated")
    parser.add_argument("--scale", type=float, default=1, help="of the bytes and the partitions")
    parser.add_argument("--rounds", type=int, default=2, help="of each copy; the medians are printed")
    parser.add_argument("--idle-seconds", type=float, default=15, help="of each idle measurement")
    options = parser.parse_args()
    parts = options.part or PARTS
    mirror_maker = options.mirror_maker or options.kafka / "libs"
    if "copy" in parts and not any(mirror_maker.glob("connect-mirror-*.jar")):
        parser.error(f"{mirror_maker} has no connect-mirror-*.jar")
    with tempfile.TemporaryDirectory(dir=options.dir) as work, running("kafka") as kafka:
        paths = Paths(options.highwater, options.kafka, Path(work).resolve())
        paths.make_keys()
        start_kafka(kafka, paths, 1)
        if "copy" in parts:
            measure_copies(paths, kafka, options.scale, options.rounds, mirror_maker)
        if "idle" in parts:
            measure_idle(paths, kafka, options.scale, options.idle_seconds)


if __name__ == "__main__":
    main()
