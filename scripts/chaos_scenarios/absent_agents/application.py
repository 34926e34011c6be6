"""The program of the pods. It needs only the standard library.

`GET /call/HOST` looks up a name and requests it on a new connection. `GET /knock/HOST` succeeds if a
NetworkPolicy keeps it from the closed port of that Service.
"""

import os
import socket
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

CLOSED_PORT = 8001
_CALL_SECONDS = 20.0
_KNOCK_SECONDS = 0.05


def _call(host: str) -> None:
    connection = HTTPConnection(socket.gethostbyname(host), int(os.environ["SERVICE_PORT"]), _CALL_SECONDS)
    try:
        connection.request("GET", "/")
        connection.getresponse().read()
    finally:
        connection.close()


def _knock(host: str) -> None:
    address = socket.gethostbyname(host)
    try:
        socket.create_connection((address, CLOSED_PORT), _KNOCK_SECONDS).close()
    except (TimeoutError, ConnectionRefusedError):
        return
    raise PermissionError("a NetworkPolicy has let a connection pass")


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        verb, _, host = self.path[1:].partition("/")
        problem = b""
        try:
            if verb:
                {"call": _call, "knock": _knock}[verb](host)
        except (OSError, HTTPException) as error:
            problem = f"in the pod: {error!r}".encode()
        self.send_response(500 if problem else 200)
        self.send_header("Content-Length", str(len(problem)))
        self.end_headers()
        self.wfile.write(problem)


class Server(ThreadingHTTPServer):
    request_queue_size = 128


if __name__ == "__main__":
    with socket.create_server(("", CLOSED_PORT if "HAS_POLICY" in os.environ else 0)):
        Server(("", int(os.environ["PORT"])), Handler).serve_forever()
