#!/usr/bin/env python3
"""Measures the latency of durable topics while the disk has other work.

    docs/benchmarks/disk.py /mnt/a                  # one node
    docs/benchmarks/disk.py /mnt/a /mnt/b /mnt/c    # three nodes, one in each directory

Each directory should be on its own volume, with 5 GB of free space. The script needs confluent-kafka, and removes
its files afterwards. A latency lasts from when a record is due until its acknowledgement, with acks=all.
"""

import argparse
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from brokers import COMMON_SETTINGS, REPLICATED_SETTINGS, Broker, free_ports, running
from confluent_kafka import Producer

RECORDS_PER_SECOND = 1000
SECONDS = 10
WAIT_SECONDS_MAX = 600
OLD_RECORD_BYTES = 10_000
SEGMENT_BYTES = 256 << 20


class Cluster:
    def __init__(self, program: str, homes: list[Path], broker: Broker) -> None:
        self.program = program
        self.homes = homes
        self.broker = broker
        ports = free_ports(2 * len(homes))
        self.ports = ports[: len(homes)]
        self.peer_ports = ports[len(homes) :]
        broker.address = f"127.0.0.1:{self.ports[0]}"
        for index in range(len(homes)):
            self.launch(index)
        broker.wait_for(self.ports)

    def launch(self, index: int) -> None:
        command = [self.program, "serve", "--admin=none", f"--data-dir={self.homes[index]}/data"]
        command.append(f"--listen=127.0.0.1:{self.ports[index]}")
        settings = COMMON_SETTINGS | {"log.cleaner.backoff.ms": "100", "log.initial.task.delay.ms": "0"}
        if len(self.homes) > 1:
            voters = ",".join(f"{node + 1}@127.0.0.1:{port}" for node, port in enumerate(self.peer_ports))
            command += [f"--node-id={index + 1}", f"--peer-listen=127.0.0.1:{self.peer_ports[index]}"]
            command.append(f"--initial-controllers={voters}")
            settings |= REPLICATED_SETTINGS
        command += [f"--set={name}={value}" for name, value in settings.items()]
        self.broker.launch(command, self.homes[index] / "node.log")

    def command(self, *argv: str) -> list[str]:
        return [self.program, *argv, f"--bootstrap={self.broker.address}"]

    def run(self, *argv: str) -> None:
        subprocess.run(self.command(*argv), check=True, stdout=subprocess.DEVNULL)

    def producer(self, linger_ms: int) -> Producer:
        settings = {"linger.ms": linger_ms, "queue.buffering.max.kbytes": 32_000, "log_level": 0}
        return Producer({"bootstrap.servers": self.broker.address, "socket.nagle.disable": True, **settings})

    def evict_old_records(self) -> None:
        os.sync()
        for home in self.homes:
            for segment in home.glob("data/old-*/*.log"):
                with segment.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


