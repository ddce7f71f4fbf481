"""Kafka-compatible clusters for tests, with failures that can be repeated."""

import contextlib
import json
import os
import sys
import traceback
from collections.abc import Iterable, Mapping, Sequence
from datetime import timedelta
from typing import Any, Self
from unittest import SkipTest

from highwater._control import TIMEOUT_SECONDS, HighwaterError, RefusedError, call, call_with_error
from highwater._marks import MARKS
from highwater._process import ClusterProcess
from highwater._records import ExpectationError, RecordPosition, StoredRecord, decode_record, encode, encode_list
from highwater._service import BOOTSTRAP_VARIABLES, Service

__all__ = [
    "Cluster",
    "ExpectationError",
    "HighwaterError",
    "HighwaterWarning",
    "RecordPosition",
    "Service",
    "StoredRecord",
]

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True

_OPEN_CLUSTERS: list[Cluster] = []
"""The clusters that this process has started and not closed."""


class HighwaterWarning(UserWarning):
    """A test has not tested what it seems to, such as a fault that never fired."""


def _is_test_failure(error: BaseException) -> bool:
    # `pytest.fail` raises `Failed`, which is no `Exception`. This module must also work without pytest.
    return type(error).__name__ == "Failed" or (isinstance(error, Exception) and not isinstance(error, SkipTest))


def _to_timedelta(time: timedelta | float) -> timedelta:
    return time if isinstance(time, timedelta) else timedelta(seconds=time)


def _format_settings(settings: Mapping[str, object] | None) -> dict[str, str]:
    return {
        name: json.dumps(value) if isinstance(value, bool) else str(value) for name, value in (settings or {}).items()
    }


def _credentials_flag(credentials: tuple[str, str]) -> str:
    if isinstance(credentials, str) or ":" in credentials[0]:
        raise HighwaterError('write credentials=("user", "password"), with no colon in the user name')
    user, password = credentials
    return f"--credentials={user}:{password}"


