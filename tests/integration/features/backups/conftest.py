"""Places for backups: a folder, and a real S3 server with TLS that checks signatures."""

import ssl
import subprocess

import pytest

from orchestra.cli.flags import parse
from orchestra.features.backups.commands.backup_flags import S3_FLAGS, location_of
from tests.integration.installed_tools import program


class Where:
    def __init__(self, text, *flags):
        self.text, self.flags = text, flags
        self.words = " ".join((text, *flags))
        self.location = location_of(text, parse(S3_FLAGS, flags).options)


@pytest.fixture
def folder(tmp_path):
    return Where(str(tmp_path / "backups"))


@pytest.fixture
def bucket(tmp_path):
    line = [program("s3"), "backups", "tester", "the/secret+key"]
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        endpoint, certificate = server.stdout.readline().split()
        (tmp_path / "s3.crt").write_text(ssl.DER_cert_to_PEM_cert(bytes.fromhex(certificate)))
        (tmp_path / "s3").write_text("AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=the/secret+key\n")
        yield Where(
            "s3://backups/at/home",
            f"--s3-endpoint={endpoint}",
            f"--s3-ca-file={tmp_path}/s3.crt",
            f"--s3-credentials-file={tmp_path}/s3",
        )
        server.kill()


@pytest.fixture(params=["folder", "bucket"])
def where(request):
    return request.getfixturevalue(request.param)
