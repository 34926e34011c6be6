"""Hands the storing and the trial restore of one backup to a child process of the master.

A trial takes as much memory as the store, and a mounted folder can hang. Neither may affect the master.
"""

import asyncio
import contextlib
import pickle
import sys
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.master.backups.plan import Backup
from orchestra.master.backups.settings import Location

_EXIT_SECONDS = 5.0


@dataclass(frozen=True, slots=True)
class Job:
    """Everything that the child process needs to store and try one backup."""

    # The new backup. The job may use the folder that it is in as scratch space.
    file: Path
    backup: Backup
    # The scheduled time that the backup is taken for.
    due: int
    location: Location
    keep: int
    key_file: Path


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a job that has succeeded."""

    # The backup that was stored and restored on trial.
    backup: Backup
    # Why older backups were not deleted, or "" if nothing prevented it.
    warning: str = ""
    # What the cluster has and the settings leave out, such as "2 volumes (--backup-volumes)".
    left_out: str = ""


async def run_in_child(job: Job) -> Outcome:
    """Runs a job in a child process. Cancelling kills the child. Raises: OrchestraError, OSError."""
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", "orchestra.master.backups.worker"),
        stdin=pipe,
        stdout=pipe,
        # Ctrl-C must reach only the master.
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
