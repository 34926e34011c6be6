"""Installs Keycloak from Maven Central, and does the slow parts of its first start.

It builds the server, and creates a database with an administrator, of which each test run takes a copy.
"""

import hashlib
import os
import shutil
import tempfile
import urllib.request
from pathlib import Path

from scripts.installer.programs import EXTERNAL_TOOLS, TOOLS
from scripts.installer.steps import NotInstalled, make_once, run, say

HOME = TOOLS / "keycloak"
DATABASE = HOME / "data/h2/keycloakdb.mv.db"
# The name and the password of the administrator.
ADMIN = "admin"
# A short-lived JVM is faster without the optimizing compiler.
JAVA_OPTIONS = {"JAVA_OPTS": "-Xmx768m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC"}

# The version, and the SHA-256 of its archive.
_RELEASE = EXTERNAL_TOOLS / "keycloak" / "release.txt"
_REPOSITORY = os.environ.get("ORCHESTRA_MAVEN_REPOSITORY") or "https://repo.maven.apache.org/maven2"
_ARTIFACT = "keycloak-quarkus-dist"


def install() -> None:
    make_once(HOME.name, [_RELEASE], _make)


def _make() -> None:
    if not shutil.which("java"):
        raise NotInstalled("Keycloak needs Java 17 or later: ./scripts/install java")
    version, digest = _RELEASE.read_text().split()
    say(f"fetching Keycloak {version} from Maven Central into {HOME}, and building it (once)")
    with tempfile.TemporaryDirectory(dir=TOOLS) as work:
        archive = Path(work, "keycloak.tar.gz")
        url = f"{_REPOSITORY}/org/keycloak/{_ARTIFACT}/{version}/{_ARTIFACT}-{version}.tar.gz"
        _download(url, archive, digest)
        shutil.rmtree(HOME, ignore_errors=True)
        HOME.mkdir()
        run("tar", "-xzf", archive, "-C", HOME, "--strip-components=1", "--no-same-owner")
    environment = {**os.environ, **JAVA_OPTIONS, "ADMIN": ADMIN, "KC_CACHE": "local"}
    run(HOME / "bin/kc.sh", "build", "--db=dev-file", env=environment)
    credentials = ("--username:env", "ADMIN", "--password:env", "ADMIN")
    run(HOME / "bin/kc.sh", "bootstrap-admin", "user", "--optimized", *credentials, env=environment)


def _download(url: str, path: Path, digest: str) -> None:
    try:
        with urllib.request.urlopen(url, timeout=120) as response, path.open("wb") as file:
            shutil.copyfileobj(response, file)
    except OSError as error:
        raise NotInstalled(f"cannot download {url}: {error}") from None
    with path.open("rb") as file:
        if hashlib.file_digest(file, "sha256").hexdigest() != digest:
            raise NotInstalled(f"{url} does not have the checksum in {_RELEASE}")
