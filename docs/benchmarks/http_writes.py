#!/usr/bin/env python3
"""Compares writes over HTTP with Karapace's REST proxy: records per CPU second of broker and proxy together.

    docs/benchmarks/http_writes.py --highwater target/release/highwater --karapace VENV/bin/python

Karapace writes to the same Highwater node. It keeps its defaults (acks=1, 100 ms of linger), but logs only warnings.
The script prints a table, and exits with 1 if a target is missed.
"""

import argparse
import itertools
import selectors
import statistics
import time
from dataclasses import dataclass
from urllib.request import urlopen

from brokers import Broker, free_ports, running
from http_wire import TIMEOUT_SECONDS, Connection, Node, fresh_node, position, post_request

RECORDS_PER_REQUEST = [1, 100]
RATIO_MIN = 5


@dataclass(frozen=True)
class Side:
    port: int
    # The servers whose CPU time is measured.
    servers: list[Broker]

    def cpu_seconds(self) -> float:
        return sum(server.cpu_seconds() for server in self.servers)


def start_karapace(proxy: Broker, python: str, node: Node) -> int:
    """Returns its port. JSON records need no registry, so nothing listens at that address."""
    port, registry_port = free_ports(2)
    settings = {
        "karapace_rest": "true",
        "bootstrap_uri": node.broker.address,
        "host": "127.0.0.1",
        "port": port,
        "registry_host": "127.0.0.1",
        "registry_port": registry_port,
        "log_level": "WARNING",
    }
    variables = [f"KARAPACE_{name.upper()}={value}" for name, value in settings.items()]
    log = node.work / "karapace.log"
    proxy.launch(["env", "-i", *variables, python, "-m", "karapace.kafka_rest_apis"], log)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while proxy.processes[0].poll() is None and time.monotonic() < deadline:
        try:
            with urlopen(f"http://127.0.0.1:{port}/topics", timeout=TIMEOUT_SECONDS):
                return port
        except OSError:
            time.sleep(0.2)
    raise SystemExit(f"Karapace does not start:\n{log.read_text()}")


def post_for(seconds: float, port: int, connections: int, requests: list[bytes]) -> int:
    """Posts with one request in flight per connection. Returns the number of responses."""
    turns = itertools.cycle(requests)
    responses = 0
    with selectors.DefaultSelector() as waiting:
        for connection in [Connection(port) for _ in range(connections)]:
            waiting.register(connection.socket, selectors.EVENT_READ, connection)
            connection.socket.sendall(next(turns))
        end = time.monotonic() + seconds
        while waiting.get_map():
            if time.monotonic() > end + TIMEOUT_SECONDS:
                raise SystemExit("a request gets no answer")
            for connection in [key.data for key, _ in waiting.select(1) if key.data.poll_response()]:
                responses += 1
                if time.monotonic() < end:
                    connection.socket.sendall(next(turns))
                else:
                    waiting.unregister(connection.socket)
                    connection.socket.close()
    return responses


def measure(node: Node, side: Side, size: int, args: argparse.Namespace) -> tuple[float, float]:
    """Returns records per CPU second, and records per second."""
    requests = [post_request([position(turn * size + at, turn) for at in range(size)]) for turn in range(200)]
    stored_before = node.stored()
    cpu_before = side.cpu_seconds()
    started_at = time.monotonic()
    records = size * post_for(args.seconds, side.port, args.connections, requests)
    measurements = records / (side.cpu_seconds() - cpu_before), records / (time.monotonic() - started_at)
    if (stored := node.stored() - stored_before) != records:
        raise SystemExit(f"{records} records got 200, but {stored} are stored")
    return measurements


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="target/release/highwater", help="the program")
    parser.add_argument("--karapace", required=True, help="a Python in which Karapace is installed")
    parser.add_argument("--connections", type=int, default=64, help="how many requests are in flight")
    parser.add_argument("--rounds", type=int, default=3, help="the figures are medians; one more round warms up")
    parser.add_argument("--seconds", type=float, default=4, help="how long each round takes")
    parser.add_argument("--dir", default=".", help="where the node writes; nothing stays there")
    args = parser.parse_args()
    has_missed = False
    with fresh_node(args.highwater, args.dir) as node, running("Karapace") as proxy:
        proxy_port = start_karapace(proxy, args.karapace, node)
        sides = [Side(node.http_port, [node.broker]), Side(proxy_port, [node.broker, proxy])]
        print("| records in a request | figure | Highwater | Karapace | ratio |\n| --- | --- | --- | --- | --- |")
        for size in RECORDS_PER_REQUEST:
            rounds = [[measure(node, side, size, args) for side in sides] for _ in range(1 + args.rounds)][1:]
            for at, (measurement, mark) in enumerate(
                [("records for a CPU second", RATIO_MIN), ("records a second", 0)]
            ):
                highwater_value, karapace_value = (
                    statistics.median(one[at] for one in side) for side in zip(*rounds, strict=True)
                )
                misses = highwater_value < mark * karapace_value
                ratio = f"{highwater_value / karapace_value:.1f}x{' (misses its mark)' if misses else ''}"
                print(
                    f"| {size} | {measurement} | {highwater_value:,.0f} | {karapace_value:,.0f} | {ratio} |", flush=True
                )
                has_missed |= misses
    raise SystemExit(int(has_missed))


if __name__ == "__main__":
    main()
