"""Runs the code of an earlier commit beside this checkout's, in the same virtual environment.

The tests of released versions and the start-up benchmark use it.
"""

import compileall
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version as installed_version
from pathlib import Path

from scripts.installer.programs import ROOT, TOOLS

_CHECKOUT_VARIABLE = "ORCHESTRA_TEST_RELEASED_CODE"


def code_of(revision: str) -> Path:
    """Returns a folder with a commit's source, ready to run. Raises: RuntimeError if this clone lacks it.

    Generating and compiling it takes several seconds, so the folder is kept in the tools' cache.
    """
    commit = commit_of(revision)
    generator = installed_version("grpcio-tools")
    folder = TOOLS / "released" / f"{commit[:8]}-{sys.implementation.cache_tag}-protoc-{generator}"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with (folder.parent / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / "complete").exists():
            shutil.rmtree(folder, ignore_errors=True)
            _build(commit, folder)
            (folder / "complete").touch()
    return folder


def commit_of(revision: str) -> str:
    """Returns the commit's hash. A branch name cannot be the cache's key, because the branch moves."""
    command = ["git", "rev-parse", "--verify", f"{revision}^{{commit}}"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if found.returncode:
        raise RuntimeError(
            f"this clone lacks the commit {revision}: run `git fetch --unshallow` ({found.stderr.strip()})"
        )
    return found.stdout.strip()


def _build(commit: str, folder: Path) -> None:
    """Takes a commit from the repository's history, generates its protobuf modules, and compiles it."""
    command = ["git", "archive", commit, "orchestra", "agents", "protos"]
    archive = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True)
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    protos = sorted(str(path) for path in (folder / "protos").rglob("*.proto"))
    options = f"-I{folder / 'protos'}", f"--python_out={folder}", f"--grpc_python_out={folder}"
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *protos], check=True)
    if not compileall.compile_dir(folder, quiet=1):
        raise RuntimeError(f"this Python cannot compile the commit {commit}")


@contextmanager
def running_code_of(checkout: Path) -> Iterator[None]:
    """Makes the processes that start in the block run this checkout's code, and cache its bytecode."""
    before = os.environ.copy()
    os.environ["PYTHONPATH"] = f"{checkout}:{checkout / 'agents'}"
    os.environ[_CHECKOUT_VARIABLE] = str(checkout)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


def is_released_code_running() -> bool:
    """Whether new processes run other code than this one, because of `running_code_of`."""
    return _CHECKOUT_VARIABLE in os.environ
