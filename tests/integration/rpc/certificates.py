"""Certificate authorities for tests."""

import subprocess
from pathlib import Path
from typing import NamedTuple

from tests.needs import require

_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes")


class Pair(NamedTuple):
    """A certificate and its key, as PEM."""

    certificate: bytes
    key: bytes


class Authority:
    """Signs certificates. `certificate`: its own, as PEM."""

    def __init__(self, folder: Path, name: str) -> None:
        self._files = folder / name
        openssl("req", "-x509", *_KEY, "-keyout", f"{self._files}.key", "-out", f"{self._files}.crt",
                "-days", "30", "-subj", f"/CN={name}")  # fmt: skip
        self.certificate = Path(f"{self._files}.crt").read_bytes()

    def sign(self, names: str, *, days: int = 30) -> Pair:
        """A certificate for names such as "IP:127.0.0.1,DNS:localhost". days: 0 for one that has expired."""
        files = self._files.with_name("signed")
        extensions = Path(f"{files}.ext")
        extensions.write_text(f"subjectAltName={names}\nextendedKeyUsage=serverAuth,clientAuth\n")
        openssl("req", *_KEY, "-keyout", f"{files}.key", "-out", f"{files}.csr", "-subj", "/CN=signed")
        openssl("x509", "-req", "-in", f"{files}.csr", "-CA", f"{self._files}.crt", "-CAkey", f"{self._files}.key",
                "-CAcreateserial", "-extfile", str(extensions), "-days", str(days), "-out", f"{files}.crt")  # fmt: skip
        return Pair(Path(f"{files}.crt").read_bytes(), Path(f"{files}.key").read_bytes())


def openssl(*arguments: str) -> None:
    """Runs an openssl command."""
    require("openssl")
    subprocess.run(["openssl", *arguments], check=True, capture_output=True, timeout=60)
