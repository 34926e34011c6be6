"""Finds a cluster's backups in its destination, also from before it was restored or rebuilt."""

import asyncio
import contextlib
import fcntl
import hashlib
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.job import Traffic
from orchestra.features.backups.control.ledger.problems import time_text
from orchestra.features.backups.control.plan import Backup, backups_among
from orchestra.features.backups.control.recovery.job import RecoveryJob
from orchestra.features.backups.control.recovery.names import VOLUME, Subject
from orchestra.features.backups.control.restic import layout
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.control.restoring import history
from orchestra.features.backups.control.restoring.files import BackupSecrets, LocalBackup, OpenBackups
from orchestra.features.backups.control.restoring.history import History, SourceName, Version
from orchestra.features.backups.control.restoring.request import Restore
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.features.backups.restic.keys import Password
from orchestra.objects.kinds import NAMESPACE
from orchestra.pb import core
from orchestra.pb.ledger_v1_pb2 import Ledger
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.replication.backups.backup import store_in_backup

_SYSTEM = "kube-system"
# After more unreadable backups than this, a series counts as one with another password.
_DAMAGED_MAX = 2


class Identity(NamedTuple):
    """Identifies a cluster by its namespace kube-system, which a restore keeps and a rebuild does not."""

    uid: str
    born: int


def by_series(stored: Iterable[Backup]) -> dict[str, list[Backup]]:
    """Groups backups, which are oldest first. The series that has ended last comes first."""
    found = defaultdict(list)
    for backup in stored:
        found[backup.series].append(backup)
    return dict(sorted(found.items(), key=lambda item: item[1][-1], reverse=True))


def has_ended_before(backups: Sequence[Backup], later: Iterable[Sequence[Backup]]) -> bool:
    """Whether a series has ended before these began. Two that overlap are of two clusters."""
    return all(backups[-1].taken < each[0].taken for each in later)


def is_predecessor(backups: Sequence[Backup], theirs: Identity, own: Identity) -> bool:
    """Whether a cluster was restored from an ended series, or built after its end.

    An ended series may just be waiting for its next backup. Then its cluster has run beside this one.
    """
    return theirs.uid == own.uid or backups[-1].taken <= own.born


def _identity(namespace: core.Namespace | None) -> Identity:
    metadata = (namespace or core.Namespace()).metadata
    return Identity(metadata.uid, metadata.creationTimestamp.seconds)


