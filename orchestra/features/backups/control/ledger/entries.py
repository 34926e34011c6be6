"""Enters sources and their copies in the ledger, which is changed in place, and decides which are good."""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, MutableSequence
from typing import Final, TypeVar

from orchestra.features.backups.model.dumps import NO_POD
from orchestra.features.backups.model.folders import UNKNOWN_NODE
from orchestra.objects.volumes.backups import (
    IS_MISSING,
    NEVER_MOUNTED,
    DataSource,
    SavedVolume,
    describe,
    title_of,
)
from orchestra.pb.ledger_v1_pb2 import Copy, Ledger, Source

_T = TypeVar("_T")

# A copy counts as emptied below this share of the size before it.
_EMPTIED_SHARE: Final = 0.25
# The same for a new volume under an old claim. A fresh database is not much smaller than a little used one.
_EMPTIED_SHARE_OF_NEW_VOLUME: Final = 0.9
# Below this share there is no warning, but the copy before it is kept like that of a deleted claim.
_REPLACED_SHARE: Final = 0.5
# The allowance for file names and headers, which count in the size of a full copy but not in restic's.
_METADATA_BYTES: Final = 4096
_TEXT_CHARS_MAX: Final = 400
# `Ledger.failure` begins with this while the destination is empty. The ledger keeps them for their return.
ALL_ARE_GONE: Final = "the destination has none of the earlier backups"


def saved_as(source: Source) -> SavedVolume:
    """Returns a source's name in backups."""
    return SavedVolume(source.namespace, source.claim, source.volume)


def name_of(source: Source | SavedVolume) -> str:
    """Returns NAMESPACE/NAME, where a folder or a dump has a generated name."""
    return f"{source.namespace}/{source.claim or source.volume}"


def shortened(text: str) -> str:
    """Returns an error as a printable line that is short enough to store for every source."""
    line = " ".join("".join(char if char.isprintable() else " " for char in text).split())
    return line if len(line) <= _TEXT_CHARS_MAX else f"{line[:_TEXT_CHARS_MAX]}..."


def remove_where(items: MutableSequence[_T], is_removed: Callable[[_T], bool]) -> None:
    """Removes items of a repeated field. References to the other items stay valid."""
    for index in reversed(range(len(items))):
        if is_removed(items[index]):
            del items[index]


def is_clean(copy: Copy) -> bool:
    """Whether a copy was good when it was taken."""
    return not copy.flaw and not copy.is_emptied


def last_good(source: Source) -> Copy | None:
    """Returns the newest clean copy, unless damage to the repository may affect it."""
    clean = [copy for copy in source.copies if is_clean(copy)]
    return clean[-1] if clean and clean[-1].taken > source.damage.until else None


def is_emptied(source: Source) -> bool:
    """Whether the newest copy has lost most of the data."""
    return bool(source.copies) and source.copies[-1].is_emptied


def best_copies(copies: Collection[Copy]) -> list[Copy]:
    """Returns the newest clean copy, and the newest that is not emptied, as far as they exist."""
    filled = [copy for copy in copies if not copy.is_emptied]
    return [copy for copy in filled if not copy.flaw][-1:] + filled[-1:]


def last_saved(source: Source) -> list[Copy]:
    """Returns the clean copy that was made last, whatever the clock said, if it is known."""
    return [copy for copy in source.copies if copy.taken == source.last_saved and is_clean(copy)]


def match(ledger: Ledger, present: Collection[SavedVolume]) -> dict[SavedVolume, Source]:
    """Returns the entries of sources. A claim's new volume gets the entry of a volume that is gone."""
    entries = {saved_as(source): source for source in ledger.sources}
    found = {saved: entries.pop(saved) for saved in present if saved in entries}
    vacant = defaultdict(list)
    for source in entries.values():
        vacant[name_of(source)].append(source)
    for saved in present:
        if saved not in found and vacant[name_of(saved)]:
            found[saved] = vacant[name_of(saved)].pop()
    return found


def enroll(ledger: Ledger, present: Collection[SavedVolume]) -> dict[SavedVolume, Source]:
    """Like `match`, but creates the missing entries."""
    found = match(ledger, present)
    for saved in present:
        if saved not in found:
            found[saved] = ledger.sources.add(
                namespace=saved.namespace,
                claim=saved.claim,
                type=saved.type,
                title=title_of(saved, None),
                description=describe(saved),
            )
        found[saved].volume = saved.volume
    return found


def is_stopped(data: DataSource) -> bool:
    """Whether backups leave a source out only because its workload has no pod."""
    return data.left_out.startswith((NO_POD, UNKNOWN_NODE, IS_MISSING, NEVER_MOUNTED))


