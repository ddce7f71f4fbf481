"""Replaces `testcontainers.kafka`: the same calls start a Highwater cluster, without Docker."""

import importlib
import re
from collections.abc import Mapping
from typing import Any, NoReturn, Self

from highwater import Cluster, HighwaterError

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True

__all__ = ["KafkaContainer", "RedpandaContainer", "wait_for_logs"]

# These variables connect the broker to its container, to other nodes or to Java. A test cluster needs none of them.
_IGNORED_VARIABLES = re.compile(
    r"KAFKA_(CFG_)?(LISTENER.*|ADVERTISED_.*|INTER_BROKER_.*|CONTROLLER_.*|ZOOKEEPER_.*|CONFLUENT_.*|PROCESS_ROLES"
    r"|(BROKER|NODE|CLUSTER|KRAFT_CLUSTER)_ID|ENABLE_KRAFT|LOG_DIRS?|JMX_.*|(TOOLS_)?LOG4J_.*|(.*_)?OPTS)"
)
_SECURITY_VARIABLES = re.compile(r"KAFKA_(.*_)?(SASL|SSL)_.*")
_USE_OWN_SECURITY = "use with_tls() or with_credentials(user, password), and give clients cluster.client_settings"

_NO_NETWORK = "the cluster listens on 127.0.0.1, where containers cannot reach it"
_NO_FILES = "there is no container, and the cluster reads no files; use with_env for its settings"
_USE_OWN_WAIT = "import wait_for_logs from highwater.kafka"
_UNSUPPORTED_REASONS = {
    "with_network": _NO_NETWORK,
    "with_volume_mapping": _NO_FILES,
    "with_env_file": _NO_FILES,
    "with_copy_into_container": _NO_FILES,
    "copy_into_container": _NO_FILES,
    "copy_from_container": _NO_FILES,
    "create_file": _NO_FILES,
    "with_command": "there is no container; use with_env for the cluster's settings",
    "with_cluster_id": "a test cluster generates its own id, which an admin client can read",
    "exec": "there is no container; use cluster.create_topic or an admin client",
    "get_logs": "a test cluster writes no log; see cluster.timeline(), and " + _USE_OWN_WAIT,
    "get_wrapped_container": "there is no container; use cluster.kill, restart, isolate or heal, and " + _USE_OWN_WAIT,
    "get_docker_client": "there is no container; cluster.kill, restart, isolate and heal break the broker",
}


