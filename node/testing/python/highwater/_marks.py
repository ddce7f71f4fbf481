"""Notifies clusters when tests begin and end, so that seeds give each test faults and reports can name the test."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass, field

from highwater._control import HighwaterError, RefusedError, call_with_error


@dataclass
class Test:
    name: str
    error: str | None = None
    """The first error of the test's setup, body or teardown."""
    is_skipped: bool = False
    has_begun_setup: bool = False
    has_started_replay: bool = False
    """Whether the test has started a cluster from a replay file."""
    warnings: list[str] = field(default_factory=list)


class Marks:
    """The control URLs of this process's clusters, and the running test. No method raises an error."""

    def __init__(self) -> None:
        self._urls: list[str] = []
        self._test: Test | None = None
        self.has_run_tests = False
        self._is_in_shared_setup = False

    @property
    def test(self) -> Test | None:
        return self._test

    def add(self, url: str) -> None:
        self._urls.append(url)
        self._notify(url, "begin-test")
        if self._is_in_shared_setup:
            self._notify(url, "begin-shared-setup")

    def remove(self, url: str) -> None:
        """Ends the running test on a cluster that is about to close, to collect the faults that never fired."""
        if url in self._urls:
            self._end_at(url)
        self.forget(url)

    def forget(self, url: str) -> None:
        self._urls = [known for known in self._urls if known != url]

    def begin(self, test: Test) -> None:
        self._test = test
        self.has_run_tests = True
        self._notify_all("begin-test")

    def begin_setup(self) -> None:
        """Begins a new attempt if the test has run before: a plugin such as pytest-rerunfailures is retrying it."""
        if (test := self._test) is None:
            return
        if test.has_begun_setup:
            self.end()
            test.error = None
            test.is_skipped = False
            self.begin(test)
        test.has_begun_setup = True

    @contextlib.contextmanager
    def shared_setup(self) -> Iterator[None]:
        """Faults that are set in this block outlast the running test."""
        if self._is_in_shared_setup:
            yield
            return
        self._is_in_shared_setup = True
        self._notify_all("begin-shared-setup")
        try:
            yield
        finally:
            self._is_in_shared_setup = False
            self._notify_all("end-shared-setup")

    def report_error(self, url: str) -> None:
        """Sends the running test's error before its teardown, which may hang until the run is killed."""
        if self._test is not None and url in self._urls:
            self._notify(url, "failed", self._test.error)

    def end(self) -> None:
        for url in list(self._urls):
            self._end_at(url)
        self._test = None

    def _end_at(self, url: str) -> None:
        if (test := self._test) is None:
            return
        result = {"failed": test.error is not None}
        if test.is_skipped:
            result["skipped"] = True
        response = json.loads(self._notify(url, "end-test", test.error, **result) or "{}")
        test.warnings += [f"This fault never fired: {fault}" for fault in response.get("unmet", [])]
        if recovery_error := response.get("recovery_error"):
            test.warnings.append(recovery_error)

    def _notify_all(self, command: str) -> None:
        for url in list(self._urls):
            self._notify(url, command)

    def _notify(self, url: str, command: str, test_error: str | None = None, **fields: object) -> str | None:
        if (test := self._test) is None:
            return None
        try:
            return call_with_error(url, command, {"test": test.name, **fields}, test_error)
        except RefusedError:
            # Older releases do not support marks, or only some of them.
            if command == "begin-test":
                self.forget(url)
        except HighwaterError as error:
            self.forget(url)
            test.warnings.append(f"A cluster no longer receives test marks: {error}")
        except Exception as error:  # noqa: BLE001
            # The test has blocked or mocked sockets. They may work again in the next test.
            test.warnings.append(f"A cluster was not notified of this test: {error!r}")
        return None


MARKS = Marks()