def absence_key(data: DataSource) -> str:
    """Returns a folder's key in `Ledger.absences`. It changes when a pod starts with it."""
    return f"{name_of(data.saved)} {data.use}"


def with_absences(inventory: Iterable[DataSource], ledger: Ledger) -> list[DataSource]:
    """Marks the folders without data as left out. Those of removed workloads are no data at all."""
    found = []
    for data in inventory:
        why = "" if data.left_out else ledger.absences.get(absence_key(data), "")
        if not why:
            found.append(data)
        elif data.use != "removed":
            found.append(data._replace(left_out=why))
    return found


def mark_gone(
    ledger: Ledger, present: Collection[SavedVolume], now: int, stopped: Collection[SavedVolume] = ()
) -> None:
    """Notes which sources backups no longer include. `present` has all others, which must be enrolled.

    The `stopped` ones count as gone just now, so their last good backups do not expire.
    """
    for source in ledger.sources:
        if saved_as(source) in present:
            source.gone_since = 0
        else:
            if not source.gone_since or saved_as(source) in stopped:
                source.gone_since = now
            clear_failure(source)


def restart_holds(ledger: Ledger, now: int) -> None:
    """Counts all deleted and replaced data as lost just now."""
    for source in ledger.sources:
        if source.gone_since:
            source.gone_since = max(source.gone_since, now)
        for copy in source.copies:
            if copy.replaced:
                copy.replaced = max(copy.replaced, now)


def add_copy(source: Source, copy: Copy) -> None:
    """Adds a copy, and evaluates it and any later ones."""
    position = sum(each.taken < copy.taken for each in source.copies)
    source.copies.insert(position, copy)
    for each in source.copies[position:]:
        _evaluate(source, each)


def absent_disk(before: Copy, copy: Copy) -> str:
    """Returns where in a folder a disk was mounted for one copy, but not for a later one, or ""."""
    # Another machine has other disks.
    return min(set(before.disks) - set(copy.disks), default="") if copy.volume == before.volume else ""


def _evaluate(source: Source, copy: Copy) -> None:
    """Decides by the copies before this one whether the data was emptied or replaced."""
    earlier = [each for each in source.copies if each.taken < copy.taken]
    if best := best_copies(earlier):
        before = best[-1]
        is_new_volume = copy.volume != before.volume
        share = _EMPTIED_SHARE_OF_NEW_VOLUME if is_new_volume else _EMPTIED_SHARE
        metadata = _METADATA_BYTES if copy.snapshot and not before.snapshot else 0
        copy.is_emptied = copy.size < (before.size - metadata) * share or bool(absent_disk(before, copy))
        is_other_data = is_new_volume or earlier[-1].is_emptied or copy.size < before.size * _REPLACED_SHARE
        if is_other_data and not copy.is_emptied:
            for each in (*best, *last_saved(source)):
                if each.taken < copy.taken:
                    each.replaced = copy.taken


def is_named(source: Source, name: str) -> bool:
    """Whether a source has this NAMESPACE/NAME or NAMESPACE/TITLE."""
    return name in (name_of(source), f"{source.namespace}/{source.title}")


def emptied_sources(ledger: Ledger, name: str) -> list[Source]:
    return [source for source in ledger.sources if is_emptied(source) and is_named(source, name)]


def was_recreated(ledger: Ledger, name: str) -> bool:
    """Whether the copies under this name are of several volumes, or of a folder that began afresh."""
    named = (source for source in ledger.sources if is_named(source, name))
    return len({copy.volume for source in named for copy in source.copies}) > 1


def accept_emptied(source: Source, now: int) -> None:
    """Makes the newest copy the measure for later ones."""
    source.accepted = now
    if is_emptied(source):
        for each in (*best_copies(source.copies), *last_saved(source)):
            each.replaced = now
        source.copies[-1].is_emptied = False


def note_failure(source: Source, error: str, now: int) -> None:
    """Records an attempt that has not saved a source."""
    source.error = shortened(error)
    source.tried = now
    source.failures += 1
    source.is_unfinished = False


def clear_failure(source: Source) -> None:
    """Records that a source needs no retry."""
    source.error = ""
    source.failures = source.timeouts = 0
    source.is_unfinished = False


def forget_backups(ledger: Ledger, times: Collection[int]) -> None:
    """Removes the backups that were taken at these times, with their copies."""
    remove_where(ledger.backups, lambda backup: backup.taken in times)
    for source in ledger.sources:
        remove_where(source.copies, lambda copy: copy.taken in times)
    remove_where(ledger.sources, lambda source: bool(source.gone_since) and not source.copies)


def note_loss(ledger: Ledger, text: str, now: int) -> None:
    """Records that needed backups have vanished from the destination."""
    ledger.destination.loss = text
    ledger.destination.loss_time = now
