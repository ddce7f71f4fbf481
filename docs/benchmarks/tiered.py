"""For tiering.py and cold.py: a cluster with an S3 store, and the store itself."""

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

import wire
from brokers import COMMON_SETTINGS, Broker, Paths, free_ports
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient
from loads import output_of

NODES = 3
WAIT_SECONDS_MAX = 180
SETTINGS = COMMON_SETTINGS | {
    "min.insync.replicas": "2",
    "highwater.tiering.interval.ms": "2000",
    "highwater.tiering.metadata.interval.ms": "1000",
    "remote.log.manager.task.interval.ms": "1000",
    "remote.log.manager.task.retry.backoff.max.ms": "2000",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "1000",
    "sasl.enabled.mechanisms": "SCRAM-SHA-256",
}


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    """Errors of a cluster that is changing its leaders count as "not yet"."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    last_error = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, wire.BrokerError, KafkaException) as error:
            last_error = f" ({error})"
        time.sleep(0.1)
    raise SystemExit(
        f"waited {WAIT_SECONDS_MAX} s in vain until {description}{last_error}; --keep leaves the nodes' logs"
    )


@dataclass(frozen=True)
class Store:
    """A prefix in the bucket that the AWS_ variables specify."""

    bucket: str
    prefix: str

    @property
    def url(self) -> str:
        return f"s3://{self.bucket}/{self.prefix}"

    def curl(self, paths: list[str], *flags: str) -> str:
        """Sends the requests sequentially on one connection."""
        login = f"{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}"
        config = f'user = "{login}"\n'
        for path in paths:
            config += f'url = "{os.environ["AWS_ENDPOINT_URL"]}/{self.bucket}{path}"\n'
            config += f'output = "{os.devnull}"\n' if flags else ""
        command = ["curl", "--silent", "--show-error", "--fail", "--fail-early", "--noproxy", "*", "--config", "-"]
        command += ["--aws-sigv4", f"aws:amz:{os.environ.get('AWS_REGION', 'us-east-1')}:s3"]
        command += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *flags]
        return subprocess.run(command, input=config, stdout=subprocess.PIPE, text=True, check=True).stdout

    def objects(self) -> list[str]:
        found: list[str] = []
        while True:
            after = f"&start-after={quote(found[-1], safe='')}" if found else ""
            page = self.curl([f"?list-type=2&prefix={self.prefix}%2F{after}"])
            found += re.findall("<Key>([^<]*)</Key>", page)
            if "<IsTruncated>true" not in page:
                return found

    def download(self, keys: list[str]) -> int:
        """Returns the bytes."""
        sizes = self.curl([f"/{key}" for key in keys], "--write-out", "%{size_download}\n")
        return sum(map(int, sizes.split()))

    def clear(self) -> None:
        if keys := self.objects():
            self.curl([f"/{key}" for key in keys], "--request", "DELETE")


class Cluster(Broker):
    """Nodes that keep their ports and directories when they start again. Each also has a listener with logins."""

    def __init__(self, paths: Paths, store: Store, nodes: int = NODES, settings: dict[str, str] | None = None) -> None:
        super().__init__("Highwater")
        self.paths = paths
        self.store = store
        self.nodes = nodes
        self.settings = SETTINGS | (settings or {})
        ports = free_ports(3 * nodes)
        self.ports, self.login_ports, self.peer_ports = ports[:nodes], ports[nodes : 2 * nodes], ports[2 * nodes :]
        self.address = ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def home(self, node: int) -> Path:
        return self.paths.work / f"node-{node}"

    def start_node(self, node: int) -> subprocess.Popen[bytes]:
        voters = ",".join(f"{at + 1}@127.0.0.1:{port}" for at, port in enumerate(self.peer_ports))
        listeners = (
            f"PLAINTEXT://127.0.0.1:{self.ports[node - 1]},SASL_PLAINTEXT://127.0.0.1:{self.login_ports[node - 1]}"
        )
        settings = self.settings | {"listeners": listeners, "highwater.tiering.url": self.store.url}
        command = [self.paths.highwater, "serve", "--admin=none", f"--data-dir={self.home(node)}", f"--node-id={node}"]
        command += [f"--peer-listen=127.0.0.1:{self.peer_ports[node - 1]}", f"--initial-controllers={voters}"]
        command += [f"--set={name}={value}" for name, value in settings.items()]
        with open(f"{self.home(node)}.log", "ab") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def start(self) -> None:
        self.processes = [self.start_node(node) for node in range(1, self.nodes + 1)]
        self.wait_for(self.ports)
        wait_until("all nodes have joined", lambda: len(self.admin().list_topics(timeout=5).brokers) == self.nodes)

    def crash(self, node: int, downtime_seconds: float) -> None:
        self.processes[node - 1].kill()
        self.processes[node - 1].wait()
        time.sleep(downtime_seconds)
        self.processes[node - 1] = self.start_node(node)

    def lose_all_disks(self) -> None:
        self.kill()
        for node in range(1, self.nodes + 1):
            shutil.rmtree(self.home(node))

    def run(self, *argv: str) -> str:
        return output_of([self.paths.highwater, *argv, f"--bootstrap={self.address}"])

    def create(self, topic: str, partitions: int, settings: dict[str, int | str]) -> None:
        flags = [f"--config={name}={value}" for name, value in settings.items()]
        self.run("topic", "create", topic, f"--partitions={partitions}", f"--replication-factor={self.nodes}", *flags)

    def admin(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.address, "log_level": 0})

    def leaders(self, topic: str) -> list[int]:
        partitions = self.admin().list_topics(topic, 10).topics[topic].partitions
        leaders = [int(partitions[index].leader) for index in range(len(partitions))]
        if not leaders or min(leaders) < 0:
            raise wire.BrokerError(f"a partition of {topic} has no leader")
        return leaders

    def leader_addresses(self, topic: str) -> list[str]:
        return [f"127.0.0.1:{self.ports[leader - 1]}" for leader in self.leaders(topic)]

    def offsets(self, topic: str, which: int) -> list[int]:
        found = []
        for partition, address in enumerate(self.leader_addresses(topic)):
            with wire.connect(address) as connection:
                found.append(connection.offset(topic, partition, which))
        return found

    def wait_for_upload(self, topic: str) -> None:
        def is_uploaded() -> bool:
            return [last + 1 for last in self.offsets(topic, wire.LATEST_TIERED)] == self.offsets(topic, wire.LATEST)

        wait_until(f"{topic} is uploaded", is_uploaded)

    def largest_replica(self, topic: str) -> int:
        """The bytes that the largest replica of the topic takes on its disk."""
        return max(map(disk_bytes, self.paths.work.glob(f"node-*/{topic}-[0-9]")), default=0)

    def peak_memory(self) -> int:
        """Returns the highest peak resident size of any running node, in bytes."""
        return (
            max(Broker("", processes=[process]).sum_proc_field("status", "VmHWM") for process in self.processes) * 1024
        )


def disk_bytes(directory: Path) -> int:
    total = 0
    for file in directory.glob("*"):
        try:
            total += file.stat().st_blocks * 512
        except FileNotFoundError:
            continue
    return total
