"""The work for one backup, which a child process of the master does.

A trial takes as much memory as the store, and a mounted folder can hang: neither may reach the master.
"""

import asyncio
import contextlib
import pickle
import sys
from dataclasses import dataclass
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.master.backups.plan import Backup
from orchestra.master.backups.settings import Location

_EXIT_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class Job:
    """file: the new backup, in a folder that the job may use. due: the time that it is for."""

    file: Path
    backup: Backup
    due: int
    location: Location
    keep: int
    key_file: Path


@dataclass(frozen=True, slots=True)
class Outcome:
    """backup: stored and tried. warning: why older ones are not deleted."""

    backup: Backup
    warning: str = ""


async def run_in_child(job: Job) -> Outcome:
    """Cancelling kills the child. Raises: OrchestraError, OSError."""
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", "orchestra.master.backups.worker"),
        stdin=pipe,
        stdout=pipe,
        # Ctrl-C is for the master.
        start_new_session=True,
    )
    assert child.stdin is not None
    assert child.stdout is not None
    try:
        child.stdin.write(pickle.dumps(job))
        answer = await child.stdout.read()
        code = await child.wait()
    finally:
        child.stdin.close()
        if child.returncode is None:
            # It may have ended just now, or hang in a mount where no signal reaches it.
            with contextlib.suppress(ProcessLookupError, TimeoutError):
                child.kill()
                await asyncio.wait_for(child.communicate(), _EXIT_SECONDS)
    if code:
        why = "was killed, perhaps for lack of memory" if code < 0 else "has failed: see the master's log"
        raise OrchestraError(f"the process that stores and tries it {why}")
    outcome: Outcome | str = pickle.loads(answer)
    if isinstance(outcome, str):
        raise OrchestraError(outcome)
    return outcome
