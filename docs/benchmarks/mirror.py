#!/usr/bin/env python3
"""Measures a mirror from one Apache Kafka node.

  copy   the same records into one Highwater node, by a mirror and by MirrorMaker 2 in turns
  idle   what a mirror of many partitions adds to each of three nodes while nobody writes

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
from brokers import KAFKA_JVM, Broker, Place, running, start_highwater, start_kafka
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


def highwater(place: Place, broker: Broker, words: str) -> None:
    command = [place.highwater, *words.split(), "-b", broker.address]
    ended = subprocess.run(command, check=False, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX)
    if ended.returncode != 0:
        raise SystemExit(f"highwater {words}: {ended.stdout}{ended.stderr}")


def wait_until(what: str, is_so: Callable[[], bool]) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_so():
        if time.monotonic() > deadline:
            raise SystemExit(f"waited in vain until {what}")
        time.sleep(0.02)


def records_in(connection: wire.Connection) -> int:
    try:
        return sum(connection.offset(TOPIC, partition, wire.LATEST) for partition in range(PARTITIONS))
    except wire.Refused:
        # The copier has not created the topic yet.
        return 0


def fill(place: Place, kafka: Broker, records: int) -> None:
    """In batches of 64 KB, without compression, which would cost only MirrorMaker anything."""
    highwater(place, kafka, f"topic create {TOPIC} --partitions {PARTITIONS}")
    producer = Producer({"bootstrap.servers": kafka.address, "batch.size": 64_000, "log_level": 3})
    for number in range(records):
        producer.produce(TOPIC, VALUE, partition=number // 60 % PARTITIONS)
        if number % 50_000 == 0:
            producer.flush(WAIT_SECONDS_MAX)
    producer.flush(WAIT_SECONDS_MAX)
    with wire.connect(kafka.address) as connection:
        wait_until("Kafka has all records", lambda: records_in(connection) == records)


def start_mirror_maker(copier: Broker, place: Place, kafka: Broker, ours: Broker, libs: Path) -> None:
    settings = MIRROR_MAKER_SETTINGS | {"old.bootstrap.servers": kafka.address, "new.bootstrap.servers": ours.address}
    file = place.work / "mirror-maker.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    # The heap is that of connect-mirror-maker.sh.
    java = ["java", *KAFKA_JVM, "-Xmx2G", "-cp", f"{libs}/*", "org.apache.kafka.connect.mirror.MirrorMaker"]
    copier.launch([*java, str(file), "--clusters", "new"], place.work / "mirror-maker.log")


def copy_once(place: Place, kafka: Broker, records: int, mirror_maker: Path | None) -> Copy:
    """Into a new node, which is deleted afterwards. A mirror's clock begins before the command that creates it."""
    with (
        tempfile.TemporaryDirectory(dir=place.work) as work,
        running("highwater") as ours,
        running("MirrorMaker") as copier,
    ):
        place = Place(place.highwater, place.kafka, Path(work))
        place.make_keys()
        start_highwater(ours, place, place.highwater, 1)
        # No copy pays for writing back the one before it.
        os.sync()
        with wire.connect(ours.address) as connection:
            if mirror_maker:
                start_mirror_maker(copier, place, kafka, ours, mirror_maker)
                wait_until("MirrorMaker has copied a record", lambda: records_in(connection) > 0)
            gigabytes = (records - records_in(connection)) * len(VALUE) / GB
            cpu_before = [broker.cpu_seconds() for broker in (copier, ours, kafka)]
            began = time.monotonic()
            if not mirror_maker:
                highwater(place, ours, f"mirror create old --from {kafka.address} --topics {TOPIC}")
            wait_until("all records are copied", lambda: records_in(connection) >= records)
        seconds = time.monotonic() - began
        cpu = [broker.cpu_seconds() - before for broker, before in zip((copier, ours, kafka), cpu_before)]
        return Copy(gigabytes * 1000 / seconds, *(used / gigabytes for used in cpu))


def median(copies: list[Copy]) -> Copy:
    return Copy(*(statistics.median(figures) for figures in zip(*(vars(copy).values() for copy in copies))))


def measure_copies(place: Place, kafka: Broker, scale: float, rounds: int, mirror_maker: Path) -> None:
    records = int(3 * GB * scale) // len(VALUE)
    fill(place, kafka, records)
    turns = [[copy_once(place, kafka, records, libs) for libs in (mirror_maker, None)] for _ in range(rounds)]
    theirs, ours = (median(list(copies)) for copies in zip(*turns))
    highwater(place, kafka, f"topic delete {TOPIC}")
    print(f"\n| {records * len(VALUE) / GB:.3g} GB | mirror | MirrorMaker 2 | ratio |\n| --- | --- | --- | --- |")
    speeds = ours.megabytes_per_second, theirs.megabytes_per_second
    print(f"| MB/s | {speeds[0]:.0f} | {speeds[1]:.0f} | {speeds[0] / speeds[1]:.1f}x |")
    print(f"| CPU s/GB of copier and target | {ours.cpu:.2f} | {theirs.cpu:.2f} | {theirs.cpu / ours.cpu:.1f}x |")
    print(f"| of that, the target | {ours.target_cpu:.2f} | {theirs.target_cpu:.2f} | |")
    print(f"| CPU s/GB of the source | {ours.source_cpu:.2f} | {theirs.source_cpu:.2f} | |", flush=True)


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
    """How much of a core each node takes."""
    nodes = [Broker(cluster.name, processes=[process]) for process in cluster.processes]
    before = [node.cpu_seconds() for node in nodes]
    time.sleep(seconds)
    return [(node.cpu_seconds() - then) * 100 / seconds for node, then in zip(nodes, before)]


def settle(cluster: Broker, seconds: float) -> None:
    """New partitions cost something at first. Waits until the nodes' CPU time has stopped falling."""
    before = sum(core_percents(cluster, seconds))
    while (now := sum(core_percents(cluster, seconds))) < 0.8 * before:
        before = now


def measure_idle(place: Place, kafka: Broker, scale: float, seconds: float) -> None:
    """The same nodes with the same partitions, while the mirror runs and while it is paused."""
    print("\n| idle partitions | connections of each node | % of a core, paused | running | added |")
    print("| --- | --- | --- | --- | --- |")
    with running("idle") as ours:
        start_highwater(ours, place, place.highwater, 3)
        topics = 0
        for partitions in IDLE_PARTITIONS:
            while topics * IDLE_TOPIC_PARTITIONS < partitions * scale:
                highwater(place, kafka, f"topic create idle-{topics} --partitions {IDLE_TOPIC_PARTITIONS}")
                topics += 1
            highwater(place, ours, f"mirror create old --from {kafka.address} --topics idle-.* --wait")
            settle(ours, seconds / 3)
            busy = core_percents(ours, seconds)
            counts = " / ".join(str(connections(process, kafka.address)) for process in ours.processes)
            highwater(place, ours, "mirror pause old")
            time.sleep(seconds / 10)
            paused = core_percents(ours, seconds)
            highwater(place, ours, "mirror resume old")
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
        place = Place(options.highwater, options.kafka, Path(work).resolve())
        place.make_keys()
        start_kafka(kafka, place, 1)
        if "copy" in parts:
            measure_copies(place, kafka, options.scale, options.rounds, mirror_maker)
        if "idle" in parts:
            measure_idle(place, kafka, options.scale, options.idle_seconds)


if __name__ == "__main__":
    main()
