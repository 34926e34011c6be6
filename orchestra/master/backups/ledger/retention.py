"""Decides which backups expire.

A round stays or goes as a whole, so every file in the destination restores all that it lists. It stays while
it is among the newest, or some source needs its copy in it. A source that fails forever needs a fixed set of
rounds, and so does not stop the others from expiring.
"""

from typing import Final

from orchestra.master.backups.ledger.entries import best_copies, is_clean, last_saved, remove_where
from orchestra.pb.ledger_v1_pb2 import Ledger, Source

# The most copies of one sort that a source holds on to. The ledger must fit into one value of the store.
COPIES_MAX: Final = 100


def expired(ledger: Ledger, keep: int, keep_deleted_seconds: int) -> set[int]:
    """Returns the times of the backups that nothing needs. `keep` is at least 1."""
    round_of = {backup.taken: backup.round for backup in ledger.backups}
    newest = sorted(set(round_of.values()))[-keep:]
    with_images_and_keys = sorted({backup.round for backup in ledger.backups if not backup.lacks})[-keep:]
    # Deleted data must also outlast `keep` rounds, or a long gap or a wrong clock would use up its time.
    cutoff = min(newest[-1] - keep_deleted_seconds + 1, newest[0])
    kept = {*newest, *with_images_and_keys}
    for source in ledger.sources:
        kept.update(round_of[taken] for taken in _needed(source, min(keep, COPIES_MAX), cutoff))
    return {backup.taken for backup in ledger.backups if backup.round not in kept}


def _needed(source: Source, keep: int, cutoff: int) -> set[int]:
    """Returns the times of the copies to keep. Data that was deleted or replaced before `cutoff` may go."""
    copies = list(source.copies)
    needed = [copy for copy in copies if copy.replaced and copy.replaced >= cutoff]
    if not source.gone_since:
        needed += [*copies[-keep:], *last_saved(source)]
        needed += [copy for copy in copies if not copy.is_emptied][-keep:]
        needed += [copy for copy in copies if is_clean(copy)][-1:]
    elif source.gone_since >= cutoff:
        needed += [*best_copies(copies), *copies[-1:], *last_saved(source)]
    return {copy.taken for copy in needed}


def trim(source: Source) -> None:
    """Forgets the copies that can never again be the reason to keep a backup."""
    if len(source.copies) > COPIES_MAX:
        needed = _needed(source, COPIES_MAX, cutoff=0)
        remove_where(source.copies, lambda copy: copy.taken not in needed)
