"""Runs a job in a child process: the last steps of a scheduled backup, a probe, a listing or a restore.

These load all of the cluster's objects into memory, and the backup folder may be on a network mount that
hangs. Neither may affect the master. The child reads the job and the master's derived keys, pickled, from
stdin. It writes its messages to stdout, each pickled and preceded by its length. The last is an `_End`.
"""

import asyncio
import contextlib
import os
import pickle
import sys
import threading
import time
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

from orchestra.aio.memory import reuse_buffers
from orchestra.aio.waiting import clean_up_within
from orchestra.base.errors import OrchestraError
from orchestra.client.credentials import Credentials
from orchestra.features.backups.control.credentials import load_password
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.settings import (
    KEEP_DELETED_SECONDS,
    Location,
    PasswordChange,
    Periods,
)
from orchestra.features.backups.restic import PACK_BYTES_MAX, derived_keys
from orchestra.objects.volumes.backups import SavedVolume
from orchestra.pb.ledger_v1_pb2 import Activity, BackUpRequest, Ledger

# How long a child may take to clean up, and to exit once it is killed.
_EXIT_SECONDS: Final = 5.0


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

    @property
    def volume_access(self) -> MasterAccess | None:
        """None if the job saves no volumes."""
        if self.restic is not None and self.restic.volumes:
            return MasterAccess(self.restic.server, self.restic.credentials)
        return self.full_copies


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
    outcome = None
    messages = messages_of(f"{__package__}.worker", job, "the process that stores and verifies the backup")
    try:
        async with contextlib.aclosing(messages):
            async for message in messages:
                if isinstance(message, Activity):
                    on_activity(message)
                else:
                    outcome = message
    finally:
        if isinstance(job, BackupJob) and job.password_change is not None:
            # Some of them belong to the former password.
            derived_keys.remembered.forget()
    assert isinstance(outcome, BackupOutcome)
    return outcome


class _End(NamedTuple):
    keys: dict[bytes, bytes]
    error: str


async def messages_of(
    module: str, job: object, title: str, *, is_graceful: bool = False
) -> AsyncGenerator[object, None]:
    """Runs a module that calls `serve`, and yields what it sends. Raises: OrchestraError, OSError.

    `title` names the child in errors. Closing the generator kills it. If `is_graceful`, it cleans up first.
    """
    pipe = asyncio.subprocess.PIPE
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-X", "utf8", "-m", module),
        stdin=pipe,
        stdout=pipe,
        # Ctrl-C must reach only the master.
        start_new_session=True,
    )
    assert child.stdin is not None
    assert child.stdout is not None
    message = None
    generation = derived_keys.remembered.generation
    try:
        child.stdin.write(pickle.dumps((job, derived_keys.remembered)))
        with contextlib.suppress(asyncio.IncompleteReadError):
            while True:
                length = int.from_bytes(await child.stdout.readexactly(4))
                message = pickle.loads(await child.stdout.readexactly(length))
                if isinstance(message, _End):
                    if generation == derived_keys.remembered.generation:
                        derived_keys.remember(message.keys)
                    break
                yield message
        code = await child.wait()
    finally:
        child.stdin.close()
        if child.returncode is None:
            await _stop(child, is_graceful=is_graceful)
    if code or not isinstance(message, _End):
        why = "was killed, perhaps for lack of memory" if code < 0 else "has failed: see the master's log"
        raise OrchestraError(f"{title} {why}")
    if message.error:
        raise OrchestraError(message.error)


async def _stop(child: asyncio.subprocess.Process, *, is_graceful: bool) -> None:
    try:
        if is_graceful:
            with contextlib.suppress(TimeoutError):
                await clean_up_within(_EXIT_SECONDS, child.communicate())
    finally:
        # The child may have exited just now, or hang in a mount where no signal reaches it.
        with contextlib.suppress(ProcessLookupError, TimeoutError):
            child.kill()
            await clean_up_within(_EXIT_SECONDS, child.communicate())


def send(message: object) -> None:
    """Gives a message to the master, from the child. It blocks while the master does not read."""
    encoded = pickle.dumps(message)
    sys.stdout.buffer.write(len(encoded).to_bytes(4) + encoded)
    sys.stdout.buffer.flush()


def serve(run: Callable[[Any], Coroutine[None, None, None]], *, is_graceful: bool = False) -> None:
    """Runs the job of `messages_of`, in the child."""
    job, keys = pickle.load(sys.stdin.buffer)
    derived_keys.remember(keys)
    reuse_buffers(PACK_BYTES_MAX)
    # When memory runs out, the kernel should kill this process first. Some containers forbid the setting.
    with contextlib.suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")

    def exit_with_master(task: asyncio.Task[None]) -> None:
        """Waits until stdin closes, which means that the master has died or cancelled the job."""
        os.read(0, 1)
        if is_graceful and not task.done():
            task.get_loop().call_soon_threadsafe(task.cancel)
            time.sleep(_EXIT_SECONDS)
        os._exit(1)

    async def main() -> None:
        task = asyncio.create_task(run(job))
        threading.Thread(target=exit_with_master, args=[task], daemon=True).start()
        await task

    failure = ""
    try:
        asyncio.run(main())
    except OrchestraError as error:
        failure = str(error)
    except asyncio.CancelledError:
        os._exit(1)
    send(_End(derived_keys.remembered, failure))
