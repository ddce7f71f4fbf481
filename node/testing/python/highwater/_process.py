"""The `highwater test --serve` process that hosts a cluster."""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from importlib import metadata
from pathlib import Path
from typing import Any

from highwater._control import HighwaterError

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True


class ClusterProcess:
    """The process exits when its standard input closes, so it cannot outlive the tests."""

    def __init__(self, flags: Sequence[str]) -> None:
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        command = [_find_binary(), "test", "--serve", *flags]
        self._child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._stderr)
        self.pid = self._child.pid
        assert self._child.stdout is not None
        line = self._child.stdout.readline()
        if not line:
            raise HighwaterError(self._wait().strip() or f"highwater exited with code {self._child.returncode}")
        self.description: dict[str, Any] = json.loads(line)

    def stop(self) -> None:
        self._child.terminate()
        sys.stderr.write(self._wait())

    def _wait(self) -> str:
        """Waits for the process to exit, and returns its standard error."""
        self._child.communicate()
        with self._stderr:
            self._stderr.seek(0)
            return self._stderr.read().decode(errors="replace")


def _find_binary() -> str:
    """Prefers the wheel's own binary to the PATH, because its virtual environment may not be activated."""
    if configured := os.environ.get("HIGHWATER_BIN"):
        return configured
    # `pip install --target` installs the binary next to the package, but records a wrong path.
    candidates = [str(Path(__file__).parent.parent / "bin" / "highwater")]
    with contextlib.suppress(metadata.PackageNotFoundError):
        candidates += [str(file.locate()) for file in metadata.files("highwater") or [] if file.name == "highwater"]
    return next(filter(os.path.isfile, candidates), "highwater")
