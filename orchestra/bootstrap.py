"""Runs `orchestra install` from a wheel or a checkout, on a machine that has only Python 3.9 or newer.

It downloads the locked Python if it can, has pip install Orchestra into a temporary virtual environment, and
runs the command from there. `orchestra install` copies itself to /opt/orchestra, so that environment is
removed afterwards.
"""

import contextlib
import email
import importlib.util
import os
import platform
import shutil
import signal
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from orchestra.locked import (
    AUTHORITY_FILES,
    LIBRARIES_FILE,
    PYTHON_FILE,
    RE2,
    conda,
    has_binary_builds,
    read_own,
)

_OLDEST_PYTHON = (3, 11)
_INSTALL_VENV = "apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq python3-venv"
# `orchestra install` compiles the modules that it copies.
_PIP_INSTALL = ["-I", "-m", "pip", "install", "--no-cache-dir", "--no-compile"]
_PACK_PYTHON = """
import pathlib, sys
source, packages, prefix, archive = sys.argv[1:]
sys.path.insert(0, source)
from orchestra.locked.conda_packages import pack_python
pack_python(pathlib.Path(packages), prefix, pathlib.Path(archive))
"""


class _StepFailed(Exception):
    """Its message has the end of a command's output."""


def _offer_venv(arguments: list[str]) -> None:
    """Installs Python's module ensurepip, which Debian and Ubuntu leave out of the package python3."""
    problem = "Orchestra's libraries are installed with pip, which is in the package python3-venv"
    if not shutil.which("apt-get"):
        sys.exit(f"error: {problem} or python3-pip: install that")
    if not {"--yes", "-y"} & set(arguments):
        if not sys.stdin.isatty():
            sys.exit(f"error: {problem}: install that, or add --yes")
        print(f"{problem}.\nInstall it now? [Y/n] ", end="", flush=True)
        if sys.stdin.readline().lower() not in ("\n", "y\n", "yes\n"):
            sys.exit("error: nothing is installed")
    print("installing python3-venv", flush=True)
    _run(["sh", "-c", _INSTALL_VENV])


def _run(command: list[str]) -> None:
    """Runs a command without showing its output."""
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
    )
    if done.returncode:
        raise _StepFailed(done.stdout[-4000:].decode(errors="replace").rstrip())


def _remove_bytecode(checkout: Path) -> None:
    """Python has cached the bytecode of `__main__.py`, in a folder that may now belong to root."""
    cached = Path(importlib.util.cache_from_source(f"{checkout}/orchestra/__main__.py"))
    # The checkout may be read-only, and the folder may have other files.
    with contextlib.suppress(OSError):
        cached.unlink()
        cached.parent.rmdir()


def _has_binary_builds() -> bool:
    libc, release = platform.libc_ver()
    version = tuple(int(part) for part in release.split(".")[:2] if part.isdigit())
    return sys.maxsize > 2**32 and has_binary_builds(platform.machine(), libc, version)


def _new_environment(python: str, folder: str) -> str:
    """Creates a virtual environment with pip, unless it exists. Returns its Python."""
    if not os.path.exists(folder):
        # Without -I, Python would look for modules in the working directory, to which others may write.
        _run([python, "-I", "-m", "venv", folder])
    return f"{folder}/bin/python"


def _download_python(source: Path, folder: str) -> str:
    """Unpacks the locked Python in the temporary folder, and returns its executable."""
    prefix = f"{folder}/python"
    packages = Path(prefix, conda.PACKAGES_FOLDER)
    print("downloading Orchestra's own Python", flush=True)
    try:
        conda.download(conda.packages_for(read_own(PYTHON_FILE), platform.machine()), packages)
    except (conda.DownloadError, OSError) as error:
        raise _StepFailed(str(error)) from error
    unpacker = sys.executable
    if sys.version_info < (3, 14):
        unpacker = _new_environment(sys.executable, f"{folder}/system")
        _run([unpacker, *_PIP_INSTALL, "--only-binary=:all:", "backports.zstd>=1,<2"])
    archive = f"{folder}/python.tar.gz"
    _run([unpacker, "-I", "-B", "-c", _PACK_PYTHON, str(source), str(packages), prefix, archive])
    _run(["tar", "-xzf", archive, "-C", prefix])
    os.unlink(archive)
    # pip has to trust the machine's certificate authorities, which may include a company's own.
    for authorities in filter(os.path.isfile, AUTHORITY_FILES):
        shutil.copyfile(authorities, f"{prefix}/ssl/cacert.pem")
    return f"{prefix}/bin/python3"