class KafkaContainer:
    """A test cluster with the methods of Testcontainers' class. The image is not used."""

    def __init__(
        self,
        image: str = "confluentinc/cp-kafka:7.6.0",
        port: int = 9093,
        wait_strategy_check_string: str = "",
        listener_name: str = "PLAINTEXT",
        security_protocol: str = "PLAINTEXT",
        **kwargs: object,
    ) -> None:
        if security_protocol != "PLAINTEXT":
            raise HighwaterError(f"security_protocol={security_protocol} cannot work: {_USE_OWN_SECURITY}")
        if kwargs.get("network") is not None:
            raise HighwaterError(f"a network cannot work: {_NO_NETWORK}")
        self.image, self.port = image, port
        env = kwargs.get("env")
        self.env: dict[str, object] = dict(env) if isinstance(env, Mapping) else {}
        self._host_port: int | None = None
        self._has_tls = False
        self._credentials: tuple[str, str] | None = None
        self._cluster: Cluster | None = None

    @property
    def cluster(self) -> Cluster:
        """The underlying cluster, which injects faults and records the timeline."""
        if self._cluster is None:
            raise HighwaterError(f"the {type(self).__name__} does not run: call start() first")
        return self._cluster

    @property
    def status(self) -> str:
        return "not_started" if self._cluster is None else "running"

    def start(self, timeout: float = 30) -> Self:
        if self._cluster is None:
            self._cluster = Cluster(
                settings=_settings(self.env), port=self._host_port, tls=self._has_tls, credentials=self._credentials
            )
        return self

    def stop(self, force: bool = True, delete_volume: bool = True) -> None:
        if (cluster := self._cluster) is not None:
            self._cluster = None
            cluster.close()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *raised: object) -> None:
        if self._cluster is not None:
            self._cluster._report_exception(raised)
        self.stop()

    def get_bootstrap_server(self) -> str:
        """Returns the first node's address. Callers expect a single address, even if the cluster has more nodes."""
        return self.cluster.bootstrap.split(",")[0]

    def get_fault_free_bootstrap_server(self) -> str:
        """Not in Testcontainers. Returns the address for the test's own clients, which faults do not hit."""
        return self.cluster.fault_free_bootstrap.split(",")[0]

    def get_container_host_ip(self) -> str:
        return self.get_bootstrap_server().rpartition(":")[0]

    def get_exposed_port(self, port: int | str) -> int:
        self._check_port(port)
        return int(self.get_bootstrap_server().rpartition(":")[2])

    def with_env(self, key: str, value: object) -> Self:
        """`KAFKA_NUM_PARTITIONS` sets `num.partitions`. Variables about listeners, ZooKeeper and Java are not used."""
        self.env[key] = value
        return self

    def with_envs(self, **variables: object) -> Self:
        self.env.update(variables)
        return self

    def with_bind_ports(self, container: int | str, host: int | str | None = None) -> Self:
        self._check_port(container)
        self._host_port = None if host is None else int(host)
        return self

    def with_tls(self) -> Self:
        """Not in Testcontainers. Clients need `cluster.client_settings`."""
        self._has_tls = True
        return self

    def with_credentials(self, user: str, password: str) -> Self:
        """Not in Testcontainers. Clients need `cluster.client_settings`."""
        self._credentials = (user, password)
        return self

    def _ignore(self, *_: object, **__: object) -> Self:
        """Accepts an option that applies only to Docker, or that is always on in a test cluster."""
        return self

    with_kraft = with_name = with_exposed_ports = with_network_aliases = with_kwargs = _ignore
    with_tmpfs_mount = maybe_emulate_amd64 = waiting_for = _ignore

    def __getattr__(self, name: str) -> NoReturn:
        if name in _UNSUPPORTED_REASONS:
            raise _UnsupportedError(f"{name} cannot work: {_UNSUPPORTED_REASONS[name]}")
        raise AttributeError(f"Highwater's {type(self).__name__} has no attribute {name!r}")

    def _check_port(self, port: int | str) -> None:
        if str(port).removesuffix("/tcp") not in (str(self.port), "9092"):
            raise HighwaterError(f"nothing listens for port {port}: a test cluster has only Kafka's, {self.port}")


class RedpandaContainer(KafkaContainer):
    """Replaces Testcontainers' Redpanda class, which also exposes a schema registry and a REST proxy."""

    redpanda_port = 9092
    schema_registry_port = 8081
    rest_proxy_port = 8082

    def __init__(self, image: str = "redpandadata/redpanda", **kwargs: Any) -> None:
        super().__init__(image, self.redpanda_port, **kwargs)

    def get_schema_registry_address(self) -> str:
        return self.cluster.schema_registry

    def get_exposed_port(self, port: int | str) -> int:
        if str(port).removesuffix("/tcp") == str(self.schema_registry_port):
            return int(self.get_schema_registry_address().rpartition(":")[2])
        if str(port).removesuffix("/tcp") == str(self.rest_proxy_port):
            return int(self.cluster.rest_proxy.rpartition(":")[2])
        return super().get_exposed_port(port)


def wait_for_logs(container: object, *args: object, **kwargs: object) -> float:
    """Returns at once for a started cluster, which is ready. Other containers go to Testcontainers' function."""
    if not isinstance(container, KafkaContainer):
        original = importlib.import_module("testcontainers.core.waiting_utils").wait_for_logs
        return float(original(container, *args, **kwargs))
    if container.status != "running":
        raise HighwaterError("there is nothing to wait for: call start() first")
    return 0.0


class _UnsupportedError(HighwaterError, AttributeError):
    """Also an AttributeError, so that `hasattr` works."""


def _settings(env: Mapping[str, object]) -> dict[str, object]:
    """Converts environment variables to broker settings, as the Apache and Confluent images do."""
    settings = {}
    for variable, value in env.items():
        has_secure_listener = variable.endswith("_PROTOCOL_MAP") and re.search(":(SASL|SSL)", str(value))
        if has_secure_listener or _SECURITY_VARIABLES.fullmatch(variable):
            raise HighwaterError(f"{variable} cannot work: {_USE_OWN_SECURITY}")
        if variable.startswith("KAFKA_") and not _IGNORED_VARIABLES.fullmatch(variable):
            name = variable.removeprefix("KAFKA_").removeprefix("CFG_").lower()
            settings[name.replace("_", ".").replace("...", "-").replace("..", "_")] = value
    return settings
