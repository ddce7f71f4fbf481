#!/usr/bin/env python3
"""Measures tiering, backup and restore on three nodes, against an S3 server on this machine.

The server and its bucket come from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and S3_BUCKET.

  faults    5 GB in transactions through 200 MB of disk, while leaders are killed and the store is stopped
  restore   all disks are deleted, and the cluster comes back; after `faults` with its records
  speed     broker CPU, cold reads, the latency at the tail and memory, compared with a topic without tiering

Lost records end the run with an error. A missed target is only reported.
"""

import argparse
import json
import multiprocessing
import os
import shutil
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import loads
import wire
from brokers import Paths
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from tiered import WAIT_SECONDS_MAX, Cluster, Store, wait_until

PARTS = ["faults", "restore", "speed"]
MB = 1_000_000
PARTITIONS = 3
VALUE = os.urandom(4096)
TRANSACTION_RECORDS = 300
ABORTED_KEY = struct.pack(">q", -1)
# Seconds before, during and after the outage of the store, each with its share of the records.
BEFORE, OUTAGE, AFTER = (60, 0.4), (120, 0.2), (60, 0.4)
KILL_INTERVAL = 30
COLD_READERS = 8


@dataclass(frozen=True)
class Run:
    cluster: Cluster
    scale: float
    time_scale: float
    rounds: int
    stop_store: str
    start_store: str

    def scaled(self, megabytes: int) -> int:
        return int(megabytes * MB * self.scale)

    @property
    def segment_bytes(self) -> int:
        return max(self.scaled(32), 1 << 20)

    def tiered(self, local_megabytes: int) -> dict[str, int | str]:
        local = {"local.retention.bytes": self.scaled(local_megabytes), "segment.bytes": self.segment_bytes}
        return {"remote.storage.enable": "true", **local}


def row(name: str, measurement: str, target: str = "", is_met: bool = True) -> None:
    print(f"| {name} | {measurement} | {target}{'' if is_met else ' MISSED'} |", flush=True)


def heading(title: str) -> None:
    print(f"\n## {title}\n\n| what | measured | target |\n| --- | --- | --- |", flush=True)


def require(description: str, found: object, expected: object) -> None:
    if found != expected:
        raise SystemExit(f"{description}: {found}, and not {expected}")


