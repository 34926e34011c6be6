"""The Git repository from which Flux and Argo CD install the stack of `./scripts/soak`, and its HTTP server.

The repository has the files of the folder `repository`, and the third-party manifests.
"""

import contextlib
import gzip
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from scripts.installer.programs import ROOT
from scripts.official.cluster import LAN
from scripts.soak_test import manifests
from scripts.soak_test.images import postgres_home
from scripts.soak_test.journal import command

_HOST = f"{LAN}.1"
_PORT = 8418


class Repository:
    """The repository's working tree. Threads may share it."""

    def __init__(self, work: Path) -> None:
        self.folder = work / "git"
        self._work = work
        self._lock = threading.Lock()

    def fill(self, supplied: Path) -> str:
        """Creates the repository, or resets its files. Returns the commit."""
        command("git", "init", "--initial-branch=main", self.folder)
        placeholders = {
            "@GIT_URL@": f"http://{_HOST}:{_PORT}/stack.git",
            "@CHECKOUT@": str(ROOT),
            "@PYTHON@": sys.executable,
            "@PYTHON_HOME@": sys.base_prefix,
            "@CSI_STORAGE@": str(self._work / "csi-storage"),
            "@POSTGRES_VERSION@": postgres_home().name,
        }
        files = manifests.repository_files(supplied)
        own = Path(__file__).with_name("repository")
        for path in own.rglob("*.yaml"):
            text = path.read_text()
            for placeholder, value in placeholders.items():
                text = text.replace(placeholder, value)
            files[str(path.relative_to(own))] = text
        shutil.copytree(supplied / manifests.CHART, self.folder / "cert-manager", dirs_exist_ok=True)
        return self.commit(files)

    def commit(self, files: Mapping[str, str | None]) -> str:
        """Writes files, deletes those whose text is None, and returns the new commit."""
        with self._lock:
            for name, text in files.items():
                path = self.folder / name
                path.parent.mkdir(parents=True, exist_ok=True)
                if text is None:
                    path.unlink()
                else:
                    path.write_text(text)
            self._git("add", "--all")
            self._git("commit", "--allow-empty", "--message=Change the stack")
            return self.head()

    def head(self) -> str:
        """Returns the newest commit."""
        return self._git("rev-parse", "HEAD")

    def _git(self, *words: str) -> str:
        author = ("-c", "user.name=soak", "-c", "user.email=soak@example.org")
        return command("git", "-C", self.folder, *author, *words)


@contextlib.contextmanager
def serving(folder: Path) -> Iterator[None]:
    """Serves a repository for reading during the `with` block. Source: gitprotocol-http(5)."""

    def upload_pack(*flags: str, request: bytes = b"") -> bytes:
        words = ["git", "upload-pack", "--stateless-rpc", *flags, str(folder)]
        # It reports an error when a client ends the negotiation early, as shallow clones do.
        return subprocess.run(words, input=request, capture_output=True, check=False).stdout

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._respond(
                "advertisement", b"001e# service=git-upload-pack\n0000" + upload_pack("--advertise-refs")
            )

        def do_POST(self) -> None:
            request = self.rfile.read(int(self.headers["Content-Length"]))
            if self.headers["Content-Encoding"] == "gzip":
                request = gzip.decompress(request)
            self._respond("result", upload_pack(request=request))

        def _respond(self, kind: str, body: bytes) -> None:
            self.send_response_only(200)
            self.send_header("Content-Type", f"application/x-git-upload-pack-{kind}")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    with ThreadingHTTPServer((_HOST, _PORT), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
