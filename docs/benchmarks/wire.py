"""Two requests on a plain socket: ListOffsets for both tiers, and a Fetch that does not decode records."""

import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

EARLIEST, LATEST, EARLIEST_LOCAL, LATEST_TIERED = -2, -1, -4, -5
SECONDS_MAX = 60
# The default of max.partition.fetch.bytes.
FETCH_BYTES = 1 << 20
# The default of fetch.max.bytes.
RESPONSE_BYTES = 50 << 20


class BrokerError(Exception):
    """The broker returned an error code."""


class Connection:
    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.buffer = bytearray(4 * FETCH_BYTES)

    def call(self, key: int, version: int, body: bytes) -> memoryview:
        """Returns the response after its correlation id. The view is valid until the next request."""
        request = struct.pack(">hhih", key, version, 0, -1) + body
        self.socket.sendall(struct.pack(">i", len(request)) + request)
        (size,) = struct.unpack(">i", self.receive(4))
        return self.receive(size)[4:]

    def receive(self, size: int) -> memoryview:
        if size > len(self.buffer):
            self.buffer = bytearray(size)
        view = memoryview(self.buffer)[:size]
        filled = 0
        while filled < size:
            received = self.socket.recv_into(view[filled:])
            if received == 0:
                raise ConnectionError("the broker has closed the connection")
            filled += received
        return view

    def offset(self, topic: str, partition: int, which: int) -> int:
        """ListOffsets 9, the first version with LATEST_TIERED. Each 0 byte is an empty list of tagged fields."""
        name = bytes([len(topic) + 1]) + topic.encode()
        body = b"\0" + struct.pack(">ib", -1, 0) + b"\2" + name + b"\2" + struct.pack(">iiq", partition, -1, which)
        response = self.call(2, 9, body + b"\0\0\0")
        _, error, _, offset = struct.unpack_from(">ihqq", response, 1 + 4 + 1 + len(name) + 1)
        if error != 0:
            raise BrokerError(f"ListOffsets of {topic}-{partition}: error {error}")
        return int(offset)

    def fetch_many(self, topic: str, offsets: dict[int, int], bytes_max: int = RESPONSE_BYTES) -> int:
        """Fetch 4. Returns the bytes of the complete batches received, and advances the offsets past them.

        As in real clients, partitions that returned records move to the end of the next request.
        """
        name = struct.pack(">h", len(topic)) + topic.encode()
        head = struct.pack(">iiiibi", -1, 500, 1, bytes_max, 0, 1) + name + struct.pack(">i", len(offsets))
        response = self.call(
            1, 4, head + b"".join(struct.pack(">iqi", *position, FETCH_BYTES) for position in offsets.items())
        )
        at, total = 4 + 4 + len(name) + 4, 0
        while at < len(response):
            partition, error, _, _, aborted = struct.unpack_from(">ihqqi", response, at)
            if error != 0:
                raise BrokerError(f"Fetch of {topic}-{partition} at {offsets[partition]}: error {error}")
            at += 26 + 16 * max(aborted, 0) + 4
            end = at + max(struct.unpack_from(">i", response, at - 4)[0], 0)
            while at + 27 <= end:
                base, length, last_delta = struct.unpack_from(">qi11xi", response, at)
                if at + 12 + length > end:
                    break
                at += 12 + length
                total += 12 + length
                del offsets[partition]
                offsets[partition] = base + last_delta + 1
            at = end
        return total

    def read(self, topic: str, partition: int, start: int, end: int) -> int:
        """Reads up to `end`, and returns the bytes."""
        offsets, total = {partition: start}, 0
        while offsets[partition] < end:
            total += self.fetch_many(topic, offsets, FETCH_BYTES)
        return total


@contextmanager
def connect(address: str) -> Iterator[Connection]:
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), SECONDS_MAX) as connected:
        yield Connection(connected)
