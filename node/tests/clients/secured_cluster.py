"""Runs three `highwater serve` processes with the TLS, SASL and ACL settings that `highwater secure init` writes."""

import json
import os
import secrets
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

NODE_IDS = (1, 2, 3)
TIMEOUT_SECONDS = 120
SETTINGS = (
    "min.insync.replicas=2",
    "auto.create.topics.enable=false",
    # The leader that a test has looked up must still lead when the client kills it.
    "auto.leader.rebalance.enable=false",
    # The remaining settings only save time.
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "group.initial.rebalance.delay.ms=0",
    "group.consumer.min.heartbeat.interval.ms=500",
    "group.consumer.heartbeat.interval.ms=500",
)
# A developer's variables must neither change the nodes' settings nor redirect commands to another cluster.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("HIGHWATER", "KAFKA_"))}


class SecuredCluster:
    """Call `start` first and `close` last. Settings, data and logs remain in `directory`."""

    def __init__(self, program: str, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.password = secrets.token_hex()
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.reservations: list[socket.socket] = []
        self.addresses = {node: self.reserve_address() for node in NODE_IDS}
        self.peer_addresses = {node: self.reserve_address() for node in NODE_IDS}
        self.bootstrap = ",".join(self.addresses.values())

    def reserve_address(self) -> str:
        """Binds a port without listening. Linux lets a node listen there, but never assigns it as a free port."""
        reservation = socket.socket()
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        self.reservations.append(reservation)
        return f"127.0.0.1:{reservation.getsockname()[1]}"

    def start(self) -> None:
        self.run(f"secure init . --node {self.bootstrap}")
        self.start_nodes(*NODE_IDS)
        for user in ("app", "reader"):
            self.run_as_admin(f"user add {user} --password-stdin", stdin=self.password)
        self.run_as_admin("acl allow --user app --operation all --topic * --group * --transactional-id *")
        self.run_as_admin("acl allow --user reader --operation read --topic * --group *")

    def start_nodes(self, *nodes: int) -> None:
        voters = ",".join(f"{node}@{address}" for node, address in self.peer_addresses.items())
        outputs = {node: self.directory / f"node-{node}.out" for node in nodes}
        for node in nodes:
            command = [self.program, "serve", f"node-{node}.properties", f"--data-dir=data-{node}", "--admin=none"]
            command += [f"--peer-listen={self.peer_addresses[node]}", f"--set=controller.quorum.voters={voters}"]
            command += [f"--set={setting}" for setting in SETTINGS]
            with outputs[node].open("w") as output, outputs[node].with_suffix(".log").open("a") as log:
                self.nodes[node] = subprocess.Popen(
                    command, cwd=self.directory, env=ENVIRONMENT, stdout=output, stderr=log
                )
        self.wait_until("the nodes are ready", lambda: all("ready " in path.read_text() for path in outputs.values()))

    def close(self) -> None:
        for process in self.nodes.values():
            process.kill()
            process.wait()
        for reservation in self.reservations:
            reservation.close()

    def create_topic(self, topic: str) -> None:
        self.run_as_admin(f"topic create {topic} --partitions 2 --replication-factor 3")
        self.wait_until_in_sync(topic)

    def wait_until_in_sync(self, topic: str) -> None:
        def is_in_sync(bootstrap: str) -> bool:
            return all(len(partition["isr"]) == len(NODE_IDS) for partition in self.partitions(topic, bootstrap))

        self.wait_until(f"all replicas of {topic} are in sync", lambda: all(map(is_in_sync, self.addresses.values())))

    def partitions(self, topic: str, bootstrap: str) -> list[dict[str, Any]]:
        description = json.loads(self.run_as_admin(f"topic describe {topic} --json --bootstrap {bootstrap}"))
        return list(description["topics"][0]["partitions"])

    def leader(self, topic: str) -> int:
        """Returns the leader of partition 0."""
        return int(self.partitions(topic, self.bootstrap)[0]["leader"])

    def assert_running(self) -> None:
        for node, process in self.nodes.items():
            assert process.poll() is None, f"node {node} exited with {process.returncode}: see {self.directory}/*.log"

    def wait_until(self, description: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        last_error = None
        while time.monotonic() < deadline:
            self.assert_running()
            try:
                if condition():
                    return
            except subprocess.CalledProcessError as error:
                last_error = error
            time.sleep(0.1)
        raise TimeoutError(f"timed out waiting until {description}: see {self.directory}/*.log") from last_error

    def run_as_admin(self, arguments: str, stdin: str = "") -> str:
        return self.run(f"{arguments} --command-config admin.properties", stdin)

    def run(self, arguments: str, stdin: str = "") -> str:
        """Runs `highwater` with space-separated arguments, and returns its standard output."""
        command = [self.program, *arguments.split()]
        return subprocess.check_output(
            command, cwd=self.directory, env=ENVIRONMENT, input=stdin, text=True, timeout=TIMEOUT_SECONDS
        )
