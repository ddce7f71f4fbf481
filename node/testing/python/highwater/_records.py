"""Records, and their JSON form in the control API."""

import base64
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from highwater._control import HighwaterError

# Makes pytest show a failure at the test's line, not in this module.
__tracebackhide__ = True


class ExpectationError(HighwaterError, AssertionError):
    """A topic does not have the records that the test expects."""

    # Tracebacks show the public name.
    __module__ = "highwater"


@dataclass(frozen=True)
class RecordPosition:
    """Where a record is stored in its topic."""

    partition: int
    offset: int


@dataclass(frozen=True)
class StoredRecord(RecordPosition):
    """A record that was read from a topic."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


def encode_list(name: str, items: Iterable[str | bytes] | None) -> dict[str, list[str | None]]:
    if isinstance(items, (str, bytes)):
        raise TypeError(f"{name} must be a list: write {name}=[{items!r}]")
    if isinstance(items, Mapping):
        raise TypeError(f"{name} must be a list, not a mapping: pass its .keys() or its .values()")
    return {} if items is None else {f"{name}_base64": [encode(item) for item in items]}


def decode_record(fields: Mapping[str, Any]) -> StoredRecord:
    return StoredRecord(
        partition=fields["partition"],
        offset=fields["offset"],
        key=_decode(fields["key_base64"]),
        value=_decode(fields["value_base64"]),
        headers=[(header["key"], _decode(header["value_base64"])) for header in fields["headers"]],
    )


def encode(data: str | bytes | None) -> str | None:
    if data is None:
        return None
    if not isinstance(data, (str, bytes, bytearray, memoryview)):
        raise TypeError(f"expected str or bytes, got {type(data).__name__}: serialize it first, as with json.dumps")
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def _decode(text: str | None) -> bytes | None:
    return None if text is None else base64.b64decode(text)
