#!/usr/bin/env python3
"""Measures event streams with a key each: the node's memory, and the time from a POST to its event.

    docs/benchmarks/http_streams.py --highwater target/release/highwater

Each position is a request of its own, and its time counts from when it was due. Memory is what the node's resident
size grows by, from before the first stream to its peak; it leaves out the kernel's sockets.
The script prints a table, and exits with 1 if a target is missed. It needs a hard limit of 20,000 open files.
"""

import argparse
import gc
import random
import re
import resource
import selectors
import statistics
import time
from collections import deque

from http_wire import TIMEOUT_SECONDS, TOPIC, Connection, Node, fresh_node, position, post_request

WRITERS = 100
GROWTH_KB_PER_STREAM_MAX = 20
P99_MS_MAX = 20
NUMBER = re.compile(rb'"number":(\d+)')


class Stream(Connection):
    def __init__(self, port: int, rider: int) -> None:
        super().__init__(port)
        # The numbers of the positions that this stream must deliver next.
        self.expected: deque[int] = deque()
        self.socket.sendall(
            f"GET /topics/{TOPIC}/events?key=rider-{rider} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode()
        )
        while b"\n\n" not in self.received:
            self.receive()
            if not self.received.startswith(b"HTTP/1.1 200"):
                raise SystemExit(f"stream {rider + 1} is refused: {self.received.decode()}")

    def take_numbers(self) -> list[int]:
        self.receive()
        events, _, self.received = self.received.rpartition(b"\n\n")
        numbers = [int(number) for number in NUMBER.findall(events)]
        for number in numbers:
            if not self.expected or self.expected.popleft() != number:
                raise SystemExit(f"position {number} is repeated, out of order, or on another rider's stream")
        return numbers


def post_positions(port: int, streams: list[Stream], rate: int, seconds: int) -> list[float]:
    """Posts for each rider in turn. Returns the milliseconds that each position took."""
    order = random.sample(range(len(streams)), len(streams))
    riders = [order[number % len(order)] for number in range(rate * seconds)]
    requests = [post_request([position(rider, number)]) for number, rider in enumerate(riders)]
    idle = deque(Connection(port) for _ in range(WRITERS))
    delays: list[float] = []
    sent = 0
    with selectors.DefaultSelector() as waiting:
        for connection in [*idle, *streams]:
            waiting.register(connection.socket, selectors.EVENT_READ, connection)
        started_at = time.monotonic()
        while len(delays) < len(requests):
            elapsed = time.monotonic() - started_at
            if elapsed > seconds + TIMEOUT_SECONDS:
                raise SystemExit(f"{sent} positions are sent, but only {len(delays)} have come")
            while idle and sent < min(len(requests), elapsed * rate):
                streams[riders[sent]].expected.append(sent)
                idle.popleft().socket.sendall(requests[sent])
                sent += 1
            for key, _ in waiting.select(1 / rate):
                if isinstance(key.data, Stream):
                    delays += [
                        1000 * (time.monotonic() - started_at - number / rate) for number in key.data.take_numbers()
                    ]
                elif key.data.poll_response():
                    idle.append(key.data)
    return delays


def measure(node: Node, count: int, args: argparse.Namespace) -> bool:
    """Prints a row, and returns whether it meets its targets."""
    before_kb = node.broker.sum_proc_field("status", "VmRSS")
    streams = [Stream(node.http_port, rider) for rider in range(count)]
    cpu_before = node.broker.cpu_seconds()
    delays = post_positions(node.http_port, streams, args.rate, args.seconds)
    cores = (node.broker.cpu_seconds() - cpu_before) / args.seconds
    growth_kb = node.broker.sum_proc_field("status", "VmHWM") - before_kb
    for stream in streams:
        stream.socket.close()
    p99 = statistics.quantiles(delays, n=100)[98]
    is_met = growth_kb <= GROWTH_KB_PER_STREAM_MAX * count and p99 <= P99_MS_MAX
    times = " | ".join(f"{delay:.1f} ms" for delay in [statistics.median(delays), p99, max(delays)])
    mark = "" if is_met else " (misses its mark)"
    print(f"| {count:,}{mark} | {growth_kb / 1000:.0f} MB | {times} | {cores:.2f} |", flush=True)
    return is_met


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="target/release/highwater", help="the program")
    parser.add_argument("--streams", type=int, nargs="+", default=[1000, 10_000], help="each count gets a fresh node")
    parser.add_argument("--rate", type=int, default=2000, help="positions a second")
    parser.add_argument("--seconds", type=int, default=35, help="long enough for two heartbeats of each stream")
    parser.add_argument("--dir", default=".", help="where the node writes; nothing stays there")
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    random.seed(1)
    # A pause of this script would count as the node's.
    gc.disable()
    print("| streams | more memory | median | p99 | longest | cores of the node |\n" + "| --- " * 6 + "|")
    has_missed = False
    for count in args.streams:
        with fresh_node(args.highwater, args.dir) as node:
            has_missed |= not measure(node, count, args)
    raise SystemExit(int(has_missed))


if __name__ == "__main__":
    main()
