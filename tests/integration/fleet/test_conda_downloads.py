"""Downloading locked packages from a server of the test's own."""

import hashlib
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from orchestra.locked.conda import CHANNEL_VARIABLE, CondaPackage, DownloadError, download

CONTENT = b"package"
PACKAGE = CondaPackage("noarch/a-1-0.conda", hashlib.sha256(CONTENT).hexdigest())


@pytest.fixture
def channel(monkeypatch):
    """Returns a list for the (status, body) of the next responses, and one that gets the requests' logins."""
    responses, logins = [], []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            logins.append(self.headers["Authorization"])
            status, body = responses.pop(0)
            self.send_response(status)
            self.send_header("Content-Length", str(len(CONTENT)))
            self.end_headers()
            self.wfile.write(body)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        monkeypatch.setenv("no_proxy", "*")
        monkeypatch.setenv(CHANNEL_VARIABLE, f"http://me:s%40cret@127.0.0.1:{server.server_port}/")
        yield responses, logins
        server.shutdown()


def test_a_busy_server_and_a_broken_transfer_are_tried_again(channel, tmp_path):
    responses, logins = channel
    responses += [(503, CONTENT), (200, CONTENT[:3]), (200, CONTENT)]
    download([PACKAGE], tmp_path / "new")
    assert (tmp_path / "new/a-1-0.conda").read_bytes() == CONTENT
    assert logins == ["Basic bWU6c0BjcmV0"] * 3


@pytest.mark.parametrize(
    ("response", "words"), [((404, CONTENT), "status 404"), ((200, b"changed"), "wrong checksum")]
)
def test_a_missing_or_changed_package_fails_at_once_without_showing_the_password(
    channel, tmp_path, response, words
):
    channel[0].append(response)
    with pytest.raises(DownloadError, match=words) as failure:
        download([PACKAGE], tmp_path / "new")
    assert "cret" not in str(failure.value)
    assert list((tmp_path / "new").iterdir()) == []


def test_a_channel_that_is_no_url(monkeypatch, tmp_path):
    monkeypatch.setenv(CHANNEL_VARIABLE, "conda-forge")
    with pytest.raises(DownloadError, match="must be a URL"):
        download([PACKAGE], tmp_path / "new")
