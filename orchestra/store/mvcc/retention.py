"""Decides when a member compacts its history: by revisions and bytes written, never by time."""

from orchestra.base.records import dataclass
from orchestra.store.mvcc.commands import Compact
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import AlarmType

# One compaction frees about so many events, which takes a few milliseconds.
_STEP_EVENTS = 2000
# The steps are this many times as large when writes outrun them.
_HURRY = 8


@dataclass(frozen=True, slots=True)
class Retention:
    """How much history to keep. revisions: at least so many, as long as their values fit in value_bytes.

    A store with more than `small_keys` keys has more writers and longer lists. Both amounts then grow in
    proportion to its keys, up to `revisions_growth` and `bytes_growth` times.
    """

    revisions: int = 10_000
    value_bytes: int = 64 * 1024 * 1024
    small_keys: int = 20_000
    revisions_growth: int = 15
    bytes_growth: int = 3


def plan_compaction(machine: Machine, retention: Retention) -> Compact | None:
    """The compaction that is due, if any.

    It frees a tenth of the revisions or half of the bytes, but no more than one step of events.
    """
    if machine.alarms and machine.alarms.raised(AlarmType.CORRUPT):
        # The machine would refuse it.
        return None
    history = machine.history
    growth = max(len(machine) / retention.small_keys, 1)
    revisions = int(retention.revisions * min(growth, retention.revisions_growth))
    value_bytes = int(retention.value_bytes * min(growth, retention.bytes_growth))
    kept = machine.revision - machine.compact_revision
    is_outrun = kept > 1.5 * revisions or history.value_bytes > 1.25 * value_bytes
    step = _STEP_EVENTS * _HURRY if is_outrun else _STEP_EVENTS
    if kept > revisions + min(max(revisions // 10, 1), _STEP_EVENTS):
        step_end = max(history.revision_of(step), machine.compact_revision + 1)
        return Compact(min(machine.revision - revisions, step_end))
    if history.value_bytes > value_bytes:
        revision = min(history.revision_within(value_bytes // 2, step), machine.revision)
        return Compact(revision) if revision > machine.compact_revision else None
    return None
