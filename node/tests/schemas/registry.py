"""Tests the schema registry with real processes: resource use, leader failover, an upgrade, or an external suite.

    registry.py PROGRAM size [--versions 0 10000 100000]
    registry.py PROGRAM kills [--kills 10] [--clients 8]
    registry.py PROGRAM upgrade OLDER_PROGRAM
    registry.py PROGRAM run COMMAND...

It needs Linux and no package. The exit code is 1 if a check fails.
"""

import argparse
import http.client
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

TIMEOUT_SECONDS = 120
VERSIONS_PER_SUBJECT = 10


def check(condition: bool, description: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {description}")


def free_address() -> str:
    """Picks a port below the ephemeral range, so that no client takes it while its node is down."""
    while True:
        port = random.randrange(22_000, 32_000)
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        return f"127.0.0.1:{port}"


class Node:
    """A node that keeps its directory and its ports over restarts."""

    def __init__(self, number: int, directory: Path) -> None:
        self.number, self.directory = number, directory
        self.clients, self.peer, self.schemas = free_address(), free_address(), free_address()
        self.controllers = ""
        self.process: subprocess.Popen[bytes] | None = None

    def spawn(self, program: str, has_registry: bool = True) -> None:
        command = [program, "serve", f"--node-id={self.number}", f"--data-dir={self.directory / str(self.number)}"]
        command += [f"--listen={self.clients}", f"--peer-listen={self.peer}", "--admin=none"]
        command += [f"--initial-controllers={self.controllers}"]
        command += [f"--schemas={self.schemas}"] if has_registry else []
        with (self.directory / f"{self.number}.log").open("ab") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)

    def wait_until_ready(self) -> None:
        assert self.process is not None and self.process.stdout is not None
        if not self.process.stdout.readline().startswith(b"ready"):
            sys.exit(f"node {self.number} does not start:\n{(self.directory / f'{self.number}.log').read_text()}")

    def end(self, is_graceful: bool) -> None:
        if self.process is None:
            return
        if is_graceful:
            self.process.terminate()
        else:
            self.process.kill()
        self.process.communicate(timeout=TIMEOUT_SECONDS)
        self.process = None

    def restart(self, program: str, has_registry: bool = True) -> None:
        self.end(is_graceful=True)
        self.spawn(program, has_registry)
        self.wait_until_ready()

    def cpu_s(self) -> float:
        assert self.process is not None
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mb(self) -> float:
        assert self.process is not None
        pages = int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") / 1e6


@contextmanager
def cluster(program: str, size: int, has_registry: bool = True) -> Iterator[list[Node]]:
    with tempfile.TemporaryDirectory() as directory:
        nodes = [Node(number, Path(directory)) for number in range(1, size + 1)]
        try:
            for node in nodes:
                node.controllers = ",".join(f"{other.number}@{other.peer}" for other in nodes)
                node.spawn(program, has_registry)
            for node in nodes:
                node.wait_until_ready()
            yield nodes
        finally:
            for node in nodes:
                node.end(is_graceful=False)


class Client:
    """Keeps its connection, as serializers do."""

    def __init__(self, node: Node) -> None:
        self.connection = http.client.HTTPConnection(node.schemas, timeout=TIMEOUT_SECONDS)

    def send(self, method: str, target: str, body: object = None) -> tuple[int, Any]:
        """The status is 0 if the connection fails."""
        try:
            text = None if body is None else json.dumps(body).encode()
            self.connection.request(method, target, text, {"Content-Type": "application/json"})
            response = self.connection.getresponse()
            return response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            return 0, str(error)

    def call(self, method: str, target: str, body: object = None) -> Any:
        status, response = self.send(method, target, body)
        check(status == 200, f"{method} {target}: {status} {response}")
        return response


def schema(name: str) -> dict[str, str]:
    """Returns a record schema of about 500 bytes, in its stored form. All these schemas are mutually compatible."""
    fields = [{"name": f"{name}_field_{at}", "type": "long", "default": 0} for at in range(8)]
    return {"schema": json.dumps({"type": "record", "name": "Event", "fields": fields}, separators=(",", ":"))}


def command(program: str, nodes: list[Node], *argv: str, text: str = "") -> str:
    bootstrap = ",".join(node.clients for node in nodes if node.process is not None)
    ran = subprocess.run([program, *argv, "-b", bootstrap], input=text, capture_output=True, text=True, check=False)
    check(ran.returncode == 0, f"{' '.join(argv)}: {ran.stderr}")
    return ran.stdout


