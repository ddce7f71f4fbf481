#!/usr/bin/env python3
"""Measures the web UI's search: its speed relative to `consume`, its memory, and its effect on produce latency.

    docs/benchmarks/search.py --highwater target/release/highwater --megabytes 5000

It prints a table, and exits with 1 if a target is missed. The directory needs space for the records.
A run with `--megabytes 3000` takes about two minutes.
"""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from brokers import Broker, free_ports, running

TOPIC = "orders"
PARTITIONS = 6
# Each has one hit, the oldest record. The last one has to parse every record.
SEARCHES = [("text", "atlantis"), ("where", "customer.city=Atlantis"), ("where", "total>1000")]
LATENCY_ROUNDS = 3
SPEED_RATIO_MIN = 0.5
P99_RATIO_MAX = 2
GROWTH_MB_MAX = 64


@dataclass(frozen=True)
class Node:
    program: str
    broker: Broker
    admin_port: int

    def command(self, *argv: str) -> list[str]:
        return [self.program, *argv, f"--bootstrap={self.broker.address}"]

    def memory_mb(self) -> float:
        return self.broker.sum_proc_field("status", "RssAnon") / 1000

    def search(self, name: str, sought: str) -> Iterator[dict[str, Any]]:
        with closing(HTTPConnection("127.0.0.1", self.admin_port, timeout=60)) as connection:
            connection.request("GET", "/api/search?" + urlencode({"topic": TOPIC, name: sought}))
            response = connection.getresponse()
            if response.status != 200:
                raise SystemExit(f"the search is refused: {response.read().decode()}")
            yield from map(json.loads, response)


def order(city: str, total: int, size: int) -> bytes:
    fields = {"id": random.getrandbits(48), "customer": {"name": "Ada", "city": city}, "total": total, "note": ""}
    padding = max(size - len(json.dumps(fields)), 0)
    fields["note"] = "".join(random.choices("ABCDabcdefghijklmnopqrstuvwxyz    ", k=padding))
    return json.dumps(fields, ensure_ascii=False).encode() + b"\n"


def fill(node: Node, megabytes: int, size: int) -> int:
    """Writes the topic, and returns the number of its records."""
    subprocess.run(
        node.command("topic", "create", TOPIC, f"--partitions={PARTITIONS}"), check=True, capture_output=True
    )
    cities = ["Paris", "Lagos", "Lima", "Osaka", "Z\u00fcrich"]
    orders = [order(random.choice(cities), random.randrange(1000), size) for _ in range(1_000_000 // size)]
    megabyte = b"".join(orders)
    with subprocess.Popen(node.command("produce", TOPIC), stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as producer:
        assert producer.stdin is not None
        producer.stdin.write(order("Atlantis", 1001, size))
        for _ in range(megabytes):
            producer.stdin.write(megabyte)
    if producer.returncode != 0:
        raise SystemExit("the topic was not filled")
    os.sync()
    return 1 + megabytes * len(orders)


def consume_seconds(node: Node) -> float:
    started_at = time.monotonic()
    subprocess.run(node.command("consume", TOPIC), check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - started_at


def timed_search(node: Node, name: str, sought: str, records: int) -> tuple[float, float]:
    """Returns the search's duration in seconds, and the node's peak memory during it."""
    started_at, peak_mb = time.monotonic(), 0.0
    for line in node.search(name, sought):
        peak_mb = max(peak_mb, node.memory_mb())
    if (line["state"], line["read"], line["hits"]) != ("complete", records, 1):
        raise SystemExit(f"the search for {sought} in {records} records ends with {line}")
    return time.monotonic() - started_at, peak_mb


def p99_us(node: Node, seconds: int) -> float:
    """Returns the p99 latency of a producer that sends one record at a time."""
    command = node.command("bench", "--row=produce-1", "--rounds=1", f"--seconds={seconds}", "--json")
    report = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)
    return float(report["rows"][0]["medians"][0]["p99_us"])


def p99_us_during_search(node: Node, seconds: int) -> tuple[float, float]:
    """Returns the producer's p99 latency, and the records per second of the concurrent search."""
    done = threading.Event()

    def search_until_done() -> float:
        started_at, records = time.monotonic(), 0
        while True:
            for line in node.search(*SEARCHES[0]):
                if done.is_set():
                    return float(records + line["read"]) / (time.monotonic() - started_at)
            records += line["read"]

    with ThreadPoolExecutor(1) as pool:
        searching = pool.submit(search_until_done)
        try:
            latency = p99_us(node, seconds)
        finally:
            done.set()
        return latency, searching.result()


def measure(node: Node, args: argparse.Namespace) -> Iterator[tuple[str, str, bool]]:
    """Each result has a description, a value, and whether the value meets its target."""
    records = fill(node, args.megabytes, args.record_bytes)
    before_mb = node.memory_mb()
    searches = [timed_search(node, name, sought, records) for name, sought in SEARCHES]
    consumed = consume_seconds(node)
    yield "`consume` into /dev/null", f"{args.megabytes / consumed:.0f} MB/s", True
    for (name, sought), (seconds, _) in zip(SEARCHES, searches, strict=True):
        measurement = f"{args.megabytes / seconds:.0f} MB/s, {consumed / seconds:.2f} of `consume`"
        yield f"search, {name} `{sought}`", measurement, consumed / seconds >= SPEED_RATIO_MIN
    peak_mb = max(peak for _, peak in searches)
    yield (
        "the node's memory",
        f"{before_mb:.0f} MB before, {peak_mb:.0f} MB at most",
        peak_mb - before_mb <= GROWTH_MB_MAX,
    )
    rounds = [(p99_us(node, args.seconds), *p99_us_during_search(node, args.seconds)) for _ in range(LATENCY_ROUNDS)]
    alone, beside, search_rate = (statistics.median(column) for column in zip(*rounds, strict=True))
    measurement = f"{alone:.0f} us alone, {beside:.0f} us beside a search, {beside / alone:.1f}x"
    yield "a producer's p99", measurement, beside <= P99_RATIO_MAX * alone
    # A starved search would also leave the latency unchanged.
    yield "the search beside that producer", f"{search_rate * args.megabytes / records:.0f} MB/s", True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="target/release/highwater", help="the program")
    parser.add_argument("--megabytes", type=int, default=5000, help="the size of the topic")
    parser.add_argument("--record-bytes", type=int, default=1000, help="the size of a record")
    parser.add_argument("--seconds", type=int, default=3, help="how long each round of the producer takes")
    parser.add_argument("--dir", default=".", help="where the node writes; nothing stays there")
    args = parser.parse_args()
    random.seed(1)
    port, admin_port = free_ports(2)
    has_missed = False
    with tempfile.TemporaryDirectory(dir=args.dir) as work, running("Highwater") as broker:
        broker.address = f"127.0.0.1:{port}"
        flags = [f"--listen={broker.address}", f"--admin=127.0.0.1:{admin_port}", f"--data-dir={work}/data"]
        broker.launch([args.highwater, "serve", *flags], Path(work) / "log")
        broker.wait_for([port])
        print("| what | figure |\n| --- | --- |")
        for description, measurement, is_met in measure(Node(args.highwater, broker, admin_port), args):
            print(f"| {description} | {measurement}{'' if is_met else ' (misses its mark)'} |", flush=True)
            has_missed |= not is_met
    raise SystemExit(int(has_missed))


if __name__ == "__main__":
    main()
