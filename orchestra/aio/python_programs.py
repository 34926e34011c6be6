"""Runs pip and other programs with the Python that runs Orchestra."""

import asyncio
import importlib.util
import sys
from pathlib import Path

from orchestra.base.errors import OrchestraError


async def python(*words: str, cwd: Path | None = None) -> str:
    """Runs Python with these arguments, and returns "" on success or else the end of its output.

    Cancelling kills the program.
    """
    # -P: the user's own modules must not hide those that the program imports.
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", *words),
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


async def pip(verb: str, *words: str, needed_by: str, cwd: Path | None = None) -> str:
    """Runs a pip command, and returns "" on success or else the end of its output.

    Raises: OrchestraError, which names `needed_by`, if pip is not installed.
    """
    if importlib.util.find_spec("pip") is None:
        raise OrchestraError(f"{needed_by} needs pip: run `{sys.executable} -m ensurepip`")
    quiet = "--quiet", "--no-input", "--disable-pip-version-check"
    return await python("-m", "pip", verb, *quiet, *words, cwd=cwd)