def leader(program: str, nodes: list[Node]) -> Node:
    """Waits until all replicas are in sync, so that the cluster can lose a node."""
    command(program, nodes, "cluster", "under-replicated", "--wait", str(TIMEOUT_SECONDS))
    described = json.loads(command(program, nodes, "topic", "describe", "__schemas", "--json"))
    return nodes[int(described["topics"][0]["partitions"][0]["leader"]) - 1]


def fill(node: Node, versions: int) -> None:
    def register_subjects(first: int) -> None:
        client = Client(node)
        for subject in range(first, versions // VERSIONS_PER_SUBJECT, 16):
            for version in range(VERSIONS_PER_SUBJECT):
                client.call("POST", f"/subjects/s{subject}-value/versions", schema(f"s{subject}v{version}"))

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(register_subjects, range(16)))


def cpu_ms_each(node: Node, requests: list[tuple[str, str, object]]) -> float:
    client, before = Client(node), node.cpu_s()
    for request in requests:
        client.call(*request)
    return (node.cpu_s() - before) * 1000 / len(requests)


def size(program: str, sizes: list[int], samples: int) -> None:
    print("| versions | ready, ms | first answer, ms | memory, MB | by id, CPU ms | by text | register |")
    print("| --- | --- | --- | --- | --- | --- | --- |")
    for versions in sizes:
        with cluster(program, 1) as [node]:
            fill(node, versions)
            node.end(is_graceful=True)
            started_at = time.monotonic()
            node.restart(program)
            ready_ms = (time.monotonic() - started_at) * 1000
            Client(node).call("GET", "/config")
            elapsed_ms = (time.monotonic() - started_at) * 1000
            row = f"| {versions:,} | {ready_ms:.0f} | {elapsed_ms:.0f} | {node.memory_mb():.0f} |"
            if versions == 0:
                print(f"{row} | | |", flush=True)
                continue
            subjects = [random.randrange(versions // VERSIONS_PER_SUBJECT) for _ in range(samples)]
            ids = [random.randint(1, versions) for _ in range(samples)]
            by_id = cpu_ms_each(node, [("GET", f"/schemas/ids/{number}", None) for number in ids])
            by_text = cpu_ms_each(node, [("POST", f"/subjects/s{at}-value", schema(f"s{at}v3")) for at in subjects])
            new = [(f"/subjects/s{at}-value/versions", schema(f"new{count}")) for count, at in enumerate(subjects)]
            register = cpu_ms_each(node, [("POST", target, body) for target, body in new])
            print(f"{row} {by_id:.2f} | {by_text:.2f} | {register:.2f} |", flush=True)


@dataclass(frozen=True)
class Acknowledged:
    subject: str
    text: str
    id: int
    version: int


def keep_registering(nodes: list[Node], stop: threading.Event, acknowledged: list[Acknowledged]) -> None:
    """Clients share subjects and often schemas, and each request goes to any node."""
    clients = [Client(node) for node in nodes]
    while not stop.is_set():
        subject, body = f"s{random.randrange(20)}", schema(f"n{len(acknowledged) + random.randrange(4)}")
        status, response = random.choice(clients).send("POST", f"/subjects/{subject}/versions", body)
        check(status in (0, 200, 500), f"a registration is refused: {response}")
        if status == 200:
            acknowledged.append(Acknowledged(subject, body["schema"], response["id"], response["version"]))
            status, response = random.choice(clients).send("GET", f"/subjects/{subject}/versions/{response['version']}")
            check(status != 404 and (status != 200 or response["schema"] == body["schema"]), f"read back: {response}")
        time.sleep(0.01)


def kills(program: str, count: int, clients: int) -> None:
    acknowledged: list[Acknowledged] = []
    pauses: list[float] = []
    stop = threading.Event()

    def wait_for_more(more: int) -> None:
        target_count, deadline = len(acknowledged) + more, time.monotonic() + TIMEOUT_SECONDS
        while len(acknowledged) < target_count and not any(writer.done() for writer in writers):
            check(time.monotonic() < deadline, "the registry takes no schemas")
            time.sleep(0.01)

    with cluster(program, 3) as nodes, ThreadPoolExecutor(clients) as pool:
        writers = [pool.submit(keep_registering, nodes, stop, acknowledged) for _ in range(clients)]
        try:
            for _ in range(count):
                wait_for_more(100)
                victim = leader(program, nodes)
                victim.end(is_graceful=False)
                killed_at = time.monotonic()
                # This many responses may have been in flight.
                wait_for_more(clients + 1)
                pauses.append(time.monotonic() - killed_at)
                victim.restart(program)
        finally:
            stop.set()
        for writer in writers:
            writer.result()
        ids = {(known.id, known.text) for known in acknowledged}
        check(len(ids) == len({number for number, _ in ids}), "an id has two schemas")
        check(len(ids) == len({text for _, text in ids}), "a schema has two ids")
        for node in nodes:
            rows = Client(node).call("GET", "/schemas")
            stored = {Acknowledged(row["subject"], row["schema"], row["id"], row["version"]) for row in rows}
            check(stored >= set(acknowledged), f"node {node.number} lacks an acknowledged version")
    print(
        f"{count} kills, {len(acknowledged):,} acknowledged, {len(ids):,} ids: none is lost, and none has two schemas"
    )
    print(f"registrations paused for {min(pauses):.1f} to {max(pauses):.1f} s")


def upgrade(program: str, older: str) -> None:
    def refusal(node: Node) -> str:
        status, response = Client(node).send("POST", "/subjects/s/versions", schema("a"))
        check(status == 422, f"node {node.number} answers {status} {response}")
        return str(response["message"])

    def use_own_topic(tool: str, text: str) -> None:
        command(tool, nodes, "produce", "__schemas", text=f"{text}\n")
        check(command(tool, nodes, "consume", "__schemas").endswith(f"{text}\n"), "the user's topic lacks its record")

    with cluster(older, 3, has_registry=False) as nodes:
        command(older, nodes, "topic", "create", "__schemas", "--partitions", "1", "--replication-factor", "3")
        use_own_topic(older, "before")
        for node in nodes:
            command(program, nodes, "cluster", "under-replicated", "--wait", str(TIMEOUT_SECONDS))
            node.restart(program)
            check("cluster features upgrade" in refusal(node), "the refusal names the command")
            use_own_topic(program, f"node {node.number} is new")
            use_own_topic(older, f"node {node.number} serves older clients")
        command(program, nodes, "cluster", "features", "upgrade")
        use_own_topic(program, "after")
        check(len(command(program, nodes, "consume", "__schemas").splitlines()) == 8, "the user's topic is whole")
        check("__schemas" in command(program, nodes, "topic", "list"), "the user's topic is not internal")
        check("a user has created a topic" in refusal(nodes[0]), "the refusal names the user's topic")
        command(program, nodes, "topic", "delete", "__schemas")
        time.sleep(1)
        ids = [Client(node).call("POST", "/subjects/s/versions", schema(f"n{node.number}"))["id"] for node in nodes]
        check(ids == [1, 2, 3], f"the ids are {ids}")
    print("the upgrade keeps a user's topic __schemas, and the registry opens once that is deleted")


def run(program: str, argv: list[str]) -> None:
    """Runs a command with SCHEMA_REGISTRY and BOOTSTRAP: against one node, and against one of three that does not lead."""
    for count in (1, 3):
        with cluster(program, count) as nodes:
            Client(nodes[0]).call("POST", "/subjects/first/versions", schema("first"))
            node = nodes[leader(program, nodes).number % count]
            variables = {"SCHEMA_REGISTRY": f"http://{node.schemas}", "BOOTSTRAP": node.clients}
            ran = subprocess.run(argv, env={**os.environ, **variables}, check=False)
            check(ran.returncode == 0, f"the command has failed against {count} nodes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program")
    tasks = parser.add_subparsers(dest="task", required=True)
    of_size = tasks.add_parser("size")
    of_size.add_argument("--versions", type=int, nargs="+", default=[0, 10_000, 100_000])
    of_size.add_argument("--samples", type=int, default=5000)
    of_kills = tasks.add_parser("kills")
    of_kills.add_argument("--kills", type=int, default=10)
    of_kills.add_argument("--clients", type=int, default=8)
    tasks.add_parser("upgrade").add_argument("older")
    tasks.add_parser("run").add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    if args.task == "size":
        size(args.program, args.versions, args.samples)
    elif args.task == "kills":
        kills(args.program, args.kills, args.clients)
    elif args.task == "upgrade":
        upgrade(args.program, args.older)
    else:
        run(args.program, args.command)


if __name__ == "__main__":
    main()
