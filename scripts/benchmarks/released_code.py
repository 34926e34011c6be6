"""Runs the code of an earlier commit beside this checkout's, in the same virtual environment."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def extract(commit: str, folder: Path) -> None:
    """Writes a commit's source into an empty folder, and generates its messages. Raises: RuntimeError."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise RuntimeError(f"this clone lacks the commit {commit}: run `git fetch --unshallow`")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    protos = sorted(str(path) for path in (folder / "protos").rglob("*.proto"))
    options = f"-I{folder / 'protos'}", f"--python_out={folder}", f"--grpc_python_out={folder}"
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *protos], check=True)


@contextmanager
def running_code_of(checkout: Path) -> Iterator[None]:
    """Makes the processes that start in the block run this checkout's code, and cache its bytecode."""
    before = os.environ.copy()
    os.environ["PYTHONPATH"] = f"{checkout}:{checkout / 'agents'}"
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)
