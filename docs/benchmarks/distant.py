"""For cold.py: a relay that makes a server on this machine as slow to answer as one in the next data centre."""

import multiprocessing
import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.sharedctypes import Synchronized
from urllib.parse import urlsplit

CHUNK_BYTES = 1 << 20


class Relay:
    """Holds each request back, and counts the bytes of the answers."""

    def __init__(self, server: tuple[str, int]) -> None:
        self.server = server
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.url = f"http://127.0.0.1:{self.listener.getsockname()[1]}"
        self.delay_seconds: Synchronized[float] = multiprocessing.Value("d", 0.0)
        self.answered_bytes: Synchronized[int] = multiprocessing.Value("q", 0)

    def serve(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.relay, args=(client,), daemon=True).start()

    def relay(self, client: socket.socket) -> None:
        with client, socket.create_connection(self.server) as server, suppress(OSError):
            for side in (client, server):
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = threading.Thread(target=self.pass_answers, args=(server, client), daemon=True)
            answers.start()
            try:
                while request := client.recv(CHUNK_BYTES):
                    time.sleep(self.delay_seconds.value)
                    server.sendall(request)
            finally:
                server.shutdown(socket.SHUT_RDWR)
                answers.join()

    def pass_answers(self, server: socket.socket, client: socket.socket) -> None:
        """The bytes stay in the kernel, so that the relay takes little CPU from what is measured."""
        outlet, inlet = os.pipe()
        with suppress(OSError):
            while left := os.splice(server.fileno(), inlet, CHUNK_BYTES):
                with self.answered_bytes.get_lock():
                    self.answered_bytes.value += left
                while left:
                    left -= os.splice(outlet, client.fileno(), left)
            client.shutdown(socket.SHUT_RDWR)
        os.close(outlet)
        os.close(inlet)


@contextmanager
def relay_to(url: str) -> Iterator[Relay]:
    parts = urlsplit(url)
    relay = Relay((parts.hostname or "", parts.port or 80))
    process = multiprocessing.get_context("fork").Process(target=relay.serve)
    process.start()
    try:
        yield relay
    finally:
        process.kill()
        relay.listener.close()
