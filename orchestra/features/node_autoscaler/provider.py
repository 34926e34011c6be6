"""Runs the node autoscaler's provider: the administrator's program (--node-provider) that manages machines.

The program reads one line of JSON, which asks it to add or remove nodes, and reports success by its exit
code. `docs/how-to/nodes-by-demand.md` describes the request.

Only a flag can name the program, and no API object, because it runs with the master's own permissions.
"""

import asyncio
import contextlib
import json
import os
import signal
import tempfile
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.base.log import get_logger
from orchestra.features.node_autoscaler.shapes import NodeShape

log = get_logger("demand")

# How much of the end of the program's output is logged.
_LOGGED_BYTES: Final = 4096
# How much of the output's last line goes into the description of a failure, which users see in an Event.
_SHOWN_CHARACTERS: Final = 300
# The time between SIGTERM and SIGKILL.
_GRACE_SECONDS: Final = 2.0
# Prefixes of the environment variables that the program does not inherit from the master. The first two cover
# the master's settings and the token for joining the cluster, which may be secret. The last two belong to
# systemd's sd_notify protocol, and are meant only for the master.
_HIDDEN_PREFIXES: Final = ("ORCHESTRA_MASTER_", "ORCHESTRA_JOIN", "NOTIFY_SOCKET", "WATCHDOG_")


@dataclass(frozen=True, slots=True)
class Provider:
    """The administrator's program that adds and removes machines, with its settings."""

    # Runs the program with a request. Returns "" on success, and otherwise a description of the failure.
    run: Callable[[Mapping[str, object]], Awaitable[str]]
    shapes: Sequence[NodeShape]
    # How long a node must be unneeded before it is drained.
    idle_seconds: float
    # How long the program may run, an ordered node may take to join, and a drain may last.
    timeout_seconds: float


async def run_program(command: Sequence[str], request: Mapping[str, object], timeout_seconds: float) -> str:
    """Runs the program with a request on its standard input. Returns "", or a description of the failure.

    On a timeout or a cancellation, the program's whole process group is terminated.
    """
    # Files are used instead of pipes: if the program starts a daemon, that daemon would keep a pipe open
    # after the program has exited.
    try:
        with tempfile.TemporaryFile() as input_file, tempfile.TemporaryFile() as output:
            input_file.write(json.dumps(request).encode() + b"\n")
            input_file.seek(0)
            starting = asyncio.create_subprocess_exec(
                *command,
                stdin=input_file,
                stdout=output,
                stderr=output,
                env={
                    name: value for name, value in os.environ.items() if not name.startswith(_HIDDEN_PREFIXES)
                },
                start_new_session=True,
            )
            problem = await _wait(await _wait_until_started(asyncio.create_task(starting)), timeout_seconds)
            output.seek(max(0, output.seek(0, os.SEEK_END) - _LOGGED_BYTES))
            output_tail = output.read(_LOGGED_BYTES).decode(errors="replace").strip()
    except OSError as error:
        return f"the program could not be run: {error}"
    if problem:
        log.warning("the node provider has failed", why=problem, output=output_tail)
    else:
        log.info("the node provider has succeeded", output=output_tail)
    last_line = output_tail.rpartition("\n")[2].strip()[:_SHOWN_CHARACTERS]
    return f"{problem}: {last_line}" if problem and last_line else problem


async def _wait_until_started(
    starting: asyncio.Task[asyncio.subprocess.Process],
) -> asyncio.subprocess.Process:
    """Waits until the process has started. If this wait is cancelled, terminates the process group.

    The start is shielded, because on cancellation asyncio would kill only the program, and not its children.
    """
    try:
        return await asyncio.shield(starting)
    except asyncio.CancelledError:
        await _terminate_group(await starting)
        raise


async def _wait(process: asyncio.subprocess.Process, timeout_seconds: float) -> str:
    """Waits for the program to exit. Returns "" on success, and otherwise a description of the failure."""
    try:
        async with asyncio.timeout(timeout_seconds):
            code = await process.wait()
    except TimeoutError:
        return f"the program did not end within {timeout_seconds:g}s"
    finally:
        if process.returncode is None:
            await _terminate_group(process)
    if code < 0:
        return f"the program was ended by signal {-code}"
    return f"the program exited with {code}" if code else ""


async def _terminate_group(process: asyncio.subprocess.Process) -> None:
    try:
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            os.killpg(process.pid, signal.SIGTERM)
            async with asyncio.timeout(_GRACE_SECONDS):
                await process.wait()
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    await process.wait()
