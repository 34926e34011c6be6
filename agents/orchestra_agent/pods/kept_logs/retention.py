"""Decides which deleted pods keep their logs. It is pure."""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from orchestra.pb import agent_v1_pb2 as wire

PODS_MAX: Final = 500
# This applies to failed pods and to the others separately, so that successes do not push out a failure.
PODS_PER_WORKLOAD_MAX: Final = 10


class Limits(NamedTuple):
    """The limits for all of a node's deleted pods together."""

    age_seconds: float
    size_bytes: int


class Entry(NamedTuple):
    """The part of a `DeletedPod` that stays in memory."""

    uid: str
    namespace: str
    # The top-level workload as KIND/NAME, which may be the pod itself.
    workload: str
    created: int
    revision: int
    deleted: float
    has_failed: bool
    size_bytes: int


def is_from(entry: Entry, namespace: wire.NamespaceCreation | None) -> bool:
    """Whether a pod was in this namespace, and not in an earlier one of the same name.

    Neither comparison is enough alone: times are whole seconds, and a restore sets revisions back.
    """
    if namespace is None:
        return False
    if not entry.revision:
        return entry.created > namespace.time
    return entry.created >= namespace.time and entry.revision >= namespace.revision


def surplus(entries: Iterable[Entry], limits: Limits, now: float) -> list[Entry]:
    """Returns the entries to remove.

    If room is short, the namespace that takes the most of it loses its oldest pods, the failed ones last.
    """
    removed = []
    kept = []
    per_workload: Counter[tuple[str, str, bool]] = Counter()
    sizes: Counter[str] = Counter()
    counts: Counter[str] = Counter()
    for entry in sorted(entries, key=lambda each: (each.has_failed, each.deleted), reverse=True):
        group = entry.namespace, entry.workload, entry.has_failed
        per_workload[group] += 1
        if per_workload[group] > PODS_PER_WORKLOAD_MAX or now - entry.deleted >= limits.age_seconds:
            removed.append(entry)
        else:
            kept.append(entry)
            sizes[entry.namespace] += entry.size_bytes
            counts[entry.namespace] += 1
    while len(kept) > PODS_MAX or sizes.total() > limits.size_bytes:
        shares = counts if len(kept) > PODS_MAX else sizes
        entry = max(reversed(kept), key=lambda each: shares[each.namespace])
        kept.remove(entry)
        removed.append(entry)
        sizes[entry.namespace] -= entry.size_bytes
        counts[entry.namespace] -= 1
    return removed