class Writer:
    """Writes transactions, and aborts every tenth. The committed keys of each partition count up from 0."""

    def __init__(self, cluster: Cluster, topic: str) -> None:
        self.topic = topic
        self.counts = [0] * PARTITIONS
        self.transactions = 0
        self.failed = 0
        settings = {"bootstrap.servers": cluster.address, "transactional.id": f"writer-{topic}", "log_level": 0}
        self.producer = Producer({**settings, "topic.metadata.refresh.interval.ms": 1000, "linger.ms": 5})
        self.producer.init_transactions(WAIT_SECONDS_MAX)

    def write(self, total_bytes: int, seconds: float = 0) -> None:
        """Commits `total_bytes`, spread over `seconds`."""
        target_count = max(total_bytes // (TRANSACTION_RECORDS * len(VALUE)), 1)
        started_at = time.monotonic()
        for done in range(target_count):
            time.sleep(max(started_at + seconds * done / target_count - time.monotonic(), 0))
            while not self.transaction():
                pass

    def transaction(self) -> bool:
        """Runs one transaction, and returns whether it committed."""
        self.transactions += 1
        commits = self.transactions % 10 != 2
        try:
            self.producer.begin_transaction()
            for number in range(TRANSACTION_RECORDS):
                position, partition = divmod(number, PARTITIONS)
                key = struct.pack(">q", self.counts[partition] + position) if commits else ABORTED_KEY
                self.producer.produce(self.topic, VALUE, key, partition=partition)
            # Also before an abort, so that its records reach the log.
            self.producer.flush(WAIT_SECONDS_MAX)
            self.end(self.producer.commit_transaction if commits else self.producer.abort_transaction)
        except KafkaException as error:
            if error.args[0].fatal():
                raise
            self.failed += 1
            self.end(self.producer.abort_transaction)
            return False
        if commits:
            self.counts = [count + TRANSACTION_RECORDS // PARTITIONS for count in self.counts]
        return commits

    @staticmethod
    def end(how: Callable[[float], None]) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while True:
            try:
                return how(30)
            except KafkaException as error:
                if not error.args[0].retriable() or time.monotonic() > deadline:
                    raise


def consumer(cluster: Cluster, group: str) -> Consumer:
    """Creates a consumer that fails where the default settings would skip records."""
    settings = {"isolation.level": "read_committed", "auto.offset.reset": "error", "enable.partition.eof": True}
    quiet = {"enable.auto.commit": False, "log_level": 0, "fetch.queue.backoff.ms": 10}
    return Consumer({"bootstrap.servers": cluster.address, "group.id": group, **settings, **quiet})


def read_in_order(reader: Consumer, first_keys: list[int], records_max: int | None = None) -> list[int]:
    """Reads to the ends, and returns the key that each partition would have next."""
    next_keys = list(first_keys)
    ended: set[int] = set()
    last_received_at = time.monotonic()
    while len(ended) < PARTITIONS and (records_max is None or sum(next_keys) < records_max):
        messages = reader.consume(100, 0.2)
        if messages:
            last_received_at = time.monotonic()
        elif time.monotonic() - last_received_at > WAIT_SECONDS_MAX:
            raise SystemExit(f"no more records come after {next_keys}")
        for message in messages:
            error, partition = message.error(), message.partition() or 0
            if error is not None and error.code() == KafkaError._PARTITION_EOF:
                ended.add(partition)
            elif error is not None:
                raise SystemExit(f"librdkafka reports {error} after {next_keys}")
            elif message.key() != struct.pack(">q", next_keys[partition]) or message.value() != VALUE:
                raise SystemExit(f"partition {partition} lacks key {next_keys[partition]} at {message.offset()}")
            else:
                next_keys[partition] += 1
    return next_keys


def read_from_start(cluster: Cluster, topic: str) -> list[int]:
    reader = consumer(cluster, "checker")
    reader.assign([TopicPartition(topic, index, 0) for index in range(PARTITIONS)])
    counts = read_in_order(reader, [0] * PARTITIONS)
    reader.close()
    return counts


def wait_for_local_deletion(cluster: Cluster, topic: str) -> None:
    cluster.wait_for_upload(topic)
    wait_until(f"records of {topic} leave the disks", lambda: min(cluster.offsets(topic, wire.EARLIEST_LOCAL)) > 0)


def kill_leaders(run: Run, over: threading.Event) -> int:
    kills = 0
    interval = KILL_INTERVAL * run.time_scale
    started_at = time.monotonic()
    while not over.wait(max(started_at + interval * (kills + 0.5) - time.monotonic(), 0)):
        wait_until("orders has leaders", lambda: bool(run.cluster.leaders("orders")))
        run.cluster.crash(run.cluster.leaders("orders")[kills % PARTITIONS], downtime_seconds=min(interval / 10, 3))
        kills += 1
    return kills


def watch_disks(run: Run, over: threading.Event) -> list[tuple[float, int]]:
    samples = []
    while not over.wait(0.25):
        samples.append((time.monotonic(), run.cluster.largest_replica("orders")))
    return samples


def faults(run: Run) -> list[int]:
    """Returns how many committed records each partition of `orders` has."""
    cluster = run.cluster
    cluster.create("orders", PARTITIONS, run.tiered(200))
    writer = Writer(cluster, "orders")

    def write(phase: tuple[int, float]) -> None:
        writer.write(int(run.scaled(5000) * phase[1]), phase[0] * run.time_scale)

    over = threading.Event()
    with ThreadPoolExecutor() as threads:
        killing, watching = threads.submit(kill_leaders, run, over), threads.submit(watch_disks, run, over)
        try:
            write(BEFORE)
            stopped_at = time.monotonic()
            subprocess.run(run.stop_store, shell=True, check=True, stdout=subprocess.DEVNULL)
            try:
                write(OUTAGE)
            finally:
                subprocess.run(run.start_store, shell=True, check=True, stdout=subprocess.DEVNULL)
            back_at = time.monotonic()
            write(AFTER)
            wait_for_local_deletion(cluster, "orders")
        finally:
            over.set()
    cluster.wait_for(cluster.ports)
    heading("Faults")
    gigabytes = sum(writer.counts) * len(VALUE) / 1e9
    row("committed", f"{gigabytes:.2f} GB; {writer.failed} of {writer.transactions} transactions failed")
    row("faults", f"{killing.result()} leaders killed; the store away for {back_at - stopped_at:.0f} s")
    report_disks(run, watching.result(), stopped_at, back_at)
    check_readers(run, writer.counts)
    return writer.counts


def report_disks(run: Run, samples: list[tuple[float, int]], stopped_at: float, back_at: float) -> None:
    # Retention deletes whole segments, so one more may stay. It checks once a second, and a killed node catches up first.
    seconds_of_writes = 5 * run.scaled(5000) * BEFORE[1] / (BEFORE[0] * run.time_scale) / PARTITIONS
    limit = run.scaled(200) + run.segment_bytes + seconds_of_writes
    shrunk_at = next((at for at, size in samples if at > back_at and size <= limit), None)
    normal = [(size, at) for at, size in samples if at < stopped_at or (shrunk_at is not None and at >= shrunk_at)]
    peak, peak_at = max(normal)
    target = f"{limit / MB:.0f} MB: local.retention.bytes, a segment and 5 s of writes"
    row(
        "largest replica while the store is there",
        f"{peak / MB:.0f} MB, at {peak_at - samples[0][0]:.0f} s",
        target,
        peak <= limit,
    )
    row("largest replica of the whole run", f"{max(size for _, size in samples) / MB:.0f} MB")
    shrunk = "never" if shrunk_at is None else f"{shrunk_at - back_at:.0f} s after the store"
    row("back within that limit", shrunk, is_met=shrunk_at is not None)


def check_readers(run: Run, counts: list[int]) -> None:
    cluster = run.cluster
    started_at = time.monotonic()
    require("librdkafka has read", read_from_start(cluster, "orders"), counts)
    row(
        "librdkafka reads from the start",
        f"{sum(counts)} records once and in order, {time.monotonic() - started_at:.0f} s",
    )
    started_at = time.monotonic()
    program = cluster.paths.java(str(Path(__file__).with_name("ReadInOrder.java")), "-Xmx512m")
    printed = loads.output_of([*program, cluster.address, "orders", str(PARTITIONS)])
    require("Java has read", json.loads(printed.splitlines()[-1]), counts)
    row("Java reads from the start", f"{sum(counts)} records once and in order, {time.monotonic() - started_at:.0f} s")


def fill(run: Run, topic: str, megabytes: int) -> list[int]:
    run.cluster.create(topic, PARTITIONS, run.tiered(megabytes // 25))
    writer = Writer(run.cluster, topic)
    writer.write(max(run.scaled(megabytes), 3 * PARTITIONS * run.segment_bytes))
    wait_for_local_deletion(run.cluster, topic)
    return writer.counts


def wait_for_backup(cluster: Cluster, topics: list[str]) -> None:
    """Waits until the newest backup has all current records of these topics."""
    ends = {(topic, index): end for topic in topics for index, end in enumerate(cluster.offsets(topic, wire.LATEST))}

    def is_saved() -> bool:
        report = json.loads(cluster.run("restore", cluster.store.url, "--dry-run", "--json"))
        saved = {(it["topic"], it["partition"]): it["end_offset"] for it in report["partitions"]}
        return all(saved.get(partition, 0) >= end for partition, end in ends.items())

    # Each dry run reads the whole store, so the first one waits for an upload and a backup.
    time.sleep(4)
    wait_until("the backup has all records", is_saved)


def restore(run: Run, counts: list[int] | None) -> None:
    cluster = run.cluster
    counts = counts or fill(run, "orders", 500)
    login = cluster.paths.work / "login"
    cluster.run("user", "add", "ada", f"--save={login}")
    reader = consumer(cluster, "billing")
    reader.assign([TopicPartition("orders", index, 0) for index in range(PARTITIONS)])
    stopped_at = read_in_order(reader, [0] * PARTITIONS, records_max=sum(counts) * 9 // 10)
    positions = reader.position(reader.assignment())
    reader.commit(
        offsets=[TopicPartition("orders", it.partition, max(it.offset, 0)) for it in positions], asynchronous=False
    )
    reader.close()
    invoices = fill(run, "invoices", 100)
    wait_for_backup(cluster, ["orders", "invoices", "__consumer_offsets"])

    cluster.lose_all_disks()
    cluster.start()
    started_at = time.monotonic()
    cluster.run("restore", cluster.store.url, "--force")
    heading("Restore")
    row("`highwater restore` after the loss of all disks", f"{time.monotonic() - started_at:.1f} s")

    reader = consumer(cluster, "billing")
    reader.subscribe(["orders"])
    require("the group has read up to", read_in_order(reader, stopped_at), counts)
    reader.close()
    row("the group goes on where it was", f"{sum(counts) - sum(stopped_at)} records once and in order")
    check_login(cluster, login)
    row("the same user logs in", "yes")

    wait_for_backup_of_restore(cluster)
    cluster.run("topic", "delete", "invoices")
    started_at = time.monotonic()
    cluster.run("restore", cluster.store.url, "--topic=invoices")
    seconds = time.monotonic() - started_at
    require("the deleted topic has", read_from_start(cluster, "invoices"), invoices)
    row("a deleted topic comes back", f"{seconds:.1f} s; {sum(invoices)} records once and in order")


def wait_for_backup_of_restore(cluster: Cluster) -> None:
    def has_backup() -> bool:
        generations = {key.split("/")[-1].split("-")[0] for key in cluster.store.objects() if "/metadata/" in key}
        return len(generations) > 1

    wait_until("the restored cluster has written a backup", has_backup)


def check_login(cluster: Cluster, login: Path) -> None:
    lines = (login / "ada.librdkafka.conf").read_text().splitlines()
    password = next(line.split("=", 1)[1] for line in lines if line.startswith("sasl.password="))
    settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "ada"}
    client = Producer(
        {"bootstrap.servers": f"127.0.0.1:{cluster.login_ports[0]}", "sasl.password": password, **settings}
    )
    require("ada sees the topic", "orders" in client.list_topics(timeout=30).topics, True)


def produce_cpu(run: Run, is_tiered: bool) -> float:
    """Returns all nodes' CPU seconds per GB, including the upload. Both topics delete equal amounts locally."""
    cluster, topic = run.cluster, f"load-{time.time_ns()}"
    plain: dict[str, int | str] = {"retention.bytes": run.scaled(50), "segment.bytes": run.segment_bytes}
    cluster.create(topic, PARTITIONS, run.tiered(50) if is_tiered else plain)
    records = run.scaled(1000) // loads.RECORD_BYTES
    loads.settle(3 * run.scaled(1000) >> 20)
    before = cluster.cpu_seconds()
    loads.produce(cluster, topic, PARTITIONS, records)
    # Both topics wait equally long for the last chunk, so both include the same idle time and deletions.
    time.sleep(3)
    if is_tiered:
        cluster.wait_for_upload(topic)
    used = cluster.cpu_seconds() - before
    cluster.run("topic", "delete", topic)
    return used * 1e9 / (records * loads.RECORD_BYTES)


def megabytes_per_second(work: Callable[[], int]) -> float:
    started_at = time.monotonic()
    return work() / MB / (time.monotonic() - started_at)


def read_for_ever(address: str, topic: str, start: int, end: int) -> None:
    with wire.connect(address) as connection:
        while True:
            connection.read(topic, 0, start, end)
            start = 0


def tail_p99(run: Run, beside: str | None, end: int) -> float:
    """Milliseconds from a send to its fetch, while readers at different offsets go through the topic `beside`."""
    readers = []
    if beside is not None:
        address = run.cluster.leader_addresses(beside)[0]
        starts = [end * number // COLD_READERS for number in range(COLD_READERS)]
        processes = multiprocessing.get_context("spawn")
        readers = [processes.Process(target=read_for_ever, args=(address, beside, start, end)) for start in starts]
    try:
        for reader in readers:
            reader.start()
        time.sleep(2 if readers else 0)
        printed = run.cluster.run("bench", "--json", "--row=latency", "--rounds=1", "--seconds=4")
        require("readers that still run", sum(reader.is_alive() for reader in readers), len(readers))
    finally:
        for reader in readers:
            reader.kill()
    return float(json.loads(printed)["rows"][0]["medians"][0]["p99_us"]) / 1000


def medians(run: Run, *measures: Callable[[], float]) -> list[float]:
    """Interleaves the measurements, so that changes in the machine's load affect all of them."""
    rounds = [[measure() for measure in measures] for _ in range(run.rounds)]
    print(
        "rounds:",
        *(" ".join(f"{measurement:.2f}" for measurement in measurements) + ";" for measurements in rounds),
        file=sys.stderr,
    )
    return [statistics.median(measurements) for measurements in zip(*rounds, strict=True)]


def speed(run: Run) -> None:
    cluster = run.cluster
    records = run.scaled(1000) // loads.RECORD_BYTES
    older = set(cluster.store.objects())
    for topic, settings in (("cold", run.tiered(0)), ("local", {})):
        cluster.create(topic, 1, settings)
        loads.produce(cluster, topic, 1, records)
    wait_until("cold leaves the disks", lambda: cluster.offsets("cold", wire.EARLIEST_LOCAL)[0] > records * 0.7)
    cluster.wait_for_upload("cold")
    cold_end = cluster.offsets("cold", wire.EARLIEST_LOCAL)[0]
    pieces = [key for key in cluster.store.objects() if key.endswith(".piece") and key not in older]

    def read_cold() -> int:
        with wire.connect(cluster.leader_addresses("cold")[0]) as connection:
            return connection.read("cold", 0, 0, cold_end)

    heading("Speed")
    plain, cold = medians(
        run,
        lambda: megabytes_per_second(lambda: cluster.store.download(pieces)),
        lambda: megabytes_per_second(read_cold),
    )
    row("plain download of the pieces, by curl", f"{plain:.0f} MB/s")
    row("cold read, 1 MiB a fetch", f"{cold:.0f} MB/s, {cold / plain:.0%} of that", "80%", cold >= 0.8 * plain)

    alone, local, beside_cold = medians(
        run,
        lambda: tail_p99(run, None, cold_end),
        lambda: tail_p99(run, "local", cold_end),
        lambda: tail_p99(run, "cold", cold_end),
    )
    row("p99 at the tail, alone", f"{alone:.2f} ms")
    row("beside eight readers of the topic without tiering", f"{local:.2f} ms, {local / alone:.1f} times")
    measurement = (
        f"{beside_cold:.2f} ms, {beside_cold / alone:.1f} times; {beside_cold / local:.1f} times the row above"
    )
    row("beside eight cold readers", measurement, "1.5 times", beside_cold <= 1.5 * alone)

    without, tiered = medians(run, lambda: produce_cpu(run, False), lambda: produce_cpu(run, True))
    row("broker CPU of produce to three replicas, without tiering", f"{without:.2f} s/GB")
    row("with uploads", f"{tiered:.2f} s/GB, {tiered / without - 1:+.0%}", "+15%", tiered <= 1.15 * without)
    row(
        "most resident memory of a node",
        f"{cluster.peak_memory() / MB:.0f} MB",
        "200 MB",
        cluster.peak_memory() < 200 * MB,
    )


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=[*PARTS, "all"])
    parser.add_argument("--highwater", default="highwater", help="the program [default: the one on PATH]")
    parser.add_argument(
        "--kafka", type=Path, help="for faults: an unpacked Apache Kafka, the directory that holds libs/"
    )
    parser.add_argument("--stop-store", metavar="COMMAND", help="for faults: stops the S3 server")
    parser.add_argument("--start-store", metavar="COMMAND", help="for faults: starts it again, with its objects")
    parser.add_argument("--dir", type=Path, default=Path(), help="a directory on the disk to measure; it needs 10 GB")
    parser.add_argument("--scale", type=float, default=1, help="multiplies all sizes [default: 1]")
    parser.add_argument("--time-scale", type=float, default=1, help="multiplies the times of faults [default: 1]")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of which the median is printed [default: 3]")
    parser.add_argument("--keep", action="store_true", help="leave the nodes' logs and data, and the objects")
    args = parser.parse_args()
    args.parts = PARTS if "all" in args.parts else args.parts
    for name in ("AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "S3_BUCKET"):
        if not os.environ.get(name):
            parser.error(f"{name} is not set")
    if urlsplit(os.environ["AWS_ENDPOINT_URL"]).hostname not in ("127.0.0.1", "localhost"):
        parser.error("AWS_ENDPOINT_URL must name a server on this machine")
    if "faults" in args.parts and not (args.kafka and args.stop_store and args.start_store):
        parser.error("faults needs --kafka, --stop-store and --start-store")
    if args.kafka and not list(args.kafka.glob("libs/kafka-clients-*.jar")):
        parser.error(f"{args.kafka} has no libs/kafka-clients-*.jar")
    for program in ("curl", args.highwater, *(["javac"] if "faults" in args.parts else [])):
        if shutil.which(program) is None:
            parser.error(f"{program} is no program that can be run")
    if min(args.scale, args.time_scale, args.rounds) <= 0:
        parser.error("--scale, --time-scale and --rounds are above 0")
    return args


def on_new_cluster(args: argparse.Namespace, work: Callable[[Run], None]) -> None:
    directory = Path(tempfile.mkdtemp("-tiering", dir=args.dir)).resolve()
    store = Store(os.environ["S3_BUCKET"], f"benchmark-{time.time_ns()}")
    cluster = Cluster(Paths(args.highwater, (args.kafka or Path()).resolve(), directory), store)
    try:
        cluster.start()
        work(Run(cluster, args.scale, args.time_scale, args.rounds, args.stop_store, args.start_store))
    finally:
        cluster.kill()
        if args.keep:
            print(f"kept {directory} and {store.url}", file=sys.stderr)
        else:
            shutil.rmtree(directory)
            store.clear()


def main() -> None:
    args = arguments()

    def faults_and_restore(run: Run) -> None:
        counts = faults(run) if "faults" in args.parts else None
        if "restore" in args.parts:
            restore(run, counts)

    if "faults" in args.parts or "restore" in args.parts:
        on_new_cluster(args, faults_and_restore)
    if "speed" in args.parts:
        on_new_cluster(args, speed)


if __name__ == "__main__":
    main()
