"""Runs the last steps of a scheduled backup in a child process: storing it, and restoring it as a test.

The trial restore loads all of the cluster's objects into memory, and the backup folder may be on a network
mount that hangs. Neither may affect the master, hence the child process. The child runs `worker.py`, which
reads the pickled job from stdin and writes its activities and then the outcome to stdout, each pickled and
preceded by its length.
"""

import asyncio
import contextlib
import pickle
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestra.base.errors import OrchestraError
from orchestra.client.credentials import Credentials
from orchestra.master.backups.credentials import load_password
from orchestra.master.backups.plan import Backup
from orchestra.master.backups.settings import KEEP_DELETED_SECONDS, Location, PasswordChange, Periods
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb.ledger_v1_pb2 import Activity, BackUpRequest, Ledger

# How long to wait for a killed child to exit.
_EXIT_SECONDS = 5.0


@dataclass(slots=True)
class Traffic:
    """The bytes that were transferred for restic, without the headers of the protocols."""

    to_destination: int = 0
    from_destination: int = 0
    from_nodes: int = 0
    to_nodes: int = 0
    # Old data that was read again from the destination, besides `from_destination`.
    scrubbed: int = 0


@dataclass(frozen=True, slots=True)
class MasterAccess:
    """The address of this master's API, through which the child reaches the nodes, and its identity."""

    server: str
    credentials: Credentials


@dataclass(frozen=True, slots=True)
class ResticJob:
    """The part of a job that saves the cluster's keys, and optionally the volumes, in restic repositories."""

    password_file: str
    # The folder for restic's cache, which outlasts the job.
    cache: Path
    volumes: bool
    # As in `MasterAccess`.
    server: str
    credentials: Credentials
    # A stored setting's, in place of `password_file`. It reaches the child through a pipe.
    password: str = field(default="", repr=False)
    # Whether the pushed images are saved too, with the ledger's `image_key`.
    images: bool = False

    def read_password(self) -> str:
        """Returns the password, from its file if it has one. Raises: OrchestraError."""
        return self.password or load_password(self.password_file)


@dataclass(frozen=True, slots=True)
class ProbeJob:
    """A job that only finds out whether backups could use a location and a password."""

    location: Location
    password: str = field(repr=False)
    # The cluster's series of backups, or "" before the first attempt.
    series: str
    # The repositories may also have one of these.
    old_passwords: Sequence[str] = field(default=(), repr=False)
    # With the cluster's keys for Secrets, of which an open cluster has none, the outcome has `other_series`.
    secret_keys: Sequence[bytes] | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class OtherSeries:
    """Another series in the destination, as its newest backup shows it."""

    newest: Backup
    # Whether one of the job's passwords opens it, and whether the cluster's keys do.
    has_known_password: bool
    has_own_keys: bool
    # It ended before the cluster's own series began. The original of a drill goes on.
    is_earlier: bool


@dataclass(frozen=True, slots=True)
class BackupJob:
    """Everything that the child process needs to store and verify one backup."""

    # The new backup file. The child may also write temporary files into its parent directory.
    file: Path
    backup: Backup
    # The Unix time, in seconds, for which the backup was scheduled. If an interrupted attempt has already
    # stored a backup for this time, the child verifies that one, and does not store `file`.
    due: int
    location: Location
    # How many scheduled backups to keep. 0 keeps all.
    keep: int
    # The file with the master's keys for encryption at rest. The trial restore decrypts Secrets with them.
    key_file: Path
    # None if the backups have no password.
    restic: ResticJob | None = None
    # Set if the file gets a full copy of each source.
    full_copies: MasterAccess | None = None
    ledger: Ledger = field(default_factory=Ledger)
    keep_deleted_seconds: int = KEEP_DELETED_SECONDS
    keep_periods: Periods = field(default_factory=Periods)
    is_by_hand: bool = False
    # The name of this master.
    master: str = ""
    request: BackUpRequest = field(default_factory=BackUpRequest)
    # For a retry: the sources to save, and the next scheduled time.
    retried: frozenset[SavedVolume] = frozenset()
    next_round: int = 0
    # Only compare the ledger with the destination. `file` does not exist then.
    is_survey: bool = False
    # It comes before the backup.
    password_change: PasswordChange | None = None

    @property
    def is_tried_out(self) -> bool:
        """Whether `orchestra backup enable` has found the location working."""
        return self.restic is not None and bool(self.restic.password)


@dataclass(frozen=True, slots=True)
class BackupOutcome:
    """The result of a job that has succeeded."""

    # The backup that was stored and has passed its trial restore.
    backup: Backup
    # Why older backups were not deleted, or "" if nothing prevented it.
    warning: str = ""
    # The data that the backup omits, with the flag that decides that, as in
    # "2 volumes (--backup-volumes)". It is "" if nothing is omitted.
    left_out: str = ""
    # How many volumes the backup has, and how many volumes, images and key files it should have but lacks.
    volumes: int = 0
    missing: int = 0
    # Whether the cluster's keys are in their restic repository.
    has_keys: bool = False
    traffic: Traffic = field(default_factory=Traffic)
    ledger: Ledger = field(default_factory=Ledger, compare=False)
    # False after a survey or a probe, and after a retry that has saved nothing.
    is_stored: bool = True
    other_series: Sequence[OtherSeries] = ()


async def run_in_child(
    job: BackupJob | ProbeJob, on_activity: Callable[[Activity], None] = lambda _: None
) -> BackupOutcome:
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
        outcome = await _read_outcome(child.stdout, on_activity)
        code = await child.wait()
    finally:
        child.stdin.close()
        if child.returncode is None:
            # The child may have exited just now, or hang in a mount where no signal reaches it.
            with contextlib.suppress(ProcessLookupError, TimeoutError):
                child.kill()
                await asyncio.wait_for(child.communicate(), _EXIT_SECONDS)
    if code or outcome is None:
        why = "was killed, perhaps for lack of memory" if code < 0 else "has failed: see the master's log"
        raise OrchestraError(f"the process that stores and verifies the backup {why}")
    if isinstance(outcome, str):
        raise OrchestraError(outcome)
    return outcome


async def _read_outcome(
    stream: asyncio.StreamReader, on_activity: Callable[[Activity], None]
) -> BackupOutcome | str | None:
    """Returns the child's outcome, its error message, or None if it has ended without either."""
    while True:
        try:
            encoded = await stream.readexactly(int.from_bytes(await stream.readexactly(4)))
        except asyncio.IncompleteReadError:
            return None
        message: Activity | BackupOutcome | str = pickle.loads(encoded)
        if not isinstance(message, Activity):
            return message
        on_activity(message)
