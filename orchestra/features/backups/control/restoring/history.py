"""Lists the backups of each source in a destination, and chooses among them."""

import itertools
import tempfile
import zlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control import survey
from orchestra.features.backups.control.destinations import BackupDestination
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.ledger.retention import COPIES_MAX
from orchestra.features.backups.control.plan import Backup
from orchestra.features.backups.control.progress import LEDGER_KEY
from orchestra.features.backups.control.restoring.request import Reporter
from orchestra.objects.copying import copy_of
from orchestra.objects.volumes.backups import SavedVolume, describe
from orchestra.pb import PARSE_ERRORS
from orchestra.pb.ledger_v1_pb2 import Copy, Ledger, Source
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import Range

# Data that starts afresh beside older backups counts as emptied for at most this long. After that the owner
# has evidently accepted it.
_DOUBT_SECONDS: Final = 30 * 86400


class SourceName(NamedTuple):
    """What stays the same when a source gets another volume, or another series."""

    namespace: str
    claim: str


def name_of(saved: SavedVolume) -> SourceName:
    return SourceName(saved.namespace, saved.claim)


class Version(NamedTuple):
    """A source's data in one backup."""

    backup: Backup
    saved: SavedVolume
    size: int
    # As in `Copy`.
    snapshot: str = ""
    flaw: str = ""
    is_emptied: bool = False
    is_damaged: bool = False
    # For a folder, as in `HostFolder.origins`. A restore clears them.
    origins: str = ""
    # As in `Source`.
    accepted: int = 0
    # Set if the backup has the volume under another claim, with which this one has shared it.
    saved_under: SavedVolume | None = None

    @property
    def is_good(self) -> bool:
        return not (self.flaw or self.is_emptied or self.is_damaged)


class History(NamedTuple):
    # As in `DataSource`.
    title: str
    description: str
    # Oldest first, and never empty.
    versions: Sequence[Version]

    def choose(self, at: int = 0) -> Version | None:
        """Returns the last version up to a time. Without one, the last good, or else the least bad."""
        if at:
            return next((each for each in reversed(self.versions) if each.backup.taken <= at), None)
        return max(self.versions, key=lambda each: (not each.is_emptied, each.is_good, each.backup.taken))

    def before_recreation(self, version: Version) -> Version | None:
        """Returns the last good version of the volume or folder that this version's has replaced.

        That is None once the owner has accepted the new data.
        """

        def is_other(each: Version) -> bool:
            return each.saved != version.saved or version.origins not in ("", each.origins)

        # A claim may have got its retained volume back, so only what precedes its first copy counts.
        before = [each for each in itertools.takewhile(is_other, self.versions) if each.is_good and each.size]
        return before[-1] if before and version.accepted <= before[-1].backup.taken else None


def ledger_in(store: KvStateMachine, series: str) -> Ledger:
    """Returns the ledger in a backup's store, or an empty one. It lacks that backup itself."""
    for stored in store.range(Range(LEDGER_KEY)).kvs:
        # `complete` then reads the backups instead.
        with suppress(zlib.error, *PARSE_ERRORS):
            ledger = Ledger.FromString(zlib.decompress(stored.value))
            if ledger.series == series:
                return ledger
    return Ledger(series=series)


async def complete(
    ledger: Ledger, stored: Sequence[Backup], destination: BackupDestination, reporter: Reporter, at: int = 0
) -> None:
    """Makes a ledger describe the `stored` backups, or of very many at least the last up to `at`."""
    entries.forget_backups(ledger, {each.taken for each in ledger.backups} - {each.taken for each in stored})
    known = {each.taken for each in ledger.backups}
    with tempfile.TemporaryDirectory() as folder:
        early_enough = [each for each in stored if not at or each.taken <= at]
        for backup in (each for each in early_enough[-COPIES_MAX:] if each.taken not in known):
            try:
                volumes, lacks = await survey.stored_items(destination, backup, Path(folder, backup.name))
            except OrchestraError as error:
                reporter.warn(f"Warning: {backup.name} cannot be read: {error}")
            else:
                survey.adopt(ledger, backup, volumes, lacks, backup.taken)


