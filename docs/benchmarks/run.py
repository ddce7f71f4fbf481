#!/usr/bin/env python3
"""Compares Highwater with Apache Kafka on this machine, and prints the tables of docs/benchmarks.md."""

import argparse
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, fields
from pathlib import Path

import loads
from brokers import Broker, Paths, running, start_floor, start_highwater, start_kafka
from loads import PARTITIONS, Load, Measurements

# Kafka is warm once throughput and CPU time of two rounds in a row differ by less than this.
AGREEMENT = 0.1
WARM_ROUNDS_MAX = 8
# While the JVMs compile, two slow rounds may agree, too. Each node must first use this many CPU seconds.
FIRST_WORK_SECONDS = 30
LARGE_BATCHES = "--record-bytes 1024 --batch-records 63 --connection-per-partition --seconds 20"
HEADER = (
    "| load | MB/s | throughput | CPU s/GB | broker CPU | p50 ms | p99 ms | times {}'s CPU |\n" + "| --- " * 8 + "|"
)


@dataclass(frozen=True)
class Run:
    paths: Paths
    rounds: int
    only: str
    baseline: str | None

    def row(self, name: str, load: Load, highwater: Broker, kafka: Broker, third: Broker | None = None) -> None:
        """Warms up, runs the load on each broker in turn, and prints the medians."""
        if self.only not in name:
            return
        brokers = [highwater, kafka] + ([third] if third else [])
        for broker in brokers:
            if broker is kafka:
                warm_up(name, load, kafka)
            else:
                load(broker)
        samples: dict[str, list[Measurements]] = {broker.name: [] for broker in brokers}
        for number in range(self.rounds):
            for broker in brokers if number % 2 == 0 else reversed(brokers):
                samples[broker.name].append(load(broker))
        for broker in brokers:
            print(
                f"{name}, {broker.name}:", *(f"{s.mb_per_s:.0f}" for s in samples[broker.name]), "MB/s", file=sys.stderr
            )
        print(line(name, *(median(samples[broker.name]) for broker in brokers)), flush=True)


def agree(one: float | None, other: float | None) -> bool:
    return one is not None and other is not None and abs(one - other) < AGREEMENT * max(one, other)


def warm_up(name: str, load: Load, kafka: Broker) -> None:
    """Warms up Kafka, which is several times slower until the JIT compiler has finished."""
    while kafka.cpu_seconds() < FIRST_WORK_SECONDS * len(kafka.processes):
        load(kafka)
    before = Measurements()
    for _ in range(WARM_ROUNDS_MAX):
        now = load(kafka)
        if agree(before.mb_per_s, now.mb_per_s) and agree(before.cpu_per_gb, now.cpu_per_gb):
            return
        before = now
    print(f"{name}: no two rounds of {kafka.name} agreed; is the machine busy?", file=sys.stderr)


def median(samples: list[Measurements]) -> Measurements:
    def of(name: str) -> float | None:
        known = [value for sample in samples if (value := getattr(sample, name)) is not None]
        return float(statistics.median(known)) if known else None

    return Measurements(*(of(field.name) for field in fields(Measurements)))


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def pair(highwater: float | None, kafka: float | None) -> str:
    return "" if highwater is None or kafka is None else f"{number(highwater)} / {number(kafka)}"


def ratio(one: float | None, by: float | None) -> str:
    return f"{one / by:.2f}x" if one and by else ""


def line(name: str, highwater: Measurements, kafka: Measurements, third: Measurements | None = None) -> str:
    cells = [
        name,
        pair(highwater.mb_per_s, kafka.mb_per_s),
        ratio(highwater.mb_per_s, kafka.mb_per_s),
        pair(highwater.cpu_per_gb, kafka.cpu_per_gb),
        ratio(kafka.cpu_per_gb, highwater.cpu_per_gb),
        pair(highwater.p50_ms, kafka.p50_ms),
        pair(highwater.p99_ms, kafka.p99_ms),
        ratio(highwater.cpu_per_gb, third.cpu_per_gb if third else None),
    ]
    return f"| {' | '.join(cells)} |"


