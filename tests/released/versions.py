"""The released versions: the data that each has left, and its code for tests that run it."""

import compileall
import fcntl
import shutil
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import version as installed_version
from pathlib import Path

import pytest

from scripts.programs import ROOT, TOOLS

RELEASED = ROOT / "tests" / "testdata" / "released"
# The commit of each release, oldest first.
COMMITS = {"0.3.0": "cc5876a1", "0.4.0": "59b1a1ee", "0.5.0": "559652d3"}
VERSIONS = list(COMMITS)


def is_at_least(version: str, oldest: str) -> bool:
    """Whether a release is `oldest` or a later one."""
    return VERSIONS.index(version) >= VERSIONS.index(oldest)


def live_versions(oldest: str = VERSIONS[0]) -> Iterator[object]:
    """Yields the parameters of a test that runs a cluster. All releases but the newest are `exhaustive`."""
    for version in VERSIONS[VERSIONS.index(oldest) : -1]:
        yield pytest.param(version, marks=pytest.mark.exhaustive)
    yield VERSIONS[-1]


def old_code(version: str) -> Path:
    """Returns a folder with a release's source, ready to run in this virtual environment.

    Generating and compiling it takes as much CPU time as a test does, so the folder is kept in the tools' cache.
    """
    commit = COMMITS[version]
    generator = installed_version("grpcio-tools")
    folder = TOOLS / "released" / f"{commit}-{sys.implementation.cache_tag}-protoc-{generator}"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            shutil.rmtree(folder, ignore_errors=True)
            _build(version, folder)
            (folder / "complete").touch()
    return folder


def _build(version: str, folder: Path) -> None:
    """Takes a release from the repository's history, generates its protobuf modules, and compiles it."""
    commit = COMMITS[version]
    command = ["git", "archive", commit, "orchestra", "agents", "protos"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    assert archive.returncode == 0, (
        f"commit {commit}, which {version} was released from, is not in this clone: "
        f"run `git fetch --unshallow` ({archive.stderr.decode().strip()})"
    )
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    protos = sorted(str(path) for path in (folder / "protos").rglob("*.proto"))
    options = f"-I{folder / 'protos'}", f"--python_out={folder}", f"--grpc_python_out={folder}"
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *protos], check=True)
    assert compileall.compile_dir(folder, quiet=1)
