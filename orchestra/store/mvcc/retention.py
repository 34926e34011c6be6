"""Decides when a member compacts its history: by revisions and bytes written, never by time."""

from dataclasses import dataclass

from orchestra.store.mvcc.commands import Compact
from orchestra.store.mvcc.machine import Machine
from orchestra.store.mvcc.model import AlarmType


@dataclass(frozen=True, slots=True)
class Retention:
    """How much history to keep. revisions: at least so many, as long as their values fit in value_bytes."""

    revisions: int = 10_000
    value_bytes: int = 64 * 1024 * 1024


def plan_compaction(machine: Machine, retention: Retention) -> Compact | None:
    """The compaction that is due, if any.

    It frees a tenth of the revisions, or half of the bytes, at once.
    """
    if machine.alarms and machine.alarms.raised(AlarmType.CORRUPT):
        # The machine would refuse it.
        return None
    kept = machine.revision - machine.compact_revision
    if kept > retention.revisions + max(retention.revisions // 10, 1):
        return Compact(machine.revision - retention.revisions)
    if machine.history.value_bytes > retention.value_bytes:
        revision = min(machine.history.revision_within(retention.value_bytes // 2), machine.revision)
        return Compact(revision) if revision > machine.compact_revision else None
    return None
