"""Installed from a source distribution, with the oldest packages that it allows, every program can be loaded."""

import os
import re
import shutil
import subprocess
import sys
from importlib.metadata import requires
from pathlib import Path

import pytest

import orchestra
import orchestra.pb

pytestmark = pytest.mark.online

ROOT = Path(__file__).resolve().parents[2]
SDIST = "import sys, setuptools.build_meta as backend; backend.build_sdist(sys.argv[1])"
PROGRAMS = "import orchestra.client, orchestra.master.embedded_backend, orchestra.api.etcd.server, orchestra_agent.main"


def oldest() -> dict[str, str]:
    """The lowest version allowed of each package that the installed programs import."""
    needed = [line for line in requires("orchestra-cluster") or () if "extra ==" not in line]
    return dict(re.match(r"([\w-]+).*>=([\d.]+)", line).groups() for line in needed)


def test_generated_code_takes_every_version_that_is_allowed() -> None:
    """It refuses any that is older than what it says of itself."""
    allowed, generated = oldest(), Path(orchestra.pb.__path__[0])
    messages = "".join(path.read_text() for path in generated.glob("*_pb2.py"))
    services = "".join(path.read_text() for path in generated.glob("*_pb2_grpc.py"))
    assert set(re.findall(r"Protobuf Python Version: ([\d.]+)", messages)) == {allowed["protobuf"]}
    assert set(re.findall(r"GRPC_GENERATED_VERSION = '([\d.]+)'", services)) == {allowed["grpcio"]}


@pytest.mark.exhaustive
def test_the_oldest_packages_do(tmp_path: Path) -> None:
    # pip reads 0 as "do not compile". Unlike the flag, the variable also reaches the environment of the build.
    environment = {**os.environ, "PIP_COMPILE": "0"}

    def run(*words: str, at: Path = tmp_path) -> str:
        done = subprocess.run(words, cwd=at, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    names = run("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", at=ROOT).split("\0")
    for name in filter(None, names):
        if (ROOT / name).is_file():
            (tmp_path / "source" / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, tmp_path / "source" / name)
    run(sys.executable, "-m", "venv", "--without-pip", "installed")
    python = str(tmp_path / "installed" / "bin" / "python")
    pip = (
        sys.executable,
        "-m",
        "pip",
        "--python",
        python,
        "install",
        "--quiet",
        "--disable-pip-version-check",
    )
    pins = [
        f"{name}=={version}" for name, version in oldest().items() if name.startswith(("grpcio", "proto"))
    ]
    run(*pip, "setuptools>=77", f"grpcio-tools=={oldest()['grpcio']}", *pins)
    run(python, "-c", SDIST, str(tmp_path), at=tmp_path / "source")
    (archive,) = tmp_path.glob("*.tar.gz")
    run(*pip, str(archive), *pins)
    run(python, "-W", "error", "-c", PROGRAMS)
    said = run(str(tmp_path / "installed" / "bin" / "orchestra"), "version", "--client")
    assert said == f"Client Version: v{orchestra.__version__}\n"
