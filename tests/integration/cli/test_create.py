"""Creating a TLS Secret from the files that openssl makes."""

import base64
import subprocess
from pathlib import Path

import pytest

from tests.needs import needs
from tests.unit.cli.test_create import made, refused


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    (tmp_path / "conf").mkdir()
    (tmp_path / "conf" / "a.conf").write_text("one\ntwo\n")
    (tmp_path / "conf" / "b.bin").write_bytes(b"\xff\x00")
    (tmp_path / "some.env").write_text("\ufeff# a comment\n\n  MODE=fast=yes\nFROM_OUTSIDE\nEMPTY=\r\n")
    return tmp_path


def _certificate(folder: Path, name: str) -> tuple[str, str]:
    key, cert = str(folder / f"{name}.key"), str(folder / f"{name}.crt")
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
               "-nodes", "-subj", "/CN=web", "-days", "2", "-keyout", key, "-out", cert]  # fmt: skip
    subprocess.run(command, check=True, capture_output=True)
    return cert, key


@needs("openssl")
async def test_tls_secret_needs_a_matching_pair(tmp_path: Path) -> None:
    cert, key = _certificate(tmp_path, "one")
    _, other = _certificate(tmp_path, "two")
    found = await made("create", "secret", "tls", "web", f"--cert={cert}", f"--key={key}")
    assert found["type"] == "kubernetes.io/tls"
    assert base64.b64decode(found["data"]["tls.crt"]) == Path(cert).read_bytes()
    said = await refused("create", "secret", "tls", "web", f"--cert={cert}", f"--key={other}")
    assert f"the private key in {other} does not match the certificate in {cert}" in said
    said = await refused("create", "secret", "tls", "web", f"--cert={key}", f"--key={cert}")
    assert "are not a certificate and its private key" in said
