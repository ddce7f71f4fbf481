"""Kafka-compatible clusters for tests, with failures that can be repeated."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from datetime import timedelta
from importlib import metadata
from pathlib import Path
from typing import Any

from highwater._control import HighwaterError, call
from highwater._marks import MARKS
from highwater._service import BOOTSTRAP_VARIABLES, Service

__all__ = ["Cluster", "HighwaterError", "HighwaterWarning", "Service"]


class HighwaterWarning(UserWarning):
    """A test has not tested what it seems to, such as a fault that never fired."""


def _find_binary() -> str:
    """Prefers the wheel's own binary to the PATH, because its virtual environment may not be activated."""
    if configured := os.environ.get("HIGHWATER_BIN"):
        return configured
    # `pip install --target` installs the binary next to the package, but records a wrong path.
    candidates = [str(Path(__file__).parent.parent / "bin" / "highwater")]
    with contextlib.suppress(metadata.PackageNotFoundError):
        candidates += [str(file.locate()) for file in metadata.files("highwater") or [] if file.name == "highwater"]
    return next(filter(os.path.isfile, candidates), "highwater")


def _format_settings(settings: Mapping[str, object] | None) -> dict[str, str]:
    return {
        name: json.dumps(value) if isinstance(value, bool) else str(value) for name, value in (settings or {}).items()
    }


def _credentials_flag(credentials: tuple[str, str]) -> str:
    if isinstance(credentials, str) or ":" in credentials[0]:
        raise HighwaterError('write credentials=("user", "password"), with no colon in the user name')
    user, password = credentials
    return f"--login={user}:{password}"


class Cluster:
    """A cluster with its data in memory. It ends with `close`, with its `with` block, or with this process."""

    bootstrap: str
    """For `bootstrap.servers`."""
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
    page: str | None
    """Alias of `web_ui`."""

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
        login: tuple[str, str] | None = None,
        page: bool = False,
    ) -> None:
        """Starts a cluster. `port` is the first node's port, and `credentials` are a user name and a password.

        `login` and `page` are aliases of `credentials` and `web_ui`.
        """
        credentials = login if credentials is None else credentials
        command = [
            _find_binary(),
            "test",
            "--serve",
            *(f"--set={name}={value}" for name, value in _format_settings(settings).items()),
        ]
        command += [] if nodes is None else [f"--nodes={nodes}"]
        command += [] if replay is None else [f"--replay={os.fspath(replay)}"]
        command += [] if port is None else [f"--port={port}"]
        command += [] if credentials is None else [_credentials_flag(credentials)]
        command += ["--tls"] if tls else []
        command += ["--page"] if web_ui or page else []
        self._services: list[Service] = []
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors)
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise HighwaterError(self._end().strip() or f"highwater ended with code {self._process.returncode}")
        ready = json.loads(line)
        self.bootstrap, self._url, self.page = ready["bootstrap"], ready["url"], ready.get("page")
        self.web_ui = self.page
        # A program of an older release has neither of these ports.
        self.schema_registry = ready.get("schema_registry", "")
        self.rest_proxy = ready.get("rest_proxy", "")
        self.client_settings = {"bootstrap.servers": self.bootstrap, **ready.get("librdkafka", {})}
        self.variables = {**dict.fromkeys(BOOTSTRAP_VARIABLES, self.bootstrap), **ready.get("variables", {})}
        MARKS.add(self._url)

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

    # The names in releases up to 0.1.5.
    cut = isolate
    lose_answer = lose_response
    trouble = fault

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
        total = (time if isinstance(time, timedelta) else timedelta(seconds=time)) + timedelta(**units)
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
        return dict(json.loads(self._call("timeline")))

    def timeline_html(self) -> str:
        """Returns the timeline as a self-contained HTML page."""
        return self._call("timeline.html")

    def report_failure(self, test: str) -> str:
        """Saves the timeline of a test that has failed, and returns what to print."""
        return self._call("failed", test=test)

    def close(self) -> None:
        """Ends the cluster."""
        if not self._errors.closed:
            for service in self._services:
                service.stop()
            MARKS.remove(self._url)
            self._process.terminate()
            sys.stderr.write(self._end())

    def __enter__(self) -> Cluster:  # noqa: PYI034
        return self

    def __exit__(self, *raised: object) -> None:
        self._report_exception(raised)
        self.close()

    def __repr__(self) -> str:
        return f"Cluster({self.bootstrap})"

    def _report_exception(self, raised: tuple[object, ...]) -> None:
        """A cluster in a test's `with` block is gone before pytest reports the failure."""
        has_failed = any(isinstance(it, Exception) for it in raised)
        if has_failed and MARKS.test is not None and not self._errors.closed:
            try:
                print(self.report_failure(MARKS.test.name), file=sys.stderr)
            except HighwaterError as error:
                print(f"There is no timeline: {error}", file=sys.stderr)

    def _end(self) -> str:
        self._process.communicate()
        with self._errors:
            self._errors.seek(0)
            return self._errors.read().decode(errors="replace")

    def _call(self, command: str, /, **fields: object) -> str:
        return call(self._url, command, fields or None)
