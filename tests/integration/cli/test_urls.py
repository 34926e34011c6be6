"""-f with a URL, against a server on loopback."""

import threading
from collections.abc import Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.cli.resources.files import load

MANIFEST = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: far}\n"
REDIRECTS = {"/release": "/asset", "/circle": "/circle", "/ftp": "ftp://127.0.0.1:1/a"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(302 if self.path in REDIRECTS else 404 if self.path == "/missing" else 200)
        if self.path in REDIRECTS:
            self.send_header("Location", REDIRECTS[self.path])
        if self.path == "/cut":
            self.send_header("Content-Length", "1000")
        self.end_headers()
        with suppress(ConnectionError):
            self.wfile.write(MANIFEST)
            while self.path == "/endless":
                self.wfile.write(b"#" * 65536)


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setenv("no_proxy", "*")
    with HTTPServer(("127.0.0.1", 0), Handler) as running:
        threading.Thread(target=running.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{running.server_port}"
        running.shutdown()


def test_manifest_behind_a_redirect(server: str) -> None:
    assert [obj.metadata.name for obj in load([f"{server}/release"]).objects] == ["far"]


def test_endless_answer_is_cut_off(server: str) -> None:
    loaded = load([f"{server}/endless"])
    assert not loaded.objects
    assert "16 MiB" in loaded.problems[0]


@pytest.mark.parametrize(
    ("path", "said"),
    [
        ("/missing", "server reported status 404"),
        ("/circle", "server reported status 302"),
        ("/ftp", "redirects from http to ftp"),
        ("/cut", "ended its answer early"),
        ("/a b", "unable to read URL"),
    ],
)
def test_what_cannot_be_read(server: str, path: str, said: str) -> None:
    with pytest.raises(OrchestraError, match=said):
        load([server + path])


@pytest.mark.parametrize("login", ["ada:sw0rd", "127.0.0.1:1/sw0rd"])
def test_a_login_is_refused_and_not_printed(server: str, login: str) -> None:
    with pytest.raises(OrchestraError, match="cannot have a login") as refused:
        load([server.replace("//", f"//{login}@")])
    assert "sw0rd" not in str(refused.value)