class Cluster:
    """A cluster with its data in memory. It ends with `close`, with its `with` block, or with this process."""

    bootstrap: str
    """The `bootstrap.servers` of the code under test. Faults hit its requests."""
    client_settings: dict[str, str]
    """For librdkafka: `bootstrap.servers`, and what TLS and authentication need."""
    variables: dict[str, str]
    """The addresses and client settings as environment variables, for a process that the test starts."""
    schema_registry: str
    """For `schema.registry.url`."""
    rest_proxy: str
    """The URL for records over HTTP."""
    web_ui: str | None
    """The URL of the web UI, with `web_ui=True`."""

    def __init__(
        self,
        nodes: int | None = None,
        settings: Mapping[str, object] | None = None,
        replay: str | os.PathLike[str] | None = None,
        *,
        port: int | None = None,
        tls: bool = False,
        credentials: tuple[str, str] | None = None,
        web_ui: bool = False,
    ) -> None:
        """Starts a cluster. `port` is the first node's port, and `credentials` are a user name and a password."""
        flags = [f"--set={name}={value}" for name, value in _format_settings(settings).items()]
        flags += [] if nodes is None else [f"--nodes={nodes}"]
        flags += [] if replay is None else [f"--replay={os.fspath(replay)}"]
        flags += [] if port is None else [f"--port={port}"]
        flags += [] if credentials is None else [_credentials_flag(credentials)]
        flags += ["--tls"] if tls else []
        flags += ["--web-ui"] if web_ui else []
        process = ClusterProcess(flags)
        self._initialize(process.description, process)
        self._should_check_replay = replay is not None
        if replay is not None and MARKS.test is not None:
            MARKS.test.has_started_replay = True
        MARKS.add(self._url)
        _OPEN_CLUSTERS.append(self)

    @classmethod
    def attach(cls) -> Cluster:
        """Returns the cluster that `highwater test` has started for this run. `close` leaves it running."""
        url = os.environ.get("HIGHWATER_TEST_URL")
        if not url:
            raise HighwaterError("there is no cluster to attach to: run `highwater test -- pytest`, or use Cluster()")
        cluster = cls.__new__(cls)
        cluster._initialize(json.loads(call(url, "describe", {})), None)
        return cluster

    def _initialize(self, description: Mapping[str, Any], process: ClusterProcess | None) -> None:
        self._process = process
        self._url: str = description["url"]
        self._services: list[Service] = []
        self._started_in = MARKS.test
        self._should_check_replay = False
        self.bootstrap = description["bootstrap"]
        # Older releases lack the remaining fields.
        self._fault_free_bootstrap: str | None = description.get("fault_free_bootstrap")
        self.web_ui = description.get("page")
        self.schema_registry = description.get("schema_registry", "")
        self.rest_proxy = description.get("rest_proxy", "")
        self.client_settings = {"bootstrap.servers": self.bootstrap, **description.get("librdkafka", {})}
        self.variables = {**dict.fromkeys(BOOTSTRAP_VARIABLES, self.bootstrap), **description.get("variables", {})}

    @property
    def fault_free_bootstrap(self) -> str:
        """The `bootstrap.servers` of the test's own clients. No fault hits their requests."""
        if self._fault_free_bootstrap is None:
            raise HighwaterError("this cluster has no fault-free address: use highwater 0.2.0 or later")
        return self._fault_free_bootstrap

    @property
    def fault_free_client_settings(self) -> dict[str, str]:
        """`client_settings` with the fault-free address."""
        return {**self.client_settings, "bootstrap.servers": self.fault_free_bootstrap}

    def send(
        self,
        topic: str,
        value: str | bytes | None,
        key: str | bytes | None = None,
        *,
        headers: Mapping[str, str | bytes | None] | None = None,
        partition: int | None = None,
    ) -> RecordPosition:
        """Writes a record through the fault-free address, and waits until it is stored. None is a tombstone."""
        encoded_headers = [{"key": name, "value_base64": encode(data)} for name, data in (headers or {}).items()]
        fields = {"key_base64": encode(key), "value_base64": encode(value)}
        position = json.loads(self._call("send", topic=topic, partition=partition, headers=encoded_headers, **fields))
        return RecordPosition(position["partition"], position["offset"])

    def wait_for(
        self,
        topic: str,
        count: int | None = None,
        *,
        values: Iterable[str | bytes] | None = None,
        keys: Iterable[str | bytes] | None = None,
        timeout: timedelta | float = 30,
        from_beginning: bool = False,
    ) -> list[StoredRecord]:
        """Waits for at least `count` records, or for all `values` or `keys`; by default, for one record.

        Considers and returns the records stored since the test began, or with `from_beginning` all records.
        Raises `ExpectationError` after `timeout` seconds.
        """
        expected = {"count": count, **encode_list("values", values), **encode_list("keys", keys)}
        return self._expect("wait-for", timeout, topic=topic, from_beginning=from_beginning, **expected)

    def assert_at_least_once(
        self,
        topic: str,
        values: Iterable[str | bytes] | None = None,
        *,
        keys: Iterable[str | bytes] | None = None,
        timeout: timedelta | float = 30,
        from_beginning: bool = False,
    ) -> list[StoredRecord]:
        """Like `wait_for`, but also fails on a record that is not listed. Duplicates and any order are allowed."""
        expected = {**encode_list("values", values), **encode_list("keys", keys)}
        return self._expect("assert-delivered", timeout, topic=topic, from_beginning=from_beginning, **expected)

    def end_faults(self) -> None:
        """Ends all faults for the rest of the test, and waits until the cluster has recovered."""
        self._call("end-faults")

    def create_topic(self, name: str, partitions: int = 1, settings: Mapping[str, object] | None = None) -> None:
        """Creates a topic, and waits until all nodes know it."""
        self._call("create-topic", name=name, partitions=partitions, settings=_format_settings(settings))

    def leader(self, topic: str, partition: int = 0) -> int:
        """Returns the node that leads a partition. During an election it waits for the winner."""
        return int(json.loads(self._call("leader", topic=topic, partition=partition))["node"])

    def kill(self, node: int) -> None:
        """Kills a node as `kill -9` does. It keeps its data and its port."""
        self._call("kill", node=node)

    def restart(self, node: int) -> None:
        """Starts a node again, after killing it if it runs."""
        self._call("restart", node=node)

    def isolate(self, node: int) -> None:
        """Isolates a node from clients and other nodes. Its connections stay open and silent."""
        self._call("cut", node=node)

    def heal(self, node: int) -> None:
        """Reconnects an isolated node."""
        self._call("heal", node=node)

    def fail_next(self, request: str, times: int = 1, **fields: str | int) -> None:
        """Refuses the next requests of a kind, such as "OffsetCommit". The fields are those of `fault`."""
        self.fault(request, "refuse", times=times, **fields)

    def lose_response(self, request: str, **fields: str | int) -> None:
        """Executes the next request of a kind, and closes its connection instead of responding."""
        self.fault(request, "lose-answer", **fields)

    def fault(self, request: str, effect: str, **fields: str | int) -> None:
        """Injects any fault. Fields: nth, times, client, group, topic, partition, ms, error."""
        self._call("trouble", request=request, effect=effect, **fields)

    def spare(self, requests: str) -> None:
        """From now on, the faults of seeds and replay files spare these requests, such as "client=shop"."""
        self._call("spare", requests=requests)

    def only(self, requests: str) -> None:
        """Restricts the faults of seeds and replay files to these requests. Repeated calls add requests."""
        self._call("only", requests=requests)

    def expire_member(self, group: str, member: str) -> None:
        """Ends the sessions of a group's members with this `client.id` or member id."""
        self._call("expire-member", group=group, member=member)

    def advance(self, time: timedelta | float = 0, **units: float) -> None:
        """Skips time on the brokers: seconds, a timedelta, or its units, as in `advance(days=2)`."""
        total = _to_timedelta(time) + timedelta(**units)
        if total < timedelta():
            raise HighwaterError("time cannot go back")
        self._call("advance", ms=total // timedelta(milliseconds=1))

    def service(
        self,
        command: str | Sequence[str | os.PathLike[str]],
        env: Mapping[str, str] | None = None,
        cwd: str | os.PathLike[str] | None = None,
    ) -> Service:
        """Runs the service under test, so that faults can kill it. A string is run by the shell.

        The service finds the cluster in KAFKA_BOOTSTRAP_SERVERS, and in values of `env` that have `{bootstrap}`,
        `{host}` or `{port}`. It is started again unless it exits with code 0. It ends with the test or fixture that
        started it, or with the cluster.
        """
        service = Service(self._url, command, {**os.environ, **self.variables}, env or {}, cwd)
        self._services.append(service)
        return service

    def timeline(self) -> dict[str, Any]:
        """Returns the timeline so far: steps, records, findings and faults (under the key `troubles`)."""
        return dict(json.loads(call(self._url, "timeline", None)))

    def timeline_html(self) -> str:
        """Returns the timeline as a self-contained HTML page."""
        return call(self._url, "timeline.html", None)

    def report_failure(self, test: str, error: str | None = None) -> str:
        """Saves the timeline of a failed test with its error, and returns the report to print."""
        return call_with_error(self._url, "failed", {"test": test}, error)

    def close(self) -> None:
        """Stops the cluster. Raises `HighwaterError` if it replays a file and none of the file's faults has fired."""
        try:
            self._finish()
        finally:
            if self._process is not None and self in _OPEN_CLUSTERS:
                _OPEN_CLUSTERS.remove(self)
                MARKS.remove(self._url)
                self._process.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        self._report_exception(raised)
        self.close()

    def __repr__(self) -> str:
        return f"Cluster({self.bootstrap})"

    def _finish(self) -> None:
        """Stops the services and checks the replay, but leaves the cluster running."""
        for service in self._services:
            service.stop()
        self._check_replay()

    def _check_replay(self) -> None:
        if not self._should_check_replay:
            return
        self._should_check_replay = False
        test = self._started_in
        if test is not None and test is MARKS.test and (test.is_skipped or test.error is not None):
            # The cluster's only test ended early, so it may not have reached the fault.
            return
        # Releases up to 0.1.5 reject this command.
        with contextlib.suppress(RefusedError):
            if replay_error := json.loads(self._call("check-replay"))["replay_error"]:
                raise HighwaterError(replay_error)

    def _report_exception(self, raised: tuple[object, ...]) -> None:
        """Reports an exception that leaves a `with` block, because the cluster closes before pytest sees it."""
        error = next((it for it in raised if isinstance(it, BaseException)), None)
        if error is None:
            return
        # A replay error must not replace this exception.
        self._should_check_replay = False
        if _is_test_failure(error) and MARKS.test is not None and self in _OPEN_CLUSTERS:
            message = "".join(traceback.format_exception_only(type(error), error)).strip()
            print(self._try_report_failure(MARKS.test.name, message), file=sys.stderr)

    def _try_report_failure(self, test: str, test_error: str) -> str:
        try:
            return self.report_failure(test, test_error)
        except Exception as error:  # noqa: BLE001
            # The cluster has died, or the test has blocked sockets. Neither may hide the test's own error.
            return f"There is no timeline: {error}"

    def _expect(self, command: str, timeout: timedelta | float, /, **fields: object) -> list[StoredRecord]:
        seconds = _to_timedelta(timeout).total_seconds()
        fields.update(timeout_ms=round(seconds * 1000), test=MARKS.test.name if MARKS.test else None)
        try:
            response = call(self._url, command, fields, seconds + TIMEOUT_SECONDS)
        except RefusedError as error:
            raise ExpectationError(str(error).removeprefix(f"{command}: ")) from None
        return [decode_record(record) for record in json.loads(response)["records"]]

    def _call(self, command: str, /, **fields: object) -> str:
        return call(self._url, command, fields)
