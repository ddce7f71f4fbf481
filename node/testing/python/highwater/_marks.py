"""Tells clusters where tests begin and end, so that seeds give each test faults and the timeline has its name."""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Any

from highwater._control import HighwaterError, RefusedError, call

_TIMEOUT_SECONDS = 10


@dataclass
class Test:
    name: str
    has_failed: bool = False
    warnings: list[str] = field(default_factory=list)


class Marks:
    """The clusters of this process, by their URLs, and the test that runs. No method raises an error."""

    def __init__(self) -> None:
        self._urls: list[str] = []
        self._test: Test | None = None

    @property
    def test(self) -> Test | None:
        return self._test

    def add(self, url: str) -> None:
        self._urls.append(url)
        self._begin_at(url)

    def remove(self, url: str) -> None:
        """A cluster that ends before its test does still has to name the faults that never fired."""
        if url in self._urls:
            self._end_at(url)
        self.forget(url)

    def forget(self, url: str) -> None:
        self._urls = [known for known in self._urls if known != url]

    def begin(self, test: Test) -> None:
        self._test = test
        for url in list(self._urls):
            self._begin_at(url)

    def fail(self) -> None:
        if self._test is not None:
            self._test.has_failed = True

    def end(self) -> None:
        for url in list(self._urls):
            self._end_at(url)
        self._test = None

    def _begin_at(self, url: str) -> None:
        if self._test is not None:
            self._notify(url, self._test, "begin-test")

    def _end_at(self, url: str) -> None:
        if self._test is not None:
            response = self._notify(url, self._test, "end-test", failed=self._test.has_failed)
            self._test.warnings += [f"This fault never fired: {fault}" for fault in response.get("unmet", [])]

    def _notify(self, url: str, test: Test, command: str, **fields: object) -> dict[str, Any]:
        try:
            return dict(json.loads(call(url, command, {"test": test.name, **fields}, _TIMEOUT_SECONDS)))
        except RefusedError:
            # An older program knows no marks.
            self.forget(url)
        except HighwaterError as error:
            self.forget(url)
            test.warnings.append(f"A cluster is no longer told where tests begin and end: {error}")
        except Exception as error:  # noqa: BLE001
            # The test has blocked or replaced sockets. The next test may have them again.
            test.warnings.append(f"A cluster was not told of this test: {error!r}")
        return {}


MARKS = Marks()