class Probe:
    """Writes small records to the partitions of a durable topic in turn, at a fixed rate."""

    def __init__(self, cluster: Cluster, partitions: int) -> None:
        self.topic = f"durable-{partitions}"
        self.partitions = partitions
        options = [f"--partitions={partitions}", "--config=highwater.acks.durable=true", "--if-not-exists"]
        cluster.run("topic", "create", self.topic, *options)
        self.producer = cluster.producer(linger_ms=0)
        # The first writes create the journal and sync each new log's directory.
        self.latencies_ms(after(2 + partitions / RECORDS_PER_SECOND))
        os.sync()

    def latencies_ms(self, is_finished: Callable[[], bool]) -> list[float]:
        latencies: list[float] = []

        def acknowledged(due: float, error: object, _message: object) -> None:
            if error is None:
                latencies.append((time.monotonic() - due) * 1000)

        started = time.monotonic()
        sent = 0
        while not is_finished():
            due = started + sent / RECORDS_PER_SECOND
            if due - started > WAIT_SECONDS_MAX:
                raise SystemExit(f"the load has not finished after {WAIT_SECONDS_MAX} seconds")
            while time.monotonic() < due:
                self.producer.poll(0.001)
            partition = sent % self.partitions
            self.producer.produce(self.topic, bytes(100), partition=partition, on_delivery=partial(acknowledged, due))
            sent += 1
        self.producer.flush(WAIT_SECONDS_MAX)
        if len(latencies) != sent:
            raise SystemExit(f"only {len(latencies)} of {sent} records were acknowledged")
        return sorted(latencies)

    def report(self, load: str, is_finished: Callable[[], bool]) -> None:
        latencies = self.latencies_ms(is_finished)
        median = latencies[len(latencies) // 2]
        p99 = latencies[len(latencies) * 99 // 100]
        print(f"| {load} | {median:.1f} | {p99:.1f} | {len(latencies) / RECORDS_PER_SECOND:.0f} |", flush=True)


def after(seconds: float) -> Callable[[], bool]:
    deadline = time.monotonic() + seconds
    return lambda: time.monotonic() >= deadline


@contextmanager
def background(command: list[str]) -> Iterator[Callable[[], bool]]:
    """Runs a command that must succeed, and yields a function that returns whether it has exited."""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            yield lambda: process.poll() is not None
        finally:
            process.kill()
    if process.returncode != 0:
        raise SystemExit(f"{' '.join(command)} has failed")


def write_old_records(cluster: Cluster, megabytes: int) -> None:
    cluster.run("topic", "create", "old", "--partitions=3", f"--config=segment.bytes={SEGMENT_BYTES}")
    producer = cluster.producer(linger_ms=5)
    value = b"x" * OLD_RECORD_BYTES
    errors: list[object] = []
    for number in range(megabytes * 1_000_000 // OLD_RECORD_BYTES):
        while len(producer) > 2000:
            producer.poll(0.01)
        # Each key occurs twice, so compaction rewrites half of the bytes.
        producer.produce("old", value, str(number // 2), on_delivery=lambda error, _: errors.append(error))
    if producer.flush(WAIT_SECONDS_MAX) or any(errors):
        raise SystemExit("the old records were not written")
    time.sleep(SECONDS)


def measure_reader(cluster: Cluster) -> None:
    probe = Probe(cluster, 100)
    cluster.evict_old_records()
    with background(cluster.command("consume", "old")) as has_exited:
        probe.report("100 partitions, while a consumer reads the old records", has_exited)


def measure_replacement(cluster: Cluster) -> None:
    process = cluster.broker.processes.pop()
    process.terminate()
    process.wait()
    shutil.rmtree(cluster.homes[-1] / "data")
    probe = Probe(cluster, 100)
    cluster.evict_old_records()
    cluster.launch(len(cluster.homes) - 1)
    with background(cluster.command("cluster", "under-replicated", f"--wait={WAIT_SECONDS_MAX}")) as has_exited:
        probe.report("100 partitions, while a replaced node copies the old records", has_exited)


def measure_compaction(cluster: Cluster) -> None:
    probe = Probe(cluster, 100)
    cluster.evict_old_records()
    first_segments = {path: path.stat().st_ino for path in cluster.homes[0].glob(f"data/old-*/{0:020}.log")}

    def is_compacted() -> bool:
        try:
            return all(path.stat().st_ino != inode for path, inode in first_segments.items())
        except FileNotFoundError:
            return False  # Compaction is replacing that file right now.

    cluster.run("topic", "alter", "old", "--config=cleanup.policy=compact")
    probe.report("100 partitions, while compaction rewrites the old records", is_compacted)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("directories", nargs="+", type=Path)
    parser.add_argument("--highwater", default="target/release/highwater")
    parser.add_argument("--megabytes", type=int, default=2000, help="size of the old records, at least 1000")
    args = parser.parse_args()
    if len(args.directories) not in (1, 3) or args.megabytes < 1000:
        parser.error("name one or three directories, and at least 1000 megabytes")
    with ExitStack() as stack:
        homes = [Path(stack.enter_context(tempfile.TemporaryDirectory(dir=path))) for path in args.directories]
        cluster = Cluster(args.highwater, homes, stack.enter_context(running("Highwater")))
        print("| load | median ms | p99 ms | seconds |\n| --- | --- | --- | --- |")
        Probe(cluster, 1).report("1 partition", after(SECONDS))
        Probe(cluster, 100).report("100 partitions", after(SECONDS))
        write_old_records(cluster, args.megabytes)
        measure_reader(cluster)
        if len(homes) > 1:
            measure_replacement(cluster)
        measure_compaction(cluster)


if __name__ == "__main__":
    main()
