"""Chooses the terms of each node's long lease, and records them once the node enforces them.

Any leader may rely on the terms in a Node's annotation, so while it exists, no other terms are sent. They
change in three steps, between which the node's pods can only stay for too long:

1. The annotation is removed.
2. The answers to heartbeats offer the new terms, until a heartbeat confirms that the spawner has them.
3. The annotation is written.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.aio.waiting import spawn
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.long_leases import LongLeases
from orchestra.control.controllers.framework.sites import Sites
from orchestra.informers import Informer
from orchestra.objects.kinds import NODE
from orchestra.objects.nodes import CONTROL_PLANE_LABEL
from orchestra.objects.pods.fencing import LONG_LEASE_MS, LONG_LEASE_TERMS, WITNESS_CANDIDATES_MAX, LeaseTerms
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

log = get_logger("agents")

# A single witness might go down together with the masters. More would delay failovers, which need them all.
_WITNESSES: Final = 2
# Recorded terms stay for this long after others have become better, which outlasts a witness's reboot.
_PATIENCE_NS: Final = 60 * NS_PER_SECOND


class Candidate(NamedTuple):
    """A connected node that could be a witness."""

    name: str
    # Whether it is at another site than the node, so that a cut would separate them.
    is_remote: bool = False
    has_master: bool = False


def choose_terms(
    candidates: Sequence[Candidate], present: LeaseTerms | None, cut_timeout_ms: int
) -> LeaseTerms | None:
    """Returns the best terms for a node, or None if it has too few witnesses for its lease to expire."""
    kept = present.witnesses if present else ()
    best = sorted(candidates, key=lambda each: (each.is_remote, each.has_master, each.name not in kept))[
        :_WITNESSES
    ]
    if len(best) < _WITNESSES:
        return None
    duration_ms = max(LONG_LEASE_MS, cut_timeout_ms) if best[0].is_remote else LONG_LEASE_MS
    return LeaseTerms(duration_ms, tuple(sorted(each.name for each in best)))


@dataclass(slots=True)
class _Change:
    """An unfinished change of one Node's annotation."""

    # The terms to record, or None to remove the recorded ones.
    target: LeaseTerms | None
    offer_id: int
    began_ns: int
    # Once this is set, the change must be finished, because a failed write may still be applied later.
    writer: asyncio.Task[None] | None = None


@dataclass(slots=True)
class LongLeaseGrants:
    """Maintains the terms of the connected nodes."""

    objects: ObjectStore
    nodes: Informer[core.Node]
    sessions: SessionTable
    sites: Sites
    leases: LongLeases
    # Answers the last heartbeat of a node again.
    renew: Callable[[str], None]
    _changes: dict[str, _Change] = field(default_factory=dict)

    def granted(self, node: str) -> agent.LongLease:
        """Returns the terms for an answer that is sent to a node now."""
        terms = self.leases.terms(node)
        offer_id = 0
        change = self._changes.get(node)
        if terms is None and change is not None:
            terms = change.target
            offer_id = change.offer_id
        if terms is None:
            return agent.LongLease()
        return agent.LongLease(duration_ms=terms.duration_ms, witnesses=terms.witnesses, offer_id=offer_id)

    def record_heartbeat(self, node: str, heartbeat: agent.Heartbeat) -> None:
        """Takes the next step for the sender of a heartbeat."""
        self.leases.record_heartbeat(node, heartbeat)
        change = self._changes.get(node)
        if change is None or change.writer is None:
            change = self._plan_change(node, heartbeat.long_lease)
            if change is None or not self._is_due(change, heartbeat):
                return
        elif not change.writer.done():
            return
        change.writer = spawn(self._write(node, change), f"long-lease/{node}")

    def forget(self, node: str) -> None:
        """Abandons the change for a deleted Node."""
        change = self._changes.pop(node, None)
        if change is not None and change.writer is not None:
            change.writer.cancel()

    def stop(self) -> None:
        """Cancels the writes."""
        for node in tuple(self._changes):
            self.forget(node)

    def _plan_change(self, node: str, report: agent.LongLeaseReport) -> _Change | None:
        change = self._changes.pop(node, None)
        recorded = self.leases.terms(node)
        wanted = None
        if report.candidates:
            wanted = choose_terms(
                self._candidates(node, report), recorded, self.sites.settings.site_cut_timeout_ms
            )
        if wanted == recorded:
            return None
        target = wanted if recorded is None else None
        if change is None or change.target != target:
            change = _Change(
                target, self.objects.rng.randrange(1, 1 << 63), self.objects.clock.monotonic_ns()
            )
        self._changes[node] = change
        return change

    def _is_due(self, change: _Change, heartbeat: agent.Heartbeat) -> bool:
        if change.target is not None:
            return heartbeat.long_lease.offer_id == change.offer_id
        # An agent that sends no report enforces no terms.
        is_enforced = heartbeat.HasField("long_lease")
        return not is_enforced or self.objects.clock.monotonic_ns() >= change.began_ns + _PATIENCE_NS

    def _candidates(self, node: str, report: agent.LongLeaseReport) -> list[Candidate]:
        neighbors = self.sites.neighbors(node) if self.sites.tolerates_cuts(node) else None
        candidates = []
        for name in dict.fromkeys(report.candidates[:WITNESS_CANDIDATES_MAX]):
            session = self.sessions.get(name)
            found = self.nodes.get("", name)
            if name != node and found is not None and session is not None:
                is_remote = neighbors is not None and name not in neighbors
                candidates.append(Candidate(name, is_remote, CONTROL_PLANE_LABEL in found.metadata.labels))
        return candidates

    async def _write(self, node: str, change: _Change) -> None:
        if await write_terms(self.objects, self.nodes, node, LONG_LEASE_TERMS, change.target):
            del self._changes[node]
            self.renew(node)


async def write_terms(
    objects: ObjectStore, nodes: Informer[core.Node], node: str, annotation: str, terms: LeaseTerms | None
) -> bool:
    """Sets or removes a Node's annotation, and waits until that is cached. Returns False after an error."""

    def annotate(live: core.Node) -> None:
        if terms is None:
            live.metadata.annotations.pop(annotation, None)
        else:
            live.metadata.annotations[annotation] = terms.annotation()

    try:
        written = await objects.mutate(NODE, "", node, annotate)
        await nodes.wait_revision(int(written.metadata.resourceVersion))
    except ApiError as error:
        # The node's next heartbeat starts another attempt.
        log.warning("cannot store the terms of a node's lease", node=node, why=error)
        return False
    return True
