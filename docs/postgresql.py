#!/usr/bin/env python3
"""Loads the same rider events into Highwater and into PostgreSQL, and reads them back.

Both run on this machine with stock settings, in temporary directories. PostgreSQL comes from Debian
(`apt install postgresql`) and listens only on a Unix socket. Prints a table in Markdown, and draws a plot with --plot.
"""

import argparse
import json
import math
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from html import escape
from pathlib import Path

RIDERS = 40
BATCH = 1000
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@dataclass
class Row:
    """The measurements of one write method."""

    system: str
    method: str
    is_durable: bool
    has_index: bool | None
    events_per_second: float
    cpu_us_per_event: float
    bytes_per_event: float | None


def events(count: int) -> Iterator[tuple[int, float, float, int]]:
    """Yields events for the riders in turn. Each event moves its rider a short distance."""
    rng = random.Random(7)
    positions = [(52.5 + rng.random() / 50, 13.4 + rng.random() / 50) for _ in range(RIDERS)]
    for number in range(count):
        rider = number % RIDERS
        lat, lon = positions[rider]
        positions[rider] = (lat + rng.uniform(-1e-4, 1e-4), lon + rng.uniform(-1e-4, 1e-4))
        yield rider, round(lat, 6), round(lon, 6), rng.randrange(30)


def cpu_seconds(root: int) -> float:
    """Processor time of a process and its children, those that have ended included."""
    total = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = stat.read_text().rpartition(")")[2].split()
            pid, parent = int(stat.parent.name), int(fields[1])
            if pid == root:
                total += sum(int(ticks) for ticks in fields[11:15])
            elif parent == root:
                total += int(fields[11]) + int(fields[12])
    return total / TICKS_PER_SECOND


def timed(pid: int, work: Callable[[], object]) -> tuple[float, float]:
    """Returns the elapsed seconds of `work`, and the server's CPU seconds during it."""
    cpu, started_at = cpu_seconds(pid), time.monotonic()
    work()
    seconds = time.monotonic() - started_at
    return seconds, cpu_seconds(pid) - cpu


