"""Serves image layers to other nodes, so that not every node has to download them from the masters.

Only images of the cluster registry are shared this way. The agent reports this server's port and a random
secret to the masters, which pass both on to the nodes that pull. The only request is `GET /SECRET/DIGEST`,
optionally with a Range header.

Each connection carries one request and has its own thread, so that neither disk reads nor TLS block the
event loop.
"""

import asyncio
import contextlib
import hmac
import os
import re
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError, ThreadPoolExecutor
from pathlib import Path
from typing import Final

import h11

from orchestra.aio import http1
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("agent.images")
# Connections beyond this number are closed at once. The client then tries other nodes or the masters.
CONNECTIONS_MAX: Final = 16
_REQUEST_BYTES_MAX: Final = 8192
# The time from accepting a connection until its request must have presented the secret.
_REQUEST_TIMEOUT_S: Final = 3.0
# The timeout of each single read or write on a connection.
_SOCKET_TIMEOUT_S: Final = 10.0
# A connection is shut down this long after it was accepted, even if its transfer still makes progress.
_CONNECTION_LIFETIME_S: Final = 3600.0
# How long the server stops accepting after an error, such as running out of file descriptors.
_ACCEPT_RETRY_DELAY_S: Final = 1.0
_REQUEST_PATH: Final = re.compile(rb"/(\w+)/sha256:([0-9a-f]{64})")
_RANGE: Final = re.compile(rb"bytes=(\d{1,18})-")


class BlobServer:
    """An HTTP server for the blobs in `folder`, which listens on a free port of `address`.

    `tls` returns the context for a connection, or None to serve plain HTTP. If it raises OSError, the
    connection is closed. Raises: OSError.
    """

    def __init__(
        self, folder: Path, address: str, tls: Callable[[], Coroutine[None, None, ssl.SSLContext | None]]
    ) -> None:
        self._folder = folder
        self._tls = tls
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self._listener = socket.create_server((address, 0), family=family)
        self._listener.setblocking(False)
        self.address = address
        self.port: int = self._listener.getsockname()[1]
        self.secret = os.urandom(16).hex()
        self._threads = ThreadPoolExecutor(CONNECTIONS_MAX, thread_name_prefix="blobs")
        self._connections: set[socket.socket] = set()
        self._loop = asyncio.get_running_loop()
        self._accept_timer = self._loop.call_soon(self._start_accepting)

    def close(self) -> None:
        """Stops listening, and aborts all transfers."""
        self._accept_timer.cancel()
        self._loop.remove_reader(self._listener)
        self._listener.close()
        for connection in self._connections:
            _shut_down(connection)
            connection.close()
        self._threads.shutdown(wait=False)

    def _start_accepting(self) -> None:
        self._loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        try:
            with self._listener.accept()[0] as accepted:
                if len(self._connections) < CONNECTIONS_MAX:
                    self._start_transfer(accepted.dup(), socket.socket(fileno=accepted.detach()))
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:
            log.warning("cannot accept a connection for an image layer", error=error)
            self._loop.remove_reader(self._listener)
            self._accept_timer = self._loop.call_later(_ACCEPT_RETRY_DELAY_S, self._start_accepting)

    def _start_transfer(self, loop_socket: socket.socket, thread_socket: socket.socket) -> None:
        """Hands a connection to a thread, and starts the timers that enforce its timeouts.

        `loop_socket` and `thread_socket` are two file descriptors of the same connection. The event loop
        needs its own to shut the connection down, because `SSLContext.wrap_socket` takes the descriptor away
        from `thread_socket`.
        """
        authorized = threading.Event()
        timers = (
            self._loop.call_later(
                _REQUEST_TIMEOUT_S, lambda: None if authorized.is_set() else _shut_down(loop_socket)
            ),
            self._loop.call_later(_CONNECTION_LIFETIME_S, _shut_down, loop_socket),
        )

        def clean_up(_: object) -> None:
            for timer in timers:
                timer.cancel()
            self._connections.remove(loop_socket)
            loop_socket.close()

        self._connections.add(loop_socket)
        serving = self._loop.run_in_executor(self._threads, self._serve, thread_socket, authorized)
        serving.add_done_callback(clean_up)

    def _serve(self, connection: socket.socket, authorized: threading.Event) -> None:
        try:
            connection.settimeout(_SOCKET_TIMEOUT_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            context = asyncio.run_coroutine_threadsafe(self._tls(), self._loop).result(_REQUEST_TIMEOUT_S)
            if context is not None:
                connection = context.wrap_socket(connection, server_side=True)
            self._handle_request(connection, authorized)
        except (OSError, CancelledError, OrchestraError, h11.ProtocolError) as error:
            log.debug("cannot send a layer to another node", error=repr(error))
        finally:
            connection.close()

    def _handle_request(self, connection: socket.socket, authorized: threading.Event) -> None:
        http = http1.Connection(h11.SERVER, max_incomplete_event_size=_REQUEST_BYTES_MAX)
        while (request := http.next_event()) is h11.NEED_DATA:
            http.receive_data(connection.recv(_REQUEST_BYTES_MAX))
        if not isinstance(request, h11.Request):
            return

        def respond(status: int, length: int = 0, *extra_headers: tuple[str, str]) -> None:
            headers = [("Content-Length", str(length)), ("Connection", "close"), *extra_headers]
            connection.sendall(http.send(h11.Response(status_code=status, headers=headers)))

        target = _REQUEST_PATH.fullmatch(request.target)
        if request.method != b"GET" or not target or not hmac.compare_digest(target[1], self.secret.encode()):
            respond(403)
            return
        authorized.set()
        try:
            file = (self._folder / target[2].decode()).open("rb")
        except FileNotFoundError:
            respond(404)
            return
        with file:
            size = os.fstat(file.fileno()).st_size
            byte_range = _RANGE.fullmatch(dict(request.headers).get(b"range", b""))
            offset = int(byte_range[1]) if byte_range else 0
            if not offset:
                respond(200, size)
            elif offset < size:
                respond(206, size - offset, ("Content-Range", f"bytes {offset}-{size - 1}/{size}"))
            else:
                respond(416)
                return
            connection.sendfile(file, offset)


def _shut_down(connection: socket.socket) -> None:
    # The client may have closed the connection already.
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
