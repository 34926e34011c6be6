"""Decides when the store compacts its oldest history, and how far.

The decision depends on the number of revisions and the bytes in the history, never on time. The Raft leader
proposes the resulting command to the log.
"""

from dataclasses import dataclass

from orchestra.store.mvcc.commands import Compact
from orchestra.store.mvcc.machine import KvStateMachine
from orchestra.store.mvcc.model import AlarmType

# A compaction normally frees at most about this many events, which takes a few milliseconds.
_STEP_EVENTS = 2000
# Compactions are this many times as large while the history is far above one of its limits.
_CATCH_UP_FACTOR = 8


@dataclass(frozen=True, slots=True)
class Retention:
    """How much history to keep: at least `revisions`, unless the values written in them exceed `value_bytes`.

    In a large store, revisions accumulate faster and a client's list takes longer. The history must last from
    the start of that list until the client begins to watch. So above `baseline_keys` keys, both limits grow
    in proportion to the number of keys, by at most the factors `revisions_growth` and `bytes_growth`.
    """

    revisions: int = 10_000
    value_bytes: int = 64 * 1024 * 1024
    baseline_keys: int = 20_000
    revisions_growth: int = 15
    bytes_growth: int = 3


def plan_compaction(machine: KvStateMachine, retention: Retention) -> Compact | None:
    """Returns the compaction that is due, if any.

    One is due when the history exceeds the limit on revisions by a tenth or by `_STEP_EVENTS`, whichever is
    less, and then shrinks it to the limit. One is also due above the limit on bytes, and then shrinks the
    history to half of that limit. Either stops short of its goal after a bounded number of events.
    """
    if machine.alarms and machine.alarms.raised(AlarmType.CORRUPT):
        # The state machine refuses compactions during this alarm.
        return None
    history = machine.history
    key_count = len(machine)
    growth = max(key_count / retention.baseline_keys, 1)
    revisions = int(retention.revisions * min(growth, retention.revisions_growth))
    value_bytes = int(retention.value_bytes * min(growth, retention.bytes_growth))
    kept_revisions = machine.revision - machine.compact_revision
    is_falling_behind = kept_revisions > 1.5 * revisions or history.value_bytes > 1.25 * value_bytes
    step = _STEP_EVENTS * _CATCH_UP_FACTOR if is_falling_behind else _STEP_EVENTS
    if kept_revisions > revisions + min(max(revisions // 10, 1), _STEP_EVENTS):
        # Free about `step` events at most.
        step_end = max(history.revision_of(step), machine.compact_revision + 1)
        return Compact(min(machine.revision - revisions, step_end))
    if history.value_bytes > value_bytes:
        # Drop the oldest events until the values of the remaining ones fit into half of the limit.
        revision = min(history.revision_within(value_bytes // 2, dropped_max=step), machine.revision)
        return Compact(revision) if revision > machine.compact_revision else None
    return None