class Postgres:
    """A temporary PostgreSQL server."""

    def __init__(self, directory: Path) -> None:
        """Makes a database and starts its server."""
        found = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
        if not found:
            sys.exit("PostgreSQL is not installed: apt install postgresql")
        # PostgreSQL refuses to run as root.
        self.user = "postgres" if os.geteuid() == 0 else None
        self.directory = directory / "postgresql"
        self.directory.mkdir()
        if self.user:
            directory.chmod(0o755)
            shutil.chown(self.directory, self.user)
        data = self.directory / "data"
        self.run(found[-1] / "initdb", "--auth=trust", "--username=postgres", "--encoding=UTF8", "-D", data)
        # Not Debian's wrapper of the same name, which takes longer than most queries.
        self.client = found[-1] / "psql"
        command: list[str | Path] = [
            found[-1] / "postgres",
            "-D",
            data,
            "-k",
            self.directory,
            "-c",
            "listen_addresses=",
        ]
        self.server = subprocess.Popen(command, user=self.user, stderr=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        deadline = time.monotonic() + 30
        while subprocess.run([*self.psql(), "-c", "select 1"], capture_output=True, check=False).returncode != 0:
            if time.monotonic() > deadline:
                sys.exit("PostgreSQL does not start")
            time.sleep(0.05)

    def run(self, *command: str | Path) -> None:
        """Runs a PostgreSQL program."""
        subprocess.run(command, user=self.user, check=True, stdout=subprocess.DEVNULL, cwd=self.directory)

    def psql(self) -> list[str]:
        """Returns the command line of psql."""
        return [
            str(self.client),
            "--no-psqlrc",
            "-qAt",
            "-v",
            "ON_ERROR_STOP=1",
            "-h",
            str(self.directory),
            "-U",
            "postgres",
        ]

    def query(self, sql: str) -> str:
        """Runs a query and returns its output."""
        return subprocess.run([*self.psql(), "-c", sql], check=True, capture_output=True, text=True).stdout.strip()

    def load(self, script: Path, durable: bool, index: bool) -> Callable[[], object]:
        """Creates an empty table, and returns a function that loads the script's events into it."""
        self.query("drop table if exists riders")
        self.query(
            "create table riders (rider int, at timestamptz default clock_timestamp(), lat float8, lon float8, speed int)"
        )
        if index:
            self.query("create index on riders (rider, at)")
        self.query("checkpoint")
        environment = {**os.environ, "PGOPTIONS": f"-c synchronous_commit={'on' if durable else 'off'}"}
        return lambda: subprocess.run(
            [*self.psql(), "-f", script], check=True, env=environment, stdout=subprocess.DEVNULL
        )

    def stop(self) -> None:
        """Ends the server."""
        self.server.send_signal(signal.SIGINT)
        self.server.wait()


class Highwater:
    """A temporary broker."""

    def __init__(self, program: str, directory: Path, durable: bool) -> None:
        """Starts the broker on a free port."""
        self.program = program
        self.data = directory / f"highwater-{durable}"
        command = [program, "serve", "--listen", "127.0.0.1:0", "--data-dir", str(self.data)]
        command += ["--set", f"highwater.acks.durable={str(durable).lower()}"]
        self.server = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        assert self.server.stdout is not None
        ready = dict(word.split("=", 1) for word in self.server.stdout.readline().split()[1:])
        self.bootstrap = ready["listen"]

    def call(self, *argv: str | Path) -> str:
        """Runs a highwater command and returns its output."""
        command = [self.program, *argv, "--bootstrap", self.bootstrap]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout

    def bytes_of(self, topic: str) -> int:
        """Returns a topic's size on disk, including indexes."""
        files = [file for log in self.data.glob(f"{topic}-*") for file in log.iterdir()]
        return sum(file.stat().st_blocks * 512 for file in files)

    def stop(self) -> None:
        """Ends the broker."""
        self.server.terminate()
        self.server.wait()


@contextmanager
def running(server: Postgres | Highwater) -> Iterator[None]:
    """Stops the server on exit, even after an exception."""
    try:
        yield
    finally:
        server.stop()


def write_scripts(directory: Path, count: int, singles: int) -> dict[str, tuple[Path, int]]:
    """Writes an input file for each write method. Returns the paths and event counts."""
    paths = {method: directory / f"{method}.txt" for method in ("single", "batch", "copy", "highwater")}
    with paths["single"].open("w") as out:
        for rider, lat, lon, speed in events(singles):
            out.write(f"insert into riders (rider, lat, lon, speed) values ({rider},{lat},{lon},{speed});\n")
    with paths["batch"].open("w") as batch, paths["copy"].open("w") as copy, paths["highwater"].open("w") as lines:
        copy.write("copy riders (rider, lat, lon, speed) from stdin csv;\n")
        rows: list[str] = []
        for rider, lat, lon, speed in events(count):
            copy.write(f"{rider},{lat},{lon},{speed}\n")
            lines.write(f'{rider} {{"lat":{lat},"lon":{lon},"speed":{speed}}}\n')
            rows.append(f"({rider},{lat},{lon},{speed})")
            if len(rows) == BATCH:
                batch.write(f"insert into riders (rider, lat, lon, speed) values {','.join(rows)};\n")
                rows.clear()
        copy.write("\\.\n")
    directory.chmod(0o755)
    return {method: (path, singles if method == "single" else count) for method, path in paths.items()}


METHODS = {"single": "one by one", "batch": f"{BATCH} in one INSERT", "copy": "COPY"}


def measure_postgres(server: Postgres, scripts: dict[str, tuple[Path, int]]) -> Iterator[Row]:
    """Measures each write method, with and without an index and durability."""
    for durable in (True, False):
        for index in (False, True):
            for method, text in METHODS.items():
                script, count = scripts[method]
                seconds, cpu = timed(server.server.pid, server.load(script, durable, index))
                size = int(server.query("select pg_total_relation_size('riders')"))
                yield Row("PostgreSQL", text, durable, index, count / seconds, cpu / count * 1e6, size / count)


def measure_highwater(broker: Highwater, scripts: dict[str, tuple[Path, int]], durable: bool) -> Iterator[Row]:
    """Measures records of the same size with one in flight, and a producer that batches the events."""
    bench = ("bench", "--row", "produce-1", "--record-bytes", "50", "--rounds", "1", "--json")
    report = json.loads(broker.call(*bench, "--pid", str(broker.server.pid)))
    found = report["rows"][0]["medians"][0]
    rate = found["records_per_s"]
    yield Row("Highwater", METHODS["single"], durable, None, rate, found["cpu_percent"] / 100 / rate * 1e6, None)
    script, count = scripts["highwater"]
    for compression in ("none", "lz4"):
        topic = f"riders-{compression}"
        broker.call("topic", "create", topic, "--partitions", "6")
        produce = ("produce", topic, "--key-separator", " ", "--file", script, "--compression", compression)
        seconds, cpu = timed(broker.server.pid, partial(broker.call, *produce))
        method = "a producer" if compression == "none" else f"a producer with {compression}"
        yield Row(
            "Highwater", method, durable, None, count / seconds, cpu / count * 1e6, broker.bytes_of(topic) / count
        )


def median_ms(work: Callable[[], object], rounds: int = 5) -> float:
    """How long a command takes, its start included."""
    taken = []
    for _ in range(rounds):
        started_at = time.monotonic()
        work()
        taken.append(time.monotonic() - started_at)
    return sorted(taken)[rounds // 2] * 1000


def read_postgres(server: Postgres) -> dict[str, float]:
    """Returns the milliseconds of each query, on the most recently written table and index."""
    last = "select lat, lon from riders where rider = 7 order by at desc limit 1"
    hour = "copy (select * from riders where at > now() - interval '1 hour' order by at) to stdout"
    server.query("analyze riders")
    found = {"where, index": median_ms(lambda: server.query(last)), "replay": median_ms(lambda: server.query(hour), 3)}
    server.query("drop index riders_rider_at_idx")
    return {**found, "where, no index": median_ms(lambda: server.query(last))}


def read_highwater(broker: Highwater) -> dict[str, float]:
    """Times the same queries. Without a key index, a lookup scans the tail of the rider's partition."""
    topic = "riders-none"
    key = ("--format", "%p %k\\n", "--tail", "200")
    partition = next(
        line.split()[0] for line in broker.call("consume", topic, *key).splitlines() if line.endswith(" 7")
    )

    def where() -> str:
        output = broker.call("consume", topic, "--partition", partition, "--tail", "200", "--format", "%k %v\\n")
        return [line for line in output.splitlines() if line.startswith("7 ")][-1]

    return {
        "where": median_ms(where),
        "replay": median_ms(lambda: broker.call("consume", topic, "--from", "1h ago"), 3),
    }


def table(rows: list[Row]) -> str:
    """The rows in Markdown."""
    lines = [
        "| | written | survives a power cut | index | events/s | CPU per event | on disk per event |",
        "| --- | --- | --- | --- | ---: | ---: | ---: |",
    ]
    for row in rows:
        index = {True: "rider, time", False: "none", None: "offset, time"}[row.has_index]
        size = "" if row.bytes_per_event is None else f"{row.bytes_per_event:.0f} B"
        durable = "yes" if row.is_durable else "no"
        lines.append(
            f"| {row.system} | {row.method} | {durable} | {index} | {row.events_per_second:,.0f} "
            f"| {row.cpu_us_per_event:.1f} µs | {size} |"
        )
    return "\n".join(lines)


def plot(rows: list[Row]) -> str:
    """Events a second as bars on a logarithmic scale, as SVG."""
    shown = [row for row in rows if row.is_durable and row.has_index is not False]
    bars = []
    for at, row in enumerate(shown):
        y, width = 34 + at * 26, math.log10(max(row.events_per_second, 1)) * 80
        colour = "#0b6e8f" if row.system == "Highwater" else "#b4540a"
        bars.append(
            f'<text x="250" y="{y + 14}" text-anchor="end">{escape(f"{row.system}, {row.method}")}</text>'
            f'<rect x="260" y="{y}" width="{width:.0f}" height="18" fill="{colour}"/>'
            f'<text x="{266 + width:.0f}" y="{y + 14}">{row.events_per_second:,.0f}</text>'
        )
    height = 44 + len(shown) * 26
    title = "Events a second that survive a power cut (logarithmic)"
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 860 {height}" font-family="sans-serif" font-size="13">'
        f'<rect width="860" height="{height}" fill="#fff"/><text x="12" y="20" font-weight="bold">{title}</text>'
        f"{''.join(bars)}</svg>\n"
    )


def main() -> None:
    """Measures everything."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--highwater", default="highwater", help="the program [default: the one in $PATH]")
    parser.add_argument(
        "--events", type=int, default=300_000, help="how many are written in batches [default: %(default)s]"
    )
    parser.add_argument(
        "--singles", type=int, default=3_000, help="how many are written one by one [default: %(default)s]"
    )
    parser.add_argument("--plot", type=Path, help="draw a plot into this file")
    args = parser.parse_args()
    rows: list[Row] = []
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        scripts = write_scripts(directory, args.events // BATCH * BATCH, args.singles)
        postgres = Postgres(directory)
        with running(postgres):
            rows += measure_postgres(postgres, scripts)
            query_ms = {"PostgreSQL": read_postgres(postgres)}
        for durable in (True, False):
            broker = Highwater(args.highwater, directory, durable)
            with running(broker):
                rows += measure_highwater(broker, scripts, durable)
                query_ms["Highwater"] = read_highwater(broker)
    print(table(rows))
    print("\n| question | " + " | ".join(query_ms) + " |\n| --- | ---: | ---: |")
    index, none = query_ms["PostgreSQL"]["where, index"], query_ms["PostgreSQL"]["where, no index"]
    print(
        f"| where is rider 7 now? | {index:.0f} ms; {none:.0f} ms without the index | {query_ms['Highwater']['where']:.0f} ms |"
    )
    print(
        f"| replay the last hour | {query_ms['PostgreSQL']['replay']:.0f} ms | {query_ms['Highwater']['replay']:.0f} ms |"
    )
    if args.plot:
        args.plot.write_text(plot(rows))


if __name__ == "__main__":
    main()
