"""Starts and stops the brokers that are compared: Highwater, Apache Kafka and the floor. All listen on 127.0.0.1."""

import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

START_SECONDS_MAX = 180
# Both brokers free a deleted topic at once, so that no round pays for the one before it.
COMMON_SETTINGS = {"log.segment.delete.delay.ms": "0", "group.initial.rebalance.delay.ms": "0"}
REPLICATED_SETTINGS = {"default.replication.factor": "3", "min.insync.replicas": "2"}
# The JVM options of kafka-server-start.sh.
KAFKA_JVM = [
    "-Xms1G",
    "-Xmx1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
]


@dataclass(frozen=True)
class Paths:
    """The paths of the programs and of the working directory."""

    highwater: str
    kafka: Path
    work: Path

    @property
    def key(self) -> Path:
        return self.work / "secure" / "node-1.pem"

    @property
    def tls_client(self) -> Path:
        return self.work / "ssl.properties"

    def make_keys(self) -> None:
        secure = self.work / "secure"
        subprocess.run([self.highwater, "secure", "init", secure], check=True, capture_output=True)
        self.tls_client.write_text(f"security.protocol=SSL\nssl.truststore.location={secure / 'ca.pem'}\n")

    def java(self, main_class: str, *options: str) -> list[str]:
        return ["java", *options, "-cp", f"{self.kafka}/libs/*", main_class]


@dataclass
class Broker:
    """One node, or a cluster."""

    name: str
    address: str = ""
    tls_address: str = ""
    start_seconds: float = 0
    # In the order of the nodes' ids, from 1.
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def pids(self) -> str:
        return ",".join(str(process.pid) for process in self.processes)

    def cpu_seconds(self) -> float:
        ticks = 0
        for process in self.processes:
            fields = Path(f"/proc/{process.pid}/stat").read_text().rsplit(")", 1)[1].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")

    def sum_proc_field(self, file: str, name: str) -> int:
        """Sums a field of /proc/PID/FILE over the processes, such as VmRSS in `status`."""
        lines = (line for p in self.processes for line in Path(f"/proc/{p.pid}/{file}").read_text().splitlines())
        return sum(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))

    def launch(self, command: list[str], log: Path) -> None:
        with log.open("wb") as output:
            self.processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output))

    def wait_for(self, ports: list[int]) -> None:
        deadline = time.monotonic() + START_SECONDS_MAX
        for port in ports:
            while not is_ready(port):
                if any(process.poll() is not None for process in self.processes) or time.monotonic() > deadline:
                    raise SystemExit(f"{self.name} does not start; --keep leaves its log in the work directory")
                time.sleep(0.002)

    def kill(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        self.processes.clear()


def is_ready(port: int) -> bool:
    """Whether a broker responds to Metadata. Highwater and Kafka accept connections before they are ready."""
    request = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\0\xff\xff\0\0\0\0"
    try:
        with socket.create_connection(("127.0.0.1", port), 1) as connection:
            connection.sendall(request)
            return bool(connection.recv(4))
    except OSError:
        return False


def free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [held.getsockname()[1] for held in sockets]
    for held in sockets:
        held.close()
    return ports


@contextmanager
def running(name: str) -> Iterator[Broker]:
    broker = Broker(name)
    try:
        yield broker
    finally:
        broker.kill()


def listeners(paths: Paths, port: int, tls_port: int) -> dict[str, str]:
    return {
        "listeners": f"PLAINTEXT://127.0.0.1:{port},SSL://127.0.0.1:{tls_port}",
        "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port},SSL://localhost:{tls_port}",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": str(paths.key),
    }


def start_highwater(broker: Broker, paths: Paths, program: str, nodes: int) -> None:
    """The broker's name determines its data directories, so a restart finds the earlier data."""
    ports = free_ports(3 * nodes)
    plain, tls, peers = ports[:nodes], ports[nodes : 2 * nodes], ports[2 * nodes :]
    voters = ",".join(f"{node + 1}@127.0.0.1:{peers[node]}" for node in range(nodes))
    started_at = time.monotonic()
    for node in range(nodes):
        home = paths.work / f"{broker.name}-{node + 1}-of-{nodes}"
        command = [program, "serve", "--admin", "none", "--data-dir", str(home)]
        settings = COMMON_SETTINGS | listeners(paths, plain[node], tls[node])
        if nodes > 1:
            command += ["--node-id", str(node + 1), "--peer-listen", f"127.0.0.1:{peers[node]}"]
            command += ["--initial-controllers", voters]
            settings |= REPLICATED_SETTINGS
        broker.launch(command + [f"--set={name}={value}" for name, value in settings.items()], Path(f"{home}.log"))
    broker.wait_for(plain)
    broker.start_seconds = time.monotonic() - started_at
    broker.address, broker.tls_address = f"127.0.0.1:{plain[0]}", f"localhost:{tls[0]}"


def start_kafka(broker: Broker, paths: Paths, nodes: int, other_settings: dict[str, str] | None = None) -> None:
    """Starts nodes that are both broker and controller, with Kafka's defaults unless overridden."""
    ports = free_ports(3 * nodes)
    plain, tls, peers = ports[:nodes], ports[nodes : 2 * nodes], ports[2 * nodes :]
    files = []
    for node in range(nodes):
        home = paths.work / f"{broker.name}-{node + 1}-of-{nodes}"
        settings = COMMON_SETTINGS | listeners(paths, plain[node], tls[node])
        settings["listeners"] += f",CONTROLLER://127.0.0.1:{peers[node]}"
        settings |= {
            "process.roles": "broker,controller",
            "node.id": str(node + 1),
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
            "controller.quorum.voters": ",".join(f"{at + 1}@127.0.0.1:{port}" for at, port in enumerate(peers)),
            "log.dirs": str(home),
            "offsets.topic.replication.factor": str(nodes),
            "transaction.state.log.replication.factor": str(nodes),
            "transaction.state.log.min.isr": "1",
        }
        if nodes > 1:
            settings |= REPLICATED_SETTINGS
        settings |= other_settings or {}
        files.append(Path(f"{home}.properties"))
        files[-1].write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        formatting = ["format", "--cluster-id", "YmVuY2htYXJrLWNsdXN0ZQ", "--config", str(files[-1])]
        subprocess.run(paths.java("kafka.tools.StorageTool") + formatting, check=True, capture_output=True)
    started_at = time.monotonic()
    for file in files:
        broker.launch([*paths.java("kafka.Kafka", *KAFKA_JVM), str(file)], file.with_suffix(".log"))
    broker.wait_for(plain)
    broker.start_seconds = time.monotonic() - started_at
    broker.address, broker.tls_address = f"127.0.0.1:{plain[0]}", f"localhost:{tls[0]}"


def start_floor(broker: Broker, paths: Paths) -> None:
    """Two processes, one of them with TLS. The idle one takes no CPU time."""
    port, tls_port = free_ports(2)
    command = [paths.highwater, "bench", "--floor-dir", str(paths.work), "--serve-floor"]
    broker.launch([*command, str(tls_port), "--floor-key", str(paths.key)], paths.work / "floor-tls.log")
    broker.launch([*command, str(port)], paths.work / "floor.log")
    broker.wait_for([port])
    broker.address, broker.tls_address = f"127.0.0.1:{port}", f"127.0.0.1:{tls_port}"
