"""A server on loopback for restic's REST protocol, which hands each request to a function.

The protocol is described in restic's manual, under "References, REST Backend". A path is `/config`,
`/TYPE/NAME` for another file, or `/TYPE/` for a listing.
"""

import base64
import contextlib
import hmac
import re
import secrets
import selectors
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from typing import Final

from orchestra.features.backups.restic import FILE_BYTES_MAX
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

# Tells restic that listings have the sizes of the files.
_CONTENT_TYPE: Final = "application/vnd.x.restic.rest.v2"

# Answers a request, or returns None to drop the connection. It is called from several threads.
Answer = Callable[[RestRequest], RestResponse | None]


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    answer: Answer
    # The expected value of the header Authorization. Other users of this machine can connect too.
    authorization: bytes


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: _Server

    def handle(self) -> None:
        # restic closes its connections without notice when it exits.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def _serve(self) -> None:
        presented = self.headers.get("Authorization", "").encode()
        if not hmac.compare_digest(presented, self.server.authorization):
            self.send_error(HTTPStatus.UNAUTHORIZED)
            return
        size = int(self.headers.get("Content-Length", 0))
        if size > FILE_BYTES_MAX:
            self.send_error(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
            return
        content = self.rfile.read(size)
        request = RestRequest(method=self.command, path=self.path, body=content)
        if byte_range := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            request.offset = int(byte_range[1])
            request.length = int(byte_range[2]) + 1 - request.offset if byte_range[2] else 0
        is_whole = len(content) == size
        response = self.server.answer(request) if is_whole else None
        if response is None:
            self.close_connection = True
            return
        body = response.body
        self.send_response(response.status)
        self.send_header("Content-Type", _CONTENT_TYPE)
        self.send_header("Content-Length", str(response.size if self.command == "HEAD" else len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_POST = do_DELETE = _serve

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing, because restic reports the requests that have failed."""


@contextlib.contextmanager
def serving(answer: Answer) -> Iterator[str]:
    """Runs a server during the block, and yields the repository's address for restic, with a password."""
    login = f"orchestra:{secrets.token_hex(16)}"
    stop_reader, stop_writer = socket.socketpair()
    with stop_reader, _Server(("127.0.0.1", 0), _Handler) as server, selectors.DefaultSelector() as selector:
        server.answer = answer
        server.authorization = b"Basic " + base64.b64encode(login.encode())
        selector.register(server, selectors.EVENT_READ)
        selector.register(stop_reader, selectors.EVENT_READ)

        def accept_until_stopped() -> None:
            # Unlike `serve_forever`, this needs no polling to end promptly.
            while all(key.fileobj is server for key, _ in selector.select()):
                server.handle_request()

        thread = threading.Thread(target=accept_until_stopped, daemon=True)
        thread.start()
        try:
            yield f"rest:http://{login}@127.0.0.1:{server.server_address[1]}/"
        finally:
            stop_writer.close()
            thread.join()
