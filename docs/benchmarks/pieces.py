#!/usr/bin/env python3
"""Measures metadata size, manifest size, startup time and memory as one partition's chunk count grows.

Each batch becomes a separate chunk. The work directory should be in memory, or the syncs of small files take long.
"""

import argparse
import socket
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import wire
from confluent_kafka import Consumer, Producer, TopicPartition

TOPIC = "pieces"
STARTS = 5
WAIT_SECONDS_MAX = 900
SETTINGS = [
    "highwater.tiering.piece.bytes=1",
    "highwater.tiering.interval.ms=1",
    "highwater.tiering.metadata.interval.ms=1000",
    # Measure the size of the current metadata, without their history.
    "metadata.log.max.record.bytes.between.snapshots=65536",
]


class Node:
    """One node with a directory for a store."""

    def __init__(self, program: Path, work: Path) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.address = f"127.0.0.1:{probe.getsockname()[1]}"
        self.program, self.store, self.data = program, work / "store", work / "data"
        self.store.mkdir()
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> float:
        """Returns the seconds until it is ready."""
        settings = [f"--set={it}" for it in [*SETTINGS, f"highwater.tiering.url=file://{self.store}"]]
        flags = [f"--data-dir={self.data}", f"--listen={self.address}", "--admin=none"]
        started_at = time.monotonic()
        self.process = subprocess.Popen(
            [self.program, "serve", *flags, *settings], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        if self.process.stdout is None or not self.process.stdout.readline():
            raise SystemExit("the node has not started")
        return time.monotonic() - started_at

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait()

    def resident_megabytes(self) -> float:
        assert self.process is not None
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmRSS:")[1].split()[0]) * 1024 / 1e6

    def newest_size(self, pattern: str) -> int:
        return max(self.store.glob(pattern), key=lambda path: path.name).stat().st_size


def fill(node: Node, first: int, end: int) -> None:
    producer = Producer({"bootstrap.servers": node.address, "batch.num.messages": 1, "linger.ms": 0})
    for number in range(first, end):
        producer.produce(TOPIC, b"%0200d" % number)
        if number % 10_000 == 0:
            producer.flush(WAIT_SECONDS_MAX)
    producer.flush(WAIT_SECONDS_MAX)
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while last_uploaded(node) < end - 1:
        if time.monotonic() > deadline:
            raise SystemExit(f"only offset {last_uploaded(node)} is uploaded")
        time.sleep(1)
    # For the backup of the metadata.
    time.sleep(3)


def last_uploaded(node: Node) -> int:
    with wire.connect(node.address) as connection:
        return connection.offset(TOPIC, 0, wire.LATEST_TIERED)


def read_cold(node: Node, offset: int) -> None:
    reader = Consumer({"bootstrap.servers": node.address, "group.id": "pieces", "enable.auto.commit": False})
    reader.assign([TopicPartition(TOPIC, 0, offset)])
    message = reader.poll(30)
    if message is None or message.value() != b"%0200d" % offset:
        raise SystemExit(f"offset {offset} cannot be read")
    reader.close()


def measure(node: Node, pieces: int) -> None:
    uploading = node.resident_megabytes()
    seconds = []
    for _ in range(STARTS):
        node.stop()
        seconds.append(node.start())
    read_cold(node, pieces // 3)
    found = sum(1 for _ in node.store.glob("topics/*/0/*.piece"))
    sizes = f"{node.newest_size('metadata/*')} | {node.newest_size('topics/*/0/*.list')}"
    memory = f"{uploading:.0f} | {node.resident_megabytes():.0f}"
    print(f"| {found} | {sizes} | {statistics.median(seconds) * 1000:.0f} | {memory} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--highwater", type=Path, default=Path("target/release/highwater"))
    parser.add_argument("--work", type=Path, default=Path("/dev/shm"))
    parser.add_argument("pieces", type=int, nargs="*", default=[10_000, 100_000])
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=args.work) as work:
        node = Node(args.highwater, Path(work))
        node.start()
        try:
            topic = ["remote.storage.enable=true", "segment.bytes=1048576", "local.retention.bytes=1"]
            create = ["topic", "create", TOPIC, "--partitions=1", *(f"--config={it}" for it in topic)]
            subprocess.run([args.highwater, *create, f"--bootstrap={node.address}"], check=True, capture_output=True)
            # The first reader creates the offsets topic, which every row's metadata must include.
            fill(node, 0, 1)
            read_cold(node, 0)
            print("| pieces | metadata, bytes | list, bytes | start, ms | MB after uploads | MB after a start |")
            print("| --- | --- | --- | --- | --- | --- |")
            for first, end in zip([1, *args.pieces], args.pieces):
                fill(node, first, end)
                measure(node, end)
        finally:
            node.stop()


if __name__ == "__main__":
    main()