def _install(python: str, source: Path, options: list[str]) -> None:
    """Installs a wheel or a checkout with its libraries."""
    pip = [python, *_PIP_INSTALL, *options]
    if source.is_dir() or _has_binary_builds():
        _run([*pip, str(source)])
        return
    # The wheel may have been built on another kind of machine, and then requires what this one cannot have.
    with zipfile.ZipFile(source) as wheel:
        (name,) = (each for each in wheel.namelist() if each.endswith(".dist-info/METADATA"))
        requirements = email.message_from_bytes(wheel.read(name)).get_all("Requires-Dist", [])
    _run([*pip, *(each for each in requirements if not each.startswith(RE2))])
    _run([*pip, "--no-deps", str(source)])


def prepare(source: Path, folder: str, command: str) -> str:
    """Installs Orchestra in the temporary folder, with the locked versions if it can. Returns its Python."""
    is_new_enough = sys.version_info >= _OLDEST_PYTHON
    # The Pythons to try, by the folder of their virtual environment.
    pythons = {}
    why_not = "conda-forge has none for this machine"
    if _has_binary_builds() and not (is_new_enough and command == "uninstall"):
        try:
            pythons[f"{folder}/locked"] = _download_python(source, folder)
        except _StepFailed as error:
            why_not = f"none can be downloaded: {error}"
    if is_new_enough:
        pythons[f"{folder}/system"] = sys.executable
    if not pythons:
        sys.exit(
            f"error: Orchestra needs Python 3.11 or newer, and {why_not}\n"
            f"Install the distribution's package python3.11 or a later one, and run this command with it."
        )
    constraints = Path(folder, "constraints.txt")
    constraints.write_text(read_own(LIBRARIES_FILE))
    print("installing Orchestra's libraries with pip", flush=True)
    for environment, base in pythons.items():
        # pip's output does not matter yet: the last attempt, below, shows a lasting problem.
        with contextlib.suppress(_StepFailed):
            python = _new_environment(base, environment)
            _install(python, source, ["--only-binary=:all:", f"--constraint={constraints}"])
            return python
    # Some library lacks a wheel in its locked version. `orchestra install` reports what it gets instead.
    python = _new_environment(base, environment)
    _install(python, source, [])
    return python


def _run_from(source: Path, arguments: list[str]) -> int:
    if arguments[:1] not in (["install"], ["uninstall"]):
        sys.exit(f"usage: sudo python3 {sys.argv[0]} install|uninstall [options]")
    if sys.platform != "linux" or os.geteuid():
        sys.exit(f"error: only root on Linux can do this: run `sudo python3 {sys.argv[0]} {arguments[0]}`")
    if importlib.util.find_spec("ensurepip") is None:
        _offer_venv(arguments)
    # SIGTERM then removes the temporary folder too, as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # `orchestra install` writes a user's files with that user's permissions, and may import modules
    # meanwhile. So every user may read the temporary environment.
    os.umask(0o022)
    # /tmp may be in memory or forbid programs, whereas Orchestra has to run from /opt anyway.
    os.makedirs("/opt", exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".orchestra-", dir="/opt") as folder:
        os.chmod(folder, 0o755)
        if source.is_dir():
            _remove_bytecode(source)
            # pip builds inside the checkout, where it would leave files that belong to root.
            unneeded = shutil.ignore_patterns(".*", "__pycache__", "node_modules", "*.egg-info")
            # The checkout may have private files.
            os.mkdir(f"{folder}/private", 0o700)
            copy = shutil.copytree(source, f"{folder}/private/source", symlinks=True, ignore=unneeded)
            shutil.rmtree(f"{copy}/build", ignore_errors=True)
            source = Path(copy)
        python = prepare(source, folder, arguments[0])
        return subprocess.call([python, "-I", "-m", "orchestra", *arguments])


def main(source: Path, arguments: list[str]) -> int:
    """Runs `orchestra ARGUMENTS` from `source`, a wheel or a checkout. Returns the exit code."""
    try:
        return _run_from(source, arguments)
    except _StepFailed as failure:
        sys.exit(f"{failure}\nerror: this step has failed, and Orchestra is not changed")
    except KeyboardInterrupt:
        return 130
