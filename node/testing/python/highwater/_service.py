"""A service under test, which the cluster may kill between two of its requests."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence

from highwater._control import HighwaterError, ask

BOOTSTRAP_VARIABLES = (
    "HIGHWATER_BOOTSTRAP",
    "KAFKA_BOOTSTRAP_SERVERS",
    "SPRING_KAFKA_BOOTSTRAP_SERVERS",
    "KAFKA_BROKERS",
)
_RESTART_PAUSE_SECONDS = 0.5
_GRACE_SECONDS = 2
_LOOK_SECONDS = 0.02
# A shell gives these exit codes if it cannot run or find a program. Another start would not help.
_CANNOT_START = (126, 127)
# Leaves a watchdog in the process group, and becomes the service. The watchdog kills the group when its input ends,
# which it also does after `kill -9` of the test.
_WATCHED = """exec 3<&0 </dev/null
( (trap '' TERM; read _ <&3; kill -9 0) >/dev/null 2>&1 & )
exec "$@" 3<&-"""

RUNNING: list[Service] = []
"""The services of this process that have not been stopped."""


class Service:
    """A process with a supervisor. `Cluster.service` starts one."""

    bootstrap: str
    """The addresses by which the cluster knows the service's requests. Other clients must not use them."""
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
        self._words = ["/bin/sh", "-c", command] if isinstance(command, str) else [os.fspath(it) for it in command]
        self._name = command if isinstance(command, str) else " ".join(self._words)
        _check_program(self._words, {**inherited, **env}.get("PATH"), cwd)
        answer = json.loads(ask(url, "service", {}))
        self._id, self.bootstrap, self.starts = answer["id"], answer["bootstrap"], 0
        own = {name: _filled(template, self.bootstrap) for name, template in env.items()}
        self._environment = {**inherited, **dict.fromkeys(BOOTSTRAP_VARIABLES, self.bootstrap), **own}
        self._must_die, self._must_stop = threading.Event(), threading.Event()
        self._has_died = threading.Event()
        self._has_owner = False
        self._exit_code: int | None = None
        self._process = self._start()
        self._supervisor = threading.Thread(target=self._supervise, name="highwater-service", daemon=True)
        self._supervisor.start()
        threading.Thread(target=self._listen, name="highwater-service-wait", daemon=True).start()
        RUNNING.append(self)

    def wait(self, timeout: float = 60) -> None:
        """Waits until the service has done its work and exits with code 0."""
        self._supervisor.join(timeout)
        if self._supervisor.is_alive():
            raise HighwaterError(f"the service `{self._name}` has not exited with code 0 within {timeout} s")
        if self._exit_code != 0:
            how = "was stopped" if self._exit_code is None else f"cannot be started (exit code {self._exit_code})"
            raise HighwaterError(f"the service `{self._name}` {how}")

    def stop(self) -> None:
        """Ends the service and its children: with SIGTERM, and after two seconds with SIGKILL."""
        self._must_stop.set()
        self._supervisor.join()
        with contextlib.suppress(ValueError):
            RUNNING.remove(self)

    def __enter__(self) -> Service:  # noqa: PYI034
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def __repr__(self) -> str:
        return f"Service({self._name})"

    def _start(self) -> subprocess.Popen[bytes]:
        self.starts += 1
        words = ["/bin/sh", "-c", _WATCHED, "service", *self._words]
        return subprocess.Popen(
            words, stdin=subprocess.PIPE, env=self._environment, cwd=self._cwd, start_new_session=True
        )

    def _supervise(self) -> None:
        """Only this thread starts and ends processes."""
        try:
            while self._await_end():
                self._process = self._start()
        finally:
            self._must_stop.set()
            self._has_died.set()
            # Before the cluster hears of it, so that the requests of an orderly end still arrive.
            self._end(_GRACE_SECONDS)
            self._tell("service-end")

    def _await_end(self) -> bool:
        """Waits until this life of the service is over. Returns whether it gets another one."""
        while not self._must_stop.is_set():
            if self._must_die.wait(_LOOK_SECONDS):
                self._end(0)
                self._say("was killed by a fault, and starts again")
                self._tell("service-died")
                self._must_die.clear()
                self._has_died.set()
                return True
            code = self._process.poll()
            if code is None:
                continue
            self._end(0)
            if code == 0 or code in _CANNOT_START:
                self._exit_code = code
                if code != 0:
                    self._say(f"cannot be started (exit code {code})")
                return False
            how = f"exited with code {code}" if code > 0 else f"was ended by signal {-code}"
            self._say(f"{how}, and starts again in {_RESTART_PAUSE_SECONDS} s")
            self._tell("service-died")
            return not self._must_stop.wait(_RESTART_PAUSE_SECONDS)
        return False

    def _listen(self) -> None:
        """Passes the cluster's orders on to the supervisor."""
        while not self._must_stop.is_set():
            try:
                answer = json.loads(ask(self._url, "service-wait", {"id": self._id}))
            except HighwaterError as error:
                if not self._must_stop.is_set():
                    self._say(f"can no longer be killed by faults: {error}")
                return
            if answer["kill"]:
                self._has_died.clear()
                self._must_die.set()
                # The cluster would repeat its order until it hears of the death.
                if not self._must_stop.is_set():
                    self._has_died.wait()

    def _end(self, grace: float) -> None:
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

    def _tell(self, command: str) -> None:
        try:
            ask(self._url, command, {"id": self._id})
        except HighwaterError as error:
            self._say(f"has lost its cluster: {error}")

    def _say(self, what: str) -> None:
        print(f"highwater: the service `{self._name}` {what}", file=sys.stderr, flush=True)


def _check_program(words: Sequence[str], path: str | None, cwd: str | os.PathLike[str] | None) -> None:
    if not words:
        raise HighwaterError("the command of the service is empty")
    if cwd is not None and not os.path.isdir(cwd):
        raise HighwaterError(f"the service cannot be started: {os.fspath(cwd)} is no directory")
    program = os.path.join(cwd or "", words[0]) if os.sep in words[0] else words[0]
    if shutil.which(program, path=path) is None:
        raise HighwaterError(f"the service cannot be started: there is no program {words[0]}")


def _filled(template: str, bootstrap: str) -> str:
    host, _, port = bootstrap.split(",")[0].rpartition(":")
    return template.replace("{bootstrap}", bootstrap).replace("{host}", host).replace("{port}", port)
