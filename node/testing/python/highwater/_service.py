"""A service under test, which the cluster may kill between two of its requests."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from typing import Self

from highwater._control import HighwaterError, call

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True

BOOTSTRAP_VARIABLES = (
    "HIGHWATER_BOOTSTRAP",
    "KAFKA_BOOTSTRAP_SERVERS",
    "SPRING_KAFKA_BOOTSTRAP_SERVERS",
    "KAFKA_BROKERS",
)
_RESTART_PAUSE_SECONDS = 0.5
_GRACE_SECONDS = 2
_POLL_INTERVAL_SECONDS = 0.02
# A shell gives these exit codes if it cannot run or find a program. Another start would not help.
_CANNOT_START_CODES = (126, 127)
# Forks a watchdog in the process group, then execs the service. The watchdog kills the group when its input ends,
# which also happens after `kill -9` of the test.
_WATCHDOG_SCRIPT = """exec 3<&0 </dev/null
( (trap '' TERM; read _ <&3; kill -9 0) >/dev/null 2>&1 & )
exec "$@" 3<&-"""

RUNNING: list[Service] = []
"""The services of this process that have not been stopped."""


class Service:
    """A process with a supervisor. `Cluster.service` starts one."""

    bootstrap: str
    """The addresses by which the cluster identifies the service's requests. Other clients must not use them."""
    starts: int
    """How often the process has been started."""

    def __init__(
        self,
        url: str,
        command: str | Sequence[str | os.PathLike[str]],
        inherited: Mapping[str, str],
        env: Mapping[str, str],
        cwd: str | os.PathLike[str] | None,
    ) -> None:
        self._url, self._cwd = url, cwd
        self._arguments = ["/bin/sh", "-c", command] if isinstance(command, str) else [os.fspath(it) for it in command]
        self._name = command if isinstance(command, str) else " ".join(self._arguments)
        _check_program(self._arguments, {**inherited, **env}.get("PATH"), cwd)
        response = json.loads(call(url, "service", {}))
        self._id, self.bootstrap, self.starts = response["id"], response["bootstrap"], 0
        fault_free = inherited.get("HIGHWATER_FAULT_FREE_BOOTSTRAP", "")
        expanded = {name: _expand_template(template, self.bootstrap, fault_free) for name, template in env.items()}
        self._environment = {**inherited, **dict.fromkeys(BOOTSTRAP_VARIABLES, self.bootstrap), **expanded}
        self._kill_requested, self._stop_requested = threading.Event(), threading.Event()
        self._kill_completed = threading.Event()
        self._has_owner = False
        self._exit_code: int | None = None
        self._process = self._start()
        self._supervisor = threading.Thread(target=self._supervise, name="highwater-service", daemon=True)
        self._supervisor.start()
        threading.Thread(target=self._poll_kill_requests, name="highwater-service-wait", daemon=True).start()
        RUNNING.append(self)

    def wait(self, timeout: float = 60) -> None:
        """Waits until the service has done its work and exits with code 0."""
        self._supervisor.join(timeout)
        if self._supervisor.is_alive():
            raise HighwaterError(f"the service `{self._name}` has not exited with code 0 within {timeout} s")
        if self._exit_code != 0:
            outcome = "was stopped" if self._exit_code is None else f"cannot be started (exit code {self._exit_code})"
            raise HighwaterError(f"the service `{self._name}` {outcome}")

    def stop(self) -> None:
        """Ends the service and its children: with SIGTERM, and after two seconds with SIGKILL."""
        self._stop_requested.set()
        self._supervisor.join()
        with contextlib.suppress(ValueError):
            RUNNING.remove(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"Service({self._name})"

    def _start(self) -> subprocess.Popen[bytes]:
        self.starts += 1
        arguments = ["/bin/sh", "-c", _WATCHDOG_SCRIPT, "service", *self._arguments]
        return subprocess.Popen(
            arguments, stdin=subprocess.PIPE, env=self._environment, cwd=self._cwd, start_new_session=True
        )

    def _supervise(self) -> None:
        """Only this thread starts and ends processes."""
        try:
            while self._await_exit():
                self._process = self._start()
        finally:
            self._stop_requested.set()
            self._kill_completed.set()
            # Stop the process before deregistering it, so that the cluster still serves its graceful shutdown.
            self._terminate(_GRACE_SECONDS)
            self._notify("service-end")

    def _await_exit(self) -> bool:
        """Waits until the process exits or must be stopped. Returns whether to restart it."""
        while not self._stop_requested.is_set():
            if self._kill_requested.wait(_POLL_INTERVAL_SECONDS):
                self._terminate(0)
                self._log("was killed by a fault, and starts again")
                self._notify("service-died")
                self._kill_requested.clear()
                self._kill_completed.set()
                return True
            code = self._process.poll()
            if code is None:
                continue
            self._terminate(0)
            if code == 0 or code in _CANNOT_START_CODES:
                self._exit_code = code
                if code != 0:
                    self._log(f"cannot be started (exit code {code})")
                return False
            outcome = f"exited with code {code}" if code > 0 else f"was ended by signal {-code}"
            self._log(f"{outcome}, and starts again in {_RESTART_PAUSE_SECONDS} s")
            self._notify("service-died")
            return not self._stop_requested.wait(_RESTART_PAUSE_SECONDS)
        return False

    def _poll_kill_requests(self) -> None:
        """Forwards the cluster's kill requests to the supervisor thread."""
        while not self._stop_requested.is_set():
            try:
                response = json.loads(call(self._url, "service-wait", {"id": self._id}))
            except HighwaterError as error:
                if not self._stop_requested.is_set():
                    self._log(f"can no longer be killed by faults: {error}")
                return
            if response["kill"]:
                self._kill_completed.clear()
                self._kill_requested.set()
                # The cluster repeats the kill request until it receives `service-died`.
                if not self._stop_requested.is_set():
                    self._kill_completed.wait()

    def _terminate(self, grace: float) -> None:
        """While the watchdog lives, the id of the process group cannot belong to other processes."""
        watchdog = self._process.stdin
        assert watchdog is not None
        if watchdog.closed:
            return
        with contextlib.suppress(ProcessLookupError):
            if grace:
                os.killpg(self._process.pid, signal.SIGTERM)
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self._process.wait(grace)
            os.killpg(self._process.pid, signal.SIGKILL)
        watchdog.close()
        self._process.wait()

    def _notify(self, command: str) -> None:
        try:
            call(self._url, command, {"id": self._id})
        except HighwaterError as error:
            self._log(f"has lost its cluster: {error}")

    def _log(self, message: str) -> None:
        print(f"highwater: the service `{self._name}` {message}", file=sys.stderr, flush=True)


def _check_program(arguments: Sequence[str], path: str | None, cwd: str | os.PathLike[str] | None) -> None:
    if not arguments:
        raise HighwaterError("the command of the service is empty")
    if cwd is not None and not os.path.isdir(cwd):
        raise HighwaterError(f"the service cannot be started: {os.fspath(cwd)} is no directory")
    program = os.path.join(cwd or "", arguments[0]) if os.sep in arguments[0] else arguments[0]
    if shutil.which(program, path=path) is None:
        raise HighwaterError(f"the service cannot be started: there is no program {arguments[0]}")


def _expand_template(template: str, bootstrap: str, fault_free_bootstrap: str) -> str:
    template = template.replace("{fault_free_bootstrap}", fault_free_bootstrap)
    host, _, port = bootstrap.split(",")[0].rpartition(":")
    return template.replace("{bootstrap}", bootstrap).replace("{host}", host).replace("{port}", port)
