#!/usr/bin/env python3
"""Measures reads from an object store with 30 ms of latency, on one node with the default limits.

The S3 server runs on this machine. It and its bucket come from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID,
AWS_SECRET_ACCESS_KEY and S3_BUCKET. A missed target is reported, but does not fail the run.
"""

import argparse
import os
import shutil
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

import loads
import wire
from brokers import Paths
from confluent_kafka import Producer
from distant import Relay, relay_to
from tiered import Cluster, Store, wait_until
from tiering import MB, Run, heading, medians, megabytes_per_second, row, tail_p99

LATENCY_SECONDS = 0.03
WIDE_PARTITIONS = 200
SLOW_FETCHES = 20
WORK_SECONDS = 2
# One chunk every 15 minutes.
CHUNKS_PER_WEEK = 7 * 24 * 4
TIERED: dict[str, int | str] = {"remote.storage.enable": "true", "retention.ms": -1}


def wait_for_local_deletion(cluster: Cluster, topic: str) -> int:
    """Waits until only the store has the records. Returns the end of the first partition."""
    cluster.wait_for_upload(topic)
    cluster.run("topic", "alter", topic, "--config=local.retention.ms=1")
    ends = cluster.offsets(topic, wire.LATEST)
    wait_until(f"{topic} leaves the disk", lambda: cluster.offsets(topic, wire.EARLIEST_LOCAL) == ends)
    return ends[0]


def write_quiet_week(cluster: Cluster) -> None:
    cluster.create("quiet", 1, TIERED)
    producer = Producer({"bootstrap.servers": cluster.address, "linger.ms": 0})
    with wire.connect(cluster.address) as connection:
        for offset in range(CHUNKS_PER_WEEK):
            producer.produce("quiet", os.urandom(1000))
            producer.flush()
            while connection.offset("quiet", 0, wire.LATEST_TIERED) < offset:
                time.sleep(0.005)


def read_slowly(cluster: Cluster, is_over: threading.Event) -> int:
    """Consumes all partitions, with a processing delay after each fetch. Returns the bytes read."""
    offsets, total = dict.fromkeys(range(WIDE_PARTITIONS), 0), 0
    with wire.connect(cluster.address) as connection:
        for _ in range(SLOW_FETCHES):
            total += connection.fetch_many("wide", offsets)
            if is_over.wait(WORK_SECONDS):
                break
    return total


def read_all(cluster: Cluster, topic: str, end: int) -> int:
    with wire.connect(cluster.address) as connection:
        return connection.read(topic, 0, 0, end)


def speed_with_slow_reader(cluster: Cluster, end: int) -> float:
    is_over = threading.Event()
    slow = threading.Thread(target=read_slowly, args=(cluster, is_over))
    slow.start()
    try:
        time.sleep(2 * WORK_SECONDS)
        return megabytes_per_second(lambda: read_all(cluster, "cold", end))
    finally:
        is_over.set()
        slow.join()


def measure(run: Run, relay: Relay) -> None:
    cluster = run.cluster
    write_quiet_week(cluster)
    cluster.run("config", "set", "highwater.tiering.interval.ms=20000")
    for topic, partitions, megabytes in (("wide", WIDE_PARTITIONS, 1000), ("cold", 1, 600), ("local", 1, 600)):
        cluster.create(topic, partitions, {} if topic == "local" else TIERED)
        loads.produce(cluster, topic, partitions, run.scaled(megabytes) // loads.RECORD_BYTES)
    ends = {topic: wait_for_local_deletion(cluster, topic) for topic in ("quiet", "wide", "cold")}
    relay.delay_seconds.value = LATENCY_SECONDS

    heading("Reads from a store with 30 ms of latency")
    started_at = time.monotonic()
    read_all(cluster, "quiet", ends["quiet"])
    seconds = time.monotonic() - started_at
    row(f"a quiet week, {CHUNKS_PER_WEEK} pieces", f"{seconds:.1f} s", "3 s", seconds < 3)

    before = relay.answered_bytes.value
    delivered = read_slowly(cluster, threading.Event())
    cost = (relay.answered_bytes.value - before) / delivered
    measurement = f"{cost:.2f} times its {delivered / MB:.0f} MB"
    row(f"downloaded for a slow consumer of {WIDE_PARTITIONS} partitions", measurement, "1.5 times", cost <= 1.5)

    alone, beside = medians(
        run,
        lambda: megabytes_per_second(lambda: read_all(cluster, "cold", ends["cold"])),
        lambda: speed_with_slow_reader(cluster, ends["cold"]),
    )
    row("a reader of one partition, alone", f"{alone:.0f} MB/s")
    row("beside the slow consumer", f"{beside:.0f} MB/s, {beside / alone:.0%}", "40%", beside >= 0.4 * alone)

    local, cold = medians(
        run, lambda: tail_p99(run, "local", ends["cold"]), lambda: tail_p99(run, "cold", ends["cold"])
    )
    row("p99 at the tail, beside eight readers of a topic without tiering", f"{local:.2f} ms")
    row("beside eight cold readers", f"{cold:.2f} ms, {cold / local:.1f} times", "1.5 times", cold <= 1.5 * local)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="highwater", help="the program [default: the one on PATH]")
    parser.add_argument("--dir", type=Path, default=Path(), help="a directory on the disk to measure; it needs 3 GB")
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes [default: 1]")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of which the median is printed [default: 3]")
    args = parser.parse_args()
    for name in ("AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "S3_BUCKET"):
        if not os.environ.get(name):
            parser.error(f"{name} is not set")
    if urlsplit(os.environ["AWS_ENDPOINT_URL"]).hostname not in ("127.0.0.1", "localhost"):
        parser.error("AWS_ENDPOINT_URL must name a server on this machine")
    return args


def main() -> None:
    args = arguments()
    directory = Path(tempfile.mkdtemp("-cold", dir=args.dir)).resolve()
    store = Store(os.environ["S3_BUCKET"], f"benchmark-{time.time_ns()}")
    with relay_to(os.environ["AWS_ENDPOINT_URL"]) as relay:
        settings = {
            "min.insync.replicas": "1",
            "highwater.tiering.endpoint": relay.url,
            # Until the quiet week is written, each record becomes a chunk.
            "highwater.tiering.interval.ms": "1",
            "remote.log.manager.task.interval.ms": "1000",
        }
        cluster = Cluster(Paths(args.highwater, Path(), directory), store, nodes=1, settings=settings)
        try:
            cluster.start()
            measure(Run(cluster, args.scale, 1, args.rounds, "", ""), relay)
        finally:
            cluster.kill()
            shutil.rmtree(directory)
            store.clear()


if __name__ == "__main__":
    main()
