#!/usr/bin/env python3
"""Measures the seconds and the store requests of restores on one node, against an S3 server on this machine.

The server and its bucket come from the same variables as for tiering.py. The node and the command reach the server
through a relay that counts their requests.
"""

import argparse
import contextlib
import os
import socket
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import urlsplit

import loads
import wire
from brokers import Paths
from tiered import Cluster, Store

PARTITIONS = 6
IDLE_PARTITIONS = 200


class CountingRelay:
    """Forwards connections to the S3 server, and counts the request lines."""

    def __init__(self, endpoint: str) -> None:
        self.server = urlsplit(endpoint)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.counts: list[int] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            server = socket.create_connection((self.server.hostname, self.server.port or 80))
            for ends in [(client, server), (server, client)]:
                threading.Thread(target=self.forward, args=ends, daemon=True).start()

    def forward(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                # Clients do not pipeline requests, so a request line is at the start of a read.
                self.counts.append(data.count(b" HTTP/1.1\r\n", 0, 1024))
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


def measure(cluster: Cluster, relay: CountingRelay, megabytes: int) -> None:
    def timed(name: str, *argv: str) -> None:
        relay.counts.clear()
        started_at = time.monotonic()
        cluster.run(*argv)
        print(f"| {name} | {time.monotonic() - started_at:.1f} s | {sum(relay.counts)} requests |", flush=True)
        if cluster.offsets("orders", wire.LATEST) != ends:
            raise RuntimeError(f"records are missing after: {name}")

    cluster.run("topic", "create", "idle", f"--partitions={IDLE_PARTITIONS}")
    keys = cluster.paths.work / "keys"
    keys.write_text("".join(f"{key}:idle\n" for key in range(20 * IDLE_PARTITIONS)))
    cluster.run("produce", "idle", "--key-separator=:", f"--file={keys}")
    cluster.run("topic", "create", "orders", f"--partitions={PARTITIONS}")
    loads.produce(cluster, "orders", PARTITIONS, megabytes * 1_000_000 // loads.RECORD_BYTES)
    ends = cluster.offsets("orders", wire.LATEST)
    cluster.run("backup", "now")
    timed("`backup now` of the topic", "backup", "now", "orders")
    for name, flags in [("the cluster, with `--download`", ["--download"]), ("the cluster", [])]:
        cluster.lose_all_disks()
        cluster.start()
        timed(name, "restore", cluster.store.url, "--force", *flags)
        cluster.run("backup", "now")
    timed("a copy of the topic", "restore", cluster.store.url, "--topic=orders", "--as=copy")
    cluster.run("topic", "delete", "orders")
    timed("the deleted topic", "restore", cluster.store.url, "--topic=orders")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--highwater", type=Path, default=Path("target/release/highwater"))
    parser.add_argument("--megabytes", type=int, default=2000)
    args = parser.parse_args()
    relay = CountingRelay(os.environ["AWS_ENDPOINT_URL"])
    os.environ["AWS_ENDPOINT_URL"] = relay.url
    store = Store(os.environ["S3_BUCKET"], f"benchmark-{time.time_ns()}")
    with tempfile.TemporaryDirectory("-restores") as directory:
        paths = Paths(str(args.highwater.resolve()), Path(), Path(directory))
        cluster = Cluster(paths, store, nodes=1, settings={"highwater.tiering.backup": "true"})
        try:
            cluster.start()
            measure(cluster, relay, args.megabytes)
        finally:
            cluster.kill()
            store.clear()


if __name__ == "__main__":
    main()