def histories(ledgers: Iterable[Ledger], now: int, born: int = 0) -> dict[SourceName, History]:
    """Joins the entries of each source. `born` is when the cluster was created.

    A source has several entries if it is in several series, or if a claim's earlier volume was retained.
    """
    found: dict[SourceName, list[tuple[str, Source]]] = defaultdict(list)
    for ledger in ledgers:
        for source in ledger.sources:
            if source.copies and source.claim:
                found[name_of(entries.saved_as(source))].extend(
                    (ledger.series, each) for each in _tenures(source)
                )
    return {name: _joined(parts, now, born) for name, parts in found.items()}


def with_shared_versions(
    known: Mapping[SourceName, History], claims: Iterable[SavedVolume], until: int = 0
) -> dict[SourceName, History]:
    """Gives each claim the versions that its volume has under other claims, up to a time if there is one."""
    by_volume: dict[str, list[Version]] = defaultdict(list)
    for version in (each for history in known.values() for each in history.versions):
        if version.snapshot and not version.saved_under and (not until or version.backup.taken <= until):
            by_volume[version.saved.volume].append(version)
    found = dict(known)
    for claim in claims:
        own = known.get(name_of(claim), History(claim.claim, describe(claim), ()))
        backups = {each.backup for each in own.versions}
        shared = [
            each._replace(saved=claim, saved_under=each.saved)
            for each in by_volume[claim.volume]
            if each.backup not in backups
        ]
        if shared:
            versions = sorted([*own.versions, *shared], key=lambda each: each.backup)
            found[name_of(claim)] = own._replace(versions=versions)
    return found


def _tenures(source: Source) -> Iterator[Source]:
    """Splits an entry wherever a claim has got its retained volume back."""
    copies = list(source.copies)
    starts = [
        at for at in range(1, len(copies)) if copies[at - 1].is_unclaimed and not copies[at].is_unclaimed
    ]
    for start, end in itertools.pairwise([0, *starts, len(copies)]):
        part = copy_of(source)
        del part.copies[end:]
        del part.copies[:start]
        yield part


def _joined(parts: Sequence[tuple[str, Source]], now: int, born: int) -> History:
    claimed = [copy.taken for _, source in parts for copy in source.copies if not copy.is_unclaimed]
    last_claimed = max(claimed, default=0)

    def rank(first: Copy) -> tuple[bool, int]:
        """A volume without its claim does not take the place of one that has had the claim since."""
        return not first.is_unclaimed or first.taken > last_claimed, first.taken

    ordered = sorted(parts, key=lambda part: rank(part[1].copies[0]))
    versions: list[Version] = []
    best: list[Copy] = []
    for series, source in ordered:
        start = source.copies[0].taken
        # Later copies of the same volume are of a retained one, which no pod uses.
        versions = [each for each in versions if each.backup.taken < start]
        best = [each for each in best if each.taken < start]
        is_in_doubt = bool(best) and now <= max(best[-1].taken, born) + _DOUBT_SECONDS
        for copy in source.copies:
            is_accepted = 0 < source.accepted <= copy.taken
            is_in_doubt = is_in_doubt and not is_accepted and _is_emptied_after(best[-1], copy)
            is_emptied = is_in_doubt or copy.is_emptied
            volume, _, origins = copy.volume.partition(" ")
            saved = entries.saved_as(source)._replace(volume=volume)
            is_damaged = copy.taken <= source.damage.until
            versions.append(
                Version(
                    Backup(copy.taken, series),
                    saved,
                    copy.size,
                    copy.snapshot,
                    copy.flaw,
                    is_emptied,
                    is_damaged,
                    origins,
                    source.accepted,
                )
            )
            if not is_emptied:
                best.append(copy)
    newest = ordered[-1][1]
    return History(newest.title, newest.description, versions)


def _is_emptied_after(before: Copy, copy: Copy) -> bool:
    pair = Source(copies=[before])
    entries.add_copy(pair, copy)
    return entries.is_emptied(pair)
