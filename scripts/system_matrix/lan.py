"""The network of a row: a bridge with a router, which has no way out.

The router answers DNS and HTTP. It fetches from Debian's archive, PyPI and conda-forge on behalf of the
machines, and from nowhere else. It has no route to the pods, so a pod reaches it only by masquerading.
"""

import os
import shutil
import ssl
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache, partial
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socket import socket

from scripts.harness.network import run_with_input
from scripts.harness.own_network import machine_network, own_network
from scripts.site_network.name_server import name_server
from scripts.virtual.image import mirror

BRIDGE = "lan"
ROUTER = "192.168.77.1"
MACHINE = "192.168.77.11"
PREFIX_LENGTH = 24
MIRROR_HOST = "mirror.lan"
MIRROR = f"http://{MIRROR_HOST}"
# What the router answers at /greeting.
GREETING = "hello from the LAN"
_PYPI_FILES = "https://files.pythonhosted.org"
_TIMEOUT_SECONDS = 180
# Loading the certificate authorities takes longer than most downloads.
_tls_context = cache(ssl.create_default_context)


class _Handler(BaseHTTPRequestHandler):
    def __init__(
        self,
        sources: Mapping[str, str],
        request: socket,
        client: tuple[str, int],
        server: ThreadingHTTPServer,
    ) -> None:
        self._sources = sources
        super().__init__(request, client, server)

    def do_GET(self) -> None:
        name, _, rest = self.path.removeprefix("/").partition("/")
        if name == "greeting":
            self._send(GREETING.encode(), "text/plain")
        elif name in self._sources:
            self._forward(f"{self._sources[name]}/{rest}", is_index=name == "simple")
        else:
            self.send_error(HTTPStatus.NOT_FOUND)

    def _forward(self, url: str, *, is_index: bool) -> None:
        request = urllib.request.Request(url, headers={"Accept": "text/html" if is_index else "*/*"})
        try:
            with machine_network():
                answer = urllib.request.urlopen(request, timeout=_TIMEOUT_SECONDS, context=_tls_context())
        except urllib.error.HTTPError as error:
            with error:
                self.send_error(error.code)
            return
        with answer:
            if is_index:
                self._send(answer.read().replace(_PYPI_FILES.encode(), MIRROR.encode()), "text/html")
                return
            self.send_response(HTTPStatus.OK)
            if length := answer.headers["Content-Length"]:
                self.send_header("Content-Length", length)
            self.end_headers()
            shutil.copyfileobj(answer, self.wfile)

    def _send(self, content: bytes, content_type: str) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        """Keeps the requests off the terminal."""


def _sources() -> dict[str, str]:
    """Returns the URL behind each folder of MIRROR."""
    debian = mirror().rstrip("/")
    conda = os.environ.get("ORCHESTRA_CONDA_CHANNEL") or "https://conda.anaconda.org/conda-forge"
    return {
        "debian": debian,
        "debian-security": f"{debian}-security",
        "simple": "https://pypi.org/simple",
        "packages": f"{_PYPI_FILES}/packages",
        "conda-forge": conda.rstrip("/"),
    }


@contextmanager
def lan() -> Iterator[None]:
    """Moves this thread into the router's network namespace, where it is a client outside the machines."""
    handler = partial(_Handler, _sources())
    with own_network():
        commands = f"link add {BRIDGE} up type bridge\naddress add {ROUTER}/{PREFIX_LENGTH} dev {BRIDGE}"
        run_with_input(["ip", "-batch", "-"], commands)
        with name_server(ROUTER, {MIRROR_HOST: [ROUTER]}), ThreadingHTTPServer((ROUTER, 80), handler) as web:
            threading.Thread(target=web.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                web.shutdown()
