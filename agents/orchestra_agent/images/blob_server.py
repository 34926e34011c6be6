"""Serves the layers of the masters' images to other nodes, as GET /SECRET/DIGEST.

Each connection has a thread and one request, so that neither the disk nor TLS holds up the event loop.
"""

import asyncio
import contextlib
import hmac
import os
import re
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Final

import h11

from orchestra.aio.rpc.contract import Tls
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger

log = get_logger("agent.images")
# A node that is turned away asks the next one, and then the masters.
CONNECTIONS_MAX: Final = 16
_REQUEST_BYTES_MAX: Final = 8192
_REQUEST_S: Final = 3.0
_STALL_S: Final = 10.0
_RESPONSE_S: Final = 3600.0
_PAUSE_S: Final = 1.0
_TARGET: Final = re.compile(rb"/(\w+)/sha256:([0-9a-f]{64})")
_RANGE: Final = re.compile(rb"bytes=(\d{1,18})-")


class BlobServer:
    """An HTTP server for the blobs in `folder`, which listens on a free port of `address`.

    `tls` returns the node's own TLS credentials, if it has any. Raises: OSError.
    """

    def __init__(self, folder: Path, address: str, tls: Callable[[], Tls | None]) -> None:
        self._folder = folder
        self._tls = tls
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        self._listener = socket.create_server((address, 0), family=family)
        self._listener.setblocking(False)
        self.address, self.port, self.secret = address, self._listener.getsockname()[1], os.urandom(16).hex()
        self._threads = ThreadPoolExecutor(CONNECTIONS_MAX, "blobs")
        self._connections: set[socket.socket] = set()
        self._loop = asyncio.get_running_loop()
        self._resuming = self._loop.call_soon(self._resume)

    def close(self) -> None:
        """Ends all transfers."""
        self._resuming.cancel()
        self._loop.remove_reader(self._listener)
        self._listener.close()
        for connection in self._connections:
            _hang_up(connection)
            connection.close()
        self._threads.shutdown(wait=False)

    def _resume(self) -> None:
        self._loop.add_reader(self._listener, self._accept)

    def _accept(self) -> None:
        try:
            with self._listener.accept()[0] as accepted:
                if len(self._connections) < CONNECTIONS_MAX:
                    self._begin(accepted.dup(), socket.socket(fileno=accepted.detach()))
        except (BlockingIOError, ConnectionAbortedError):
            return
        except OSError as error:
            log.warning("cannot accept a node that asks for a layer", error=error)
            self._loop.remove_reader(self._listener)
            self._resuming = self._loop.call_later(_PAUSE_S, self._resume)

    def _begin(self, own: socket.socket, of_thread: socket.socket) -> None:
        """Hands a connection to a thread, and starts the timers that cut it off.

        `own` and `of_thread` are two descriptors of the same connection. The loop hangs up through `own`,
        because TLS takes over the other.
        """
        admitted = threading.Event()
        timers = (
            self._loop.call_later(_REQUEST_S, lambda: None if admitted.is_set() else _hang_up(own)),
            self._loop.call_later(_RESPONSE_S, _hang_up, own),
        )

        def ended(_: object) -> None:
            for timer in timers:
                timer.cancel()
            self._connections.remove(own)
            own.close()

        self._connections.add(own)
        serving = self._loop.run_in_executor(self._threads, self._serve, of_thread, self._tls(), admitted)
        serving.add_done_callback(ended)

    def _serve(self, connection: socket.socket, tls: Tls | None, admitted: threading.Event) -> None:
        try:
            connection.settimeout(_STALL_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls is not None:
                from orchestra.aio.rpc.http2.certificates import server_context

                context = server_context(replace(tls, requires_client=True))
                context.set_alpn_protocols(["http/1.1"])
                connection = context.wrap_socket(connection, server_side=True)
            self._answer(connection, admitted)
        except (OSError, OrchestraError, h11.ProtocolError) as error:
            log.debug("a node has not got a layer", error=repr(error))
        finally:
            connection.close()

    def _answer(self, connection: socket.socket, admitted: threading.Event) -> None:
        http = h11.Connection(h11.SERVER, _REQUEST_BYTES_MAX)
        while (request := http.next_event()) is h11.NEED_DATA:
            http.receive_data(connection.recv(_REQUEST_BYTES_MAX))
        if not isinstance(request, h11.Request):
            return

        def respond(status: int, length: int = 0, *more: tuple[str, str]) -> None:
            headers = [("Content-Length", str(length)), ("Connection", "close"), *more]
            connection.sendall(http.send(h11.Response(status_code=status, headers=headers)))

        asked = _TARGET.fullmatch(request.target)
        if request.method != b"GET" or not asked or not hmac.compare_digest(asked[1], self.secret.encode()):
            respond(403)
            return
        admitted.set()
        try:
            file = (self._folder / asked[2].decode()).open("rb")
        except FileNotFoundError:
            respond(404)
            return
        with file:
            size = os.fstat(file.fileno()).st_size
            rest = _RANGE.fullmatch(dict(request.headers).get(b"range", b""))
            offset = int(rest[1]) if rest else 0
            if not offset:
                respond(200, size)
            elif offset < size:
                respond(206, size - offset, ("Content-Range", f"bytes {offset}-{size - 1}/{size}"))
            else:
                respond(416)
                return
            connection.sendfile(file, offset)


def _hang_up(connection: socket.socket) -> None:
    # The other end may have hung up first.
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