def large_batches(run: Run, highwater: Broker, kafka: Broker, floor: Broker, has_tls: bool) -> None:
    for row, name, megabytes in (("batches", "prebuilt batches", 800), ("fetch", "fetch", 1500)):
        for partitions in (1, PARTITIONS):
            flags = f"--row {row} {LARGE_BATCHES} --partitions {partitions} --megabytes {megabytes}"
            load = loads.bench(run.paths, flags, 900 if row == "batches" else 0, has_tls)
            label = f"{'TLS, ' if has_tls else ''}{name}, {partitions} partition{'s' if partitions > 1 else ''}"
            run.row(label, load, highwater, kafka, floor)


def readers(run: Run, highwater: Broker, kafka: Broker, with_java: bool) -> None:
    """Short and long reads use the start of one topic, which has one replica so that it fits in memory."""
    short, long = 600_000, 2_400_000
    rows: dict[str, Load] = {}
    for records in (short, long):
        name = f"librdkafka reads {records / 1e6:g} GB"
        rows[name] = loads.librdkafka_reads("read", records, {})
        rows[f"{name}, `fetch.queue.backoff.ms=10`"] = loads.librdkafka_reads(
            "read", records, {"fetch.queue.backoff.ms": 10}
        )
    if with_java:
        rows["`kafka-consumer-perf-test.sh`"] = loads.consumer_perf_test(run.paths, "read", long // 2)
    if not any(run.only in name for name in rows):
        return
    for broker in (highwater, kafka):
        loads.create_topic(run.paths, broker, "read", PARTITIONS, replicas=1)
        loads.produce(broker, "read", PARTITIONS, long)
    loads.settle(0)
    for name, load in rows.items():
        run.row(name, load, highwater, kafka)
    for broker in (highwater, kafka):
        loads.delete_topic(run.paths, broker, "read")


def resident(highwater: Broker, kafka: Broker) -> str:
    return pair(*(broker.sum_proc_field("status", "VmRSS") / 1000 for broker in (highwater, kafka))) + " MB"


def one_node(run: Run) -> None:
    paths = run.paths
    with running("Highwater") as highwater, running("Kafka") as kafka, running("the floor") as floor:
        start_highwater(highwater, paths, paths.highwater, 1)
        start_kafka(kafka, paths, 1)
        start_floor(floor, paths)
        fresh = resident(highwater, kafka)
        print("\n## One node\n\n" + HEADER.format("the floor"))
        large_batches(run, highwater, kafka, floor, has_tls=False)
        for name, row in (("one record a request", "produce-1"), ("the same, 32 in flight", "produce-32")):
            run.row(name, loads.bench(paths, f"--row {row} --seconds 1", 0), highwater, kafka, floor)
        run.row(
            "producer to waiting consumer", loads.bench(paths, "--row latency --seconds 1", 0), highwater, kafka, floor
        )
        transactions = "--row transactions --batch-records 10000 --partitions 6 --seconds 1"
        run.row("transactions of 10,000 records", loads.bench(paths, transactions, 300), highwater, kafka)
        large_batches(run, highwater, kafka, floor, has_tls=True)
        run.row("librdkafka writes", loads.librdkafka_writes(paths, 500_000), highwater, kafka)
        readers(run, highwater, kafka, with_java=True)
        run.row("`kafka-producer-perf-test.sh`", loads.producer_perf_test(paths, 500_000), highwater, kafka)
        run.row("`kafka-e2e-latency.sh`", loads.e2e_latency(paths, 5000), highwater, kafka)
        print(f"\nstart: {pair(highwater.start_seconds, kafka.start_seconds)} s")
        print(f"resident: {fresh} fresh, {resident(highwater, kafka)} after the loads")


def three_nodes(run: Run) -> None:
    paths = run.paths
    with ExitStack() as stack:
        highwater, kafka = (stack.enter_context(running(name)) for name in ("Highwater", "Kafka"))
        start_highwater(highwater, paths, paths.highwater, 3)
        start_kafka(kafka, paths, 3)
        baseline = None
        if run.baseline:
            baseline = stack.enter_context(running("the baseline"))
            start_highwater(baseline, paths, run.baseline, 3)
        print("\n## Three nodes\n\n" + HEADER.format("the baseline"))
        flags = f"--row batches {LARGE_BATCHES} --partitions {PARTITIONS} --replication-factor 3 --megabytes 400"
        run.row("prebuilt batches, 6 partitions", loads.bench(paths, flags, 1400), highwater, kafka, baseline)
        flags = "--row latency --replication-factor 3 --seconds 1"
        run.row("producer to waiting consumer", loads.bench(paths, flags, 0), highwater, kafka, baseline)
        readers(run, highwater, kafka, with_java=False)
        print(f"\nresident, all nodes: {resident(highwater, kafka)}")
        seconds = (loads.seconds_without_leader(paths, broker) for broker in (highwater, kafka))
        print(f"without a leader after kill -9: {pair(*seconds)} s")


def crash(run: Run) -> None:
    paths = run.paths
    with running("Crashed") as broker:
        start_highwater(broker, paths, paths.highwater, 1)
        loads.create_topic(paths, broker, "big", 8)
        records = 5_000_000_000 // loads.RECORD_BYTES
        loads.produce(broker, "big", 8, records)
        time.sleep(10)
        broker.kill()
        start_highwater(broker, paths, paths.highwater, 1)
        if loads.records_in(broker, "big", 8) != records:
            raise SystemExit("records are missing after the start")
        read, written = (broker.sum_proc_field("io", name) / 1e6 for name in ("rchar", "wchar"))
        print("\n## After kill -9\n")
        print(f"5 GB in active segments: {broker.start_seconds:.2f} s, {read:.1f} MB read, {written:.1f} MB written")


PARTS: dict[str, Callable[[Run], None]] = {"one": one_node, "three": three_nodes, "crash": crash}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kafka", type=Path, help="an unpacked Apache Kafka: the directory that holds libs/")
    parser.add_argument("--highwater", default="highwater", help="the program [default: the one on PATH]")
    parser.add_argument("--baseline", metavar="PROGRAM", help="another Highwater, for the rows of three nodes")
    parser.add_argument("--dir", type=Path, default=Path(), help="a directory on the disk to measure; it needs 8 GB")
    parser.add_argument("--rounds", type=int, default=5, help="rounds of which the median is printed [default: 5]")
    parser.add_argument("--part", action="append", choices=PARTS, help="only this part; may be repeated")
    parser.add_argument("--only", default="", metavar="TEXT", help="only rows whose name has this text")
    parser.add_argument("--keep", action="store_true", help="leave the brokers' logs and data")
    args = parser.parse_args()
    if not list(args.kafka.glob("libs/kafka-tools-*.jar")):
        parser.error(f"{args.kafka} has no libs/kafka-tools-*.jar")
    for program in filter(None, ("java", args.highwater, args.baseline)):
        if shutil.which(program) is None:
            parser.error(f"{program} is no program that can be run")
    if args.rounds < 1:
        parser.error("--rounds is at least 1")
    for part in args.part or PARTS:
        paths = Paths(
            args.highwater, args.kafka.resolve(), Path(tempfile.mkdtemp("-benchmark", dir=args.dir)).resolve()
        )
        try:
            paths.make_keys()
            PARTS[part](Run(paths, args.rounds, args.only, args.baseline))
        finally:
            if not args.keep:
                shutil.rmtree(paths.work)


if __name__ == "__main__":
    main()
