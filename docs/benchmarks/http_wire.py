"""Helpers for the HTTP benchmarks: a node with an HTTP port, and a client that uses little CPU."""

import json
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from brokers import Broker, free_ports, running

TOPIC = "riders"
PARTITIONS = 6
TIMEOUT_SECONDS = 60


@dataclass(frozen=True)
class Node:
    broker: Broker
    http_port: int
    work: Path

    def stored(self) -> int:
        """The number of records in the topic."""
        count = 0
        for partition in range(PARTITIONS):
            url = f"http://127.0.0.1:{self.http_port}/topics/{TOPIC}/partitions/{partition}/offsets"
            with urlopen(url, timeout=TIMEOUT_SECONDS) as response:
                count += json.load(response)["end_offset"]
        return count


@contextmanager
def fresh_node(program: str, directory: str) -> Iterator[Node]:
    port, http_port = free_ports(2)
    with tempfile.TemporaryDirectory(dir=directory) as work, running("Highwater") as broker:
        broker.address = f"127.0.0.1:{port}"
        flags = [f"--listen={broker.address}", f"--http=127.0.0.1:{http_port}", f"--data-dir={work}/data"]
        broker.launch([program, "serve", "--admin=none", *flags], Path(work) / "log")
        broker.wait_for([port])
        create = ["topic", "create", TOPIC, f"--partitions={PARTITIONS}", f"--bootstrap={broker.address}"]
        subprocess.run([program, *create], check=True, capture_output=True)
        yield Node(broker, http_port, Path(work))


def position(rider: int, number: int) -> dict[str, Any]:
    """A record of about 100 bytes."""
    value = {"number": number, "lat": 52.520008, "lon": 13.404954, "speed": 5.5, "street": "Karl-Liebknecht-Strasse"}
    return {"key": f"rider-{rider}", "value": value}


def post_request(records: list[dict[str, Any]]) -> bytes:
    body = json.dumps({"records": records}, separators=(",", ":"))
    return (
        f"POST /topics/{TOPIC} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/vnd.kafka.json.v2+json\r\n"
        f"Accept: application/vnd.kafka.v2+json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    ).encode()


class Connection:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.received = b""

    def receive(self) -> None:
        more = self.socket.recv(65536)
        if not more:
            raise SystemExit(f"the server has closed a connection after {self.received!r}")
        self.received += more

    def poll_response(self) -> bool:
        """Reads once, and returns whether the response is complete. Any status but 200 ends the run."""
        self.receive()
        head, blank_line, body = self.received.partition(b"\r\n\r\n")
        if not blank_line or len(body) < int(head.lower().partition(b"content-length:")[2].split()[0]):
            return False
        if not head.startswith(b"HTTP/1.1 200"):
            raise SystemExit(f"a request is refused: {self.received.decode()}")
        self.received = b""
        return True
