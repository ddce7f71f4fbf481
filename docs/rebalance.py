#!/usr/bin/env python3
"""Restarts every member of a large consumer group (KIP-848), and measures what that costs.

usage: rebalance.py HOST:PORT BROKER_PID TOPIC PARTITIONS MEMBERS AT_A_TIME

Members only send heartbeats, as Kafka's Java client does: at the broker's interval, and at once after a new
assignment. The next members restart when the last ones have partitions. It needs one broker, on this machine.
"""

import asyncio
import contextlib
import io
import os
import struct
import sys
import time
import uuid
from collections.abc import Callable
from pathlib import Path

FIND_COORDINATOR, HEARTBEAT = 10, 68
COORDINATOR_NOT_READY = (14, 15, 16)


def count(items: int) -> bytes:
    """The length of a compact string or array."""
    rest, encoded = items + 1, b""
    while rest > 127:
        rest, encoded = rest >> 7, encoded + bytes([rest & 127 | 128])
    return encoded + bytes([rest])


def read_count(data: io.BytesIO) -> int:
    value = shift = 0
    while (byte := data.read(1)[0]) > 127:
        value, shift = value | (byte & 127) << shift, shift + 7
    return max((value | byte << shift) - 1, 0)


def text(value: str) -> bytes:
    return count(len(value)) + value.encode()


class Group:
    def __init__(self, address: str, topic: str) -> None:
        self.address, self.topic, self.name = address, topic, str(uuid.uuid4())
        self.moves = 0


class Member:
    def __init__(self, group: Group) -> None:
        self.group, self.name, self.epoch = group, str(uuid.uuid4()), 0
        self.topic_id = b""
        self.owned: set[int] = set()
        self.has_news = True
        self.stop = asyncio.Event()
        self.task = asyncio.create_task(self.live())

    async def live(self) -> None:
        host, port = self.group.address.rsplit(":", 1)
        self.reader, self.writer = await asyncio.open_connection(host, port)
        await self.call(FIND_COORDINATOR, 3, text(self.group.name) + b"\0\0")
        while not self.stop.is_set():
            pause = self.handle_heartbeat_response(await self.call(HEARTBEAT, 1, self.heartbeat()))
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self.stop.wait(), pause)
        self.epoch = -1
        await self.call(HEARTBEAT, 1, self.heartbeat())
        self.writer.close()

    async def call(self, key: int, version: int, body: bytes) -> io.BytesIO:
        self.writer.write(struct.pack(">ihhihb", len(body) + 11, key, version, 0, 0, 0) + body)
        size = int.from_bytes(await self.reader.readexactly(4), "big")
        return io.BytesIO((await self.reader.readexactly(size))[5:])

    def heartbeat(self) -> bytes:
        joins, owned = self.epoch == 0, count(0)
        if self.owned:
            numbers = struct.pack(f">{len(self.owned)}i", *sorted(self.owned))
            owned = count(1) + self.topic_id + count(len(self.owned)) + numbers + b"\0"
        body = text(self.group.name) + text(self.name) + struct.pack(">ixxi", self.epoch, 300_000 if joins else -1)
        body += count(1) + text(self.group.topic) if joins else b"\0"
        return body + b"\0\0" + (owned if self.has_news else b"\0") + b"\0"

    def handle_heartbeat_response(self, response: io.BytesIO) -> float:
        """Returns the seconds until the next heartbeat."""
        _, code = struct.unpack(">ih", response.read(6))
        message = response.read(read_count(response))
        if code in COORDINATOR_NOT_READY:
            return 0.5
        if code:
            sys.exit(f"The broker answered with error {code}: {message.decode()}")
        response.read(read_count(response))
        self.epoch, interval_ms, has_assignment = struct.unpack(">iib", response.read(9))
        assigned = set() if has_assignment > 0 else self.owned
        if has_assignment > 0 and read_count(response):
            self.topic_id, partitions = response.read(16), read_count(response)
            assigned = set(struct.unpack(f">{partitions}i", response.read(4 * partitions)))
        self.group.moves += len(assigned - self.owned)
        self.has_news, self.owned = assigned != self.owned, assigned
        return 0 if self.has_news else float(interval_ms) / 1000


async def until(condition: Callable[[], bool]) -> None:
    while not condition():
        await asyncio.sleep(0.02)


def cpu_seconds(pid: str) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


async def stop(members: list[Member]) -> None:
    for member in members:
        member.stop.set()
    await asyncio.gather(*(member.task for member in members))


async def measure(group: Group, pid: str, partitions: int, size: int, step: int) -> None:
    def is_settled() -> bool:
        shares = [len(member.owned) for member in members]
        is_even = sum(shares) == partitions and max(shares) - min(shares) <= 1
        return is_even and len({member.epoch for member in members}) == 1

    members = [Member(group) for _ in range(size)]
    await until(is_settled)
    started_at, cpu, group.moves = time.monotonic(), cpu_seconds(pid), 0
    for first in range(0, size, step):
        await stop(members[first : first + step])
        await asyncio.sleep(1)  # A process starts.
        members[first : first + step] = [Member(group) for _ in members[first : first + step]]
        await until(lambda: all(member.owned for member in members))
    await until(is_settled)
    seconds, cpu = time.monotonic() - started_at, cpu_seconds(pid) - cpu
    print(f"settled after {seconds:.1f} s, {group.moves} partitions moved, {cpu:.2f} s of broker CPU")
    await stop(members)


if __name__ == "__main__":
    if len(sys.argv) != 7:
        sys.exit(__doc__)
    asyncio.run(measure(Group(sys.argv[1], sys.argv[3]), sys.argv[2], *map(int, sys.argv[4:])))
