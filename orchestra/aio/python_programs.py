"""Runs pip and other programs with the Python that runs Orchestra.

It also computes the platform tags and environment markers with which pip selects packages for a container
image or another machine.
"""

import asyncio
import importlib.util
import json
import sys
from collections.abc import Mapping
from pathlib import Path

from orchestra.base.errors import OrchestraError

# The platform tags that wheels had before PEP 600. The key 17 stands for glibc 2.17.
LEGACY_MANYLINUX_TAGS = {17: "manylinux2014", 12: "manylinux2010", 5: "manylinux1"}
# A program that runs pip. Its first two arguments are JSON: further entries for the import path, and
# environment markers (PEP 508) that replace this machine's.
# pip's --platform chooses the wheels, but pip still evaluates markers for its own machine, and has no option
# for them. On Windows it would omit Linux-only dependencies, and fail to find Windows-only ones for Linux.
_RUN_PIP = """
import json, runpy, sys
sys.path[:0] = json.loads(sys.argv.pop(1))
from pip._vendor.packaging import markers
values = {**markers.default_environment(), **json.loads(sys.argv.pop(1))}
markers.default_environment = values.copy
runpy.run_module("pip", run_name="__main__", alter_sys=True)
"""


async def run_python(*arguments: str, cwd: Path | None = None) -> str:
    """Runs Python with these arguments. Returns "" on success, or else the last 4,000 bytes of its output.

    Cancelling kills the program.
    """
    # -P keeps the working directory out of sys.path, so that files there cannot shadow imported modules.
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", *arguments),
        cwd=cwd,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if not process.returncode:
        return ""
    return output[-4000:].decode(errors="replace").rstrip() or f"exit code {process.returncode}"


def linux_markers(machine: str, version: str) -> dict[str, str]:
    """Returns the environment markers (PEP 508) of a Python `version` such as "3.12" on Linux.

    `machine` is the CPU architecture, such as "x86_64".
    """
    return {
        "implementation_name": "cpython",
        "implementation_version": f"{version}.0",
        "os_name": "posix",
        "platform_machine": machine,
        "platform_python_implementation": "CPython",
        "platform_system": "Linux",
        "python_full_version": f"{version}.0",
        "python_version": version,
        "sys_platform": "linux",
    }


def wheel_platform_tags(machine: str, libc: str, version: tuple[int, ...]) -> list[str]:
    """Returns the platform tags of compatible wheels, the most specific first.

    `machine` is the CPU architecture. `libc` is "musl" or else means glibc, and `version` is its (major,
    minor).
    """
    major, newest_minor = version
    family = "musllinux" if libc == "musl" else "manylinux"
    names = []
    for minor in range(newest_minor, -1, -1):
        names.append(f"{family}_{major}_{minor}")
        if family == "manylinux" and minor in LEGACY_MANYLINUX_TAGS:
            names.append(LEGACY_MANYLINUX_TAGS[minor])
    return [f"{name}_{machine}" for name in (*names, "linux")]


async def run_pip(
    subcommand: str,
    *arguments: str,
    needed_by: str,
    cwd: Path | None = None,
    markers: Mapping[str, str] | None = None,
) -> str:
    """Runs a pip command, and returns "" on success or else the end of its output.

    `markers` are the environment markers of the machine that the packages are for, if that is not this one.

    Raises: OrchestraError if there is no pip. Its message names `needed_by` as the thing that needs pip.
    """
    import_path = [] if importlib.util.find_spec("pip") else [_pip_of_ensurepip(needed_by)]
    quiet = "--quiet", "--no-input", "--disable-pip-version-check"
    pip_arguments: tuple[str, ...] = ("-m", "pip")
    if markers or import_path:
        pip_arguments = ("-c", _RUN_PIP, json.dumps(import_path), json.dumps(markers or {}))
    return await run_python(*pip_arguments, subcommand, *quiet, *arguments, cwd=cwd)


def _pip_of_ensurepip(needed_by: str) -> str:
    """Returns the path of the wheel from which `python -m venv` installs pip. pip can run from that file.

    The environments of `orchestra install`, pipx and uv have no pip of their own. Raises: OrchestraError.
    """
    import sysconfig

    # Debian and Fedora keep the wheel outside the standard library, in WHEEL_PKG_DIR.
    folders = (
        sysconfig.get_config_var("WHEEL_PKG_DIR"),
        Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled"),
    )
    for folder in filter(None, folders):
        if wheels := sorted(Path(folder).glob("pip-*.whl")):
            return str(wheels[-1])
    raise OrchestraError(
        f"{needed_by} needs pip: install the package python3-venv, or run `{sys.executable} -m ensurepip`"
    )