class Catalog:
    """The backups that one job may use. Call `load` first. The methods raise OrchestraError."""

    def __init__(
        self, job: RecoveryJob, restore: Restore, destination: BackupDestination, files: AsyncExitStack
    ) -> None:
        self._job = job
        self._files = files
        self.restore = restore
        self.destination = destination
        self._password = Password(job.password)
        self._opened = OpenBackups(job.location, files)
        # The series whose Secrets this master's keys do not decrypt.
        self._unrelated: set[str] = set()
        # Why each of the destination's other series is not used.
        self._unused: dict[str, str] = {}
        # Oldest first.
        self.backups: list[Backup] = []
        self.histories: dict[SourceName, History] = {}

    def lock(self, names: Iterable[SourceName]) -> None:
        """Keeps other restores from the places to which these sources go, until the job ends."""
        namespace = self.restore.request.to_namespace
        titles = {it._replace(namespace=namespace or it.namespace): self.histories[it].title for it in names}
        self._files.enter_context(locked(self._job.lock_file, titles))

    async def load(self) -> None:
        selection = self._job.request.selection
        own = _identity(await self.restore.client.get(NAMESPACE, "", _SYSTEM))
        found = by_series(backups_among(await self.destination.sizes()))
        wanted = selection.series or self._job.ledger.series
        used = {wanted: found.pop(wanted)} if wanted in found else {}
        ledgers = [self._job.ledger] if self._job.ledger.series in used else []
        if used and not ledgers:
            ledgers.append((await self._read_series(used[wanted], own))[0])
        for name, backups in found.items():
            if selection.series or not has_ended_before(backups, used.values()):
                self._unused[name] = f"last backup {time_text(backups[-1].taken)}"
                continue
            try:
                ledger, theirs = await self._read_series(backups, own)
            except OrchestraError as error:
                self._unused[name] = str(error)
                continue
            if is_predecessor(backups, theirs, own):
                used[name] = backups
                ledgers.append(ledger)
            else:
                self._unused[name] = f"last backup {time_text(backups[-1].taken)}"
        for ledger in ledgers:
            await history.complete(
                ledger, used[ledger.series], self.destination, self.restore.reporter, selection.at
            )
        self.backups = sorted(each for backups in used.values() for each in backups)
        self.histories = history.histories(ledgers, int(time.time()), own.born)

    def require_backups(self) -> None:
        if not self.backups:
            wanted = self._job.request.selection.series
            which = f"of the series {wanted}" if wanted else "of this cluster"
            raise OrchestraError(
                f"{self._job.location} has no backups {which}. {self.other_series()}".strip()
            )

    async def _read_series(self, backups: Sequence[Backup], own: Identity) -> tuple[Ledger, Identity]:
        store = await self._newest_store(backups[-_DAMAGED_MAX - 1 :])
        name = backups[-1].series
        theirs = _identity(StoredObjects(store, Keyring()).get(NAMESPACE, "", _SYSTEM))
        if theirs.uid != own.uid:
            self._unrelated.add(name)
        return history.ledger_in(store, name), theirs

    async def _newest_store(self, backups: Sequence[Backup]) -> KvStateMachine:
        """Returns the store of the last of these backups that can be read."""
        errors = []
        for backup in reversed(backups):
            try:
                return await asyncio.to_thread(store_in_backup, (await self.open(backup)).file)
            except OrchestraError as error:
                errors.append(error)
        raise errors[0]

    def other_series(self) -> str:
        """Returns a sentence on the series that are not used, or ""."""
        others = ", ".join(f"{name} ({why})" for name, why in self._unused.items())
        return f"--series chooses the backups of another cluster: {others}" if others else ""

    def until(self, at: int) -> list[Backup]:
        """Returns the backups up to a time, of which there is at least one. 0 stands for all."""
        backups = [each for each in self.backups if not at or each.taken <= at]
        if not backups:
            raise OrchestraError(f"the oldest backup is of {time_text(self.backups[0].taken)}, after --at")
        return backups

    def announce(self, title: str, version: Version) -> None:
        """Tells the user which backup a source comes from, and of any that may be the better choice."""
        reporter = self.restore.reporter
        backup = version.backup
        whose = "" if backup.series == self._job.ledger.series else f" (series {backup.series})"
        reporter.hint(f"{title}: using the backup of {time_text(backup.taken)}{whose}")
        if version.is_emptied:
            reporter.warn(f"Warning: {title} had lost most of its data by then")
        if not self._job.request.selection.path:
            self.mention_predecessor(title, version)

    def mention_predecessor(self, title: str, version: Version) -> None:
        """Points to the other data that the user may want, if a source's newest backup is not taken."""
        if self._job.request.selection.at:
            return
        name = history.name_of(version.saved)
        of_source = self.histories[name]
        command = f"orchestra backup restore {Subject(VOLUME, *name)}"
        newest = of_source.versions[-1]
        if newest != version:
            state = "lacks its earlier data" if newest.is_emptied else "may be inconsistent or incomplete"
            self.restore.reporter.warn(
                f"Warning: the newest backup of {title} {state}, so `{command}` takes that of "
                f"{time_text(version.backup.taken)}, unless it has --at={time_text(newest.backup.taken)}"
            )

    def repository_of(self, version: Version) -> Repository:
        path = layout.volume_repository(version.backup.series, version.saved_under or version.saved)
        return Repository(self.destination, path, self._password, Traffic())

    async def open(self, backup: Backup) -> LocalBackup:
        key_file = "" if backup.series in self._unrelated else str(self._job.key_file)
        return await self._opened.get(backup.name, BackupSecrets(self._job.password, key_file))


@contextlib.contextmanager
def locked(file: Path, titles: Mapping[SourceName, str]) -> Iterator[None]:
    """Locks one byte of the file for each source, against other processes. Raises: OrchestraError."""
    with file.open("ab") as lock:
        for name, title in sorted(titles.items()):
            offset = int.from_bytes(hashlib.sha256("/".join(name).encode()).digest()[:7])
            try:
                fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, offset)
            except (BlockingIOError, PermissionError):
                raise OrchestraError(
                    f"a restore of {title} in namespace {name.namespace} is running: wait until it has ended"
                ) from None
        yield
