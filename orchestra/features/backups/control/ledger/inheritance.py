"""Follows the data that an earlier series has, until the cluster has it back or its owner does without it.

A rebuilt cluster knows nothing of its applications' data, and a fresh database may be as large as the old
one. So a source in `Ledger.inherited` counts as emptied whatever its size.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.ledger import entries
from orchestra.features.backups.control.plan import Backup
from orchestra.objects.volumes.backups import DataSource
from orchestra.pb.backups_v1_pb2 import HasVolumeResponse
from orchestra.pb.copies_v1_pb2 import HostFolder
from orchestra.pb.ledger_v1_pb2 import Inherited, Ledger

HasFolder = Callable[[HostFolder], Awaitable[HasVolumeResponse]]

_LOOK_SECONDS: Final = 5


async def examine(ledger: Ledger, inventory: Iterable[DataSource], has_folder: HasFolder) -> dict[str, bool]:
    """Tells by NAMESPACE/NAME whether inherited sources began afresh, as far as that can be seen now."""
    by_name = defaultdict(list)
    for data in inventory:
        by_name[entries.name_of(data.saved)].append(data)
    found = {}

    async def examine_one(inherited: Inherited) -> None:
        name = entries.name_of(inherited.source)
        # The retained volume of a deleted claim has the same name.
        present = [each for each in by_name[name] if not each.is_unclaimed] or by_name[name]
        answers = [await _is_afresh(inherited, each, has_folder) for each in present]
        if answers and None not in answers:
            found[name] = all(answers)

    await asyncio.gather(*map(examine_one, ledger.inherited))
    return found


async def _is_afresh(inherited: Inherited, data: DataSource, has_folder: HasFolder) -> bool | None:
    if data.folder is None:
        return data.saved.volume != inherited.source.volume and not data.is_restored
    if data.folder.nfs_server:
        return False
    folder = HostFolder(origins=inherited.origins)
    folder.MergeFrom(data.folder)
    try:
        async with asyncio.timeout(_LOOK_SECONDS):
            answer = await has_folder(folder)
    except (OrchestraError, TimeoutError):
        # No pod has mounted it yet, or its node is away, which is a problem of its own.
        return None
    return None if answer.why_no_data or answer.is_missing else answer.is_empty or not answer.has_data


def forget_unusable(ledger: Ledger, stored: Iterable[Backup]) -> None:
    """Drops what the destination no longer has, and what turns out to be a running neighbour's."""
    taken = defaultdict(list)
    for backup in stored:
        taken[backup.series].append(backup.taken)
    began = min(taken[ledger.series], default=None)

    def is_unusable(inherited: Inherited) -> bool:
        theirs = taken[inherited.series]
        return inherited.taken not in theirs or (began is not None and max(theirs) > began)

    entries.remove_where(ledger.inherited, is_unusable)


def is_inherited(ledger: Ledger, name: str) -> bool:
    """Whether this NAMESPACE/NAME or NAMESPACE/TITLE is in `Ledger.inherited`."""
    return any(entries.is_named(each.source, name) for each in ledger.inherited)


def accept(ledger: Ledger, name: str, now: int) -> None:
    """Lets the present data of the sources with this name be good, although it is emptied or new."""
    for source in ledger.sources:
        if entries.is_named(source, name):
            entries.accept_emptied(source, now)
    entries.remove_where(ledger.inherited, lambda each: entries.is_named(each.source, name))


def mark_copies(ledger: Ledger) -> None:
    """Keeps the copies of the sources that still lack their inherited data from counting as good."""
    names = {entries.name_of(each.source) for each in ledger.inherited}
    for source in ledger.sources:
        if entries.name_of(source) in names:
            for copy in source.copies:
                copy.is_emptied = True
