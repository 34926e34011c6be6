"""Runs the owner's program that adds and removes nodes."""

import asyncio
import contextlib
import json
import os
import signal
import tempfile
from collections.abc import Mapping, Sequence
from typing import Any, Final

from orchestra.base.log import get_logger

log = get_logger("demand")

# So much of the end of the program's output goes to the log, and so much of its last line into an event.
_LOGGED_BYTES: Final = 4096
_SHOWN_CHARACTERS: Final = 300
# A program that was told to end is killed after this time.
_GRACE_SECONDS: Final = 2.0
# The master's own settings, which may be secret, and its line to systemd.
_HIDDEN: Final = ("ORCHESTRA_MASTER_", "ORCHESTRA_JOIN", "NOTIFY_SOCKET", "WATCHDOG_")


async def run_program(command: Sequence[str], request: Mapping[str, Any], timeout_seconds: float) -> str:
    """Runs the program with a request on its standard input. Returns what went wrong, or "".

    When the time is over or the call is cancelled, the program ends with its process group.
    """
    # With pipes, a daemon that the program has started would hold up the end of the run.
    try:
        with tempfile.TemporaryFile() as given, tempfile.TemporaryFile() as output:
            given.write(json.dumps(request).encode() + b"\n")
            given.seek(0)
            starting = asyncio.create_subprocess_exec(
                *command,
                stdin=given,
                stdout=output,
                stderr=output,
                env={name: value for name, value in os.environ.items() if not name.startswith(_HIDDEN)},
                start_new_session=True,
            )
            problem = await _wait(await _started(asyncio.create_task(starting)), timeout_seconds)
            output.seek(max(0, output.seek(0, os.SEEK_END) - _LOGGED_BYTES))
            said = output.read(_LOGGED_BYTES).decode(errors="replace").strip()
    except OSError as error:
        return f"the program could not be run: {error}"
    if problem:
        log.warning("the node provider has failed", why=problem, output=said)
    else:
        log.info("the node provider has succeeded", output=said)
    last = said.rpartition("\n")[2].strip()[:_SHOWN_CHARACTERS]
    return f"{problem}: {last}" if problem and last else problem


async def _started(starting: asyncio.Task[asyncio.subprocess.Process]) -> asyncio.subprocess.Process:
    """Waits for a start. A cancelled start would kill the program without its children."""
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        await _end(await starting)
        raise


async def _wait(process: asyncio.subprocess.Process, timeout_seconds: float) -> str:
    try:
        async with asyncio.timeout(timeout_seconds):
            code = await process.wait()
    except TimeoutError:
        return f"the program did not end within {timeout_seconds:g}s"
    finally:
        if process.returncode is None:
            await _end(process)
    if code < 0:
        return f"the program was ended by signal {-code}"
    return f"the program exited with {code}" if code else ""


async def _end(process: asyncio.subprocess.Process) -> None:
    try:
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, signal.SIGTERM)
            async with asyncio.timeout(_GRACE_SECONDS):
                await process.wait()
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    await process.wait()
