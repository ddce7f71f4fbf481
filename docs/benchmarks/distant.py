"""For cold.py: a relay that adds the latency of a nearby data centre to a local server."""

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
    """Delays each request, and counts the response bytes."""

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
            responses = threading.Thread(target=self.forward_responses, args=(server, client), daemon=True)
            responses.start()
            try:
                while request := client.recv(CHUNK_BYTES):
                    time.sleep(self.delay_seconds.value)
                    server.sendall(request)
            finally:
                server.shutdown(socket.SHUT_RDWR)
                responses.join()

    def forward_responses(self, server: socket.socket, client: socket.socket) -> None:
        """Forwards within the kernel, so that the relay takes little CPU from the measured processes."""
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
