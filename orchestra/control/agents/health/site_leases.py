"""Grants site leases, with which nodes keep their at-most-one pods running while their site is cut off.

`objects/pods/fencing.py` explains site leases. The leader sends a node's site lease with each answer to a
heartbeat (the message Heard), and the answer replaces whatever the node held before. Any later leader must
know what a node may hold, so only the site lease in the Node's annotation is ever sent. It is changed in
three steps:

1. The answers carry no site lease.
2. A heartbeat confirms that the agent has received such an answer, and so holds none.
3. The annotation is written, and the answers carry the new site lease.

This module is imported once the cluster has several sites, or a Node has the annotation.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from orchestra.aio.waiting import spawn
from orchestra.apiserver import ObjectStore
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.health.long_leases import write_terms
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.framework.sites import Sites
from orchestra.informers import Informer
from orchestra.objects.pods.fencing import SITE_LEASE, LeaseTerms, site_lease_of
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# With two witnesses, one of them may fail during a cut. More would delay the replacement of a dead node's
# pods more often, because that needs all of its witnesses to be connected.
WITNESSES_MAX: Final = 2
# A lost witness is replaced after this time. It is long enough for a whole site to be lost, or to return.
_WITNESS_GRACE_NS: Final = 60 * NS_PER_SECOND


@dataclass(slots=True)
class _Change:
    """An unfinished change of one node's site lease."""

    # It stays the same until a write has succeeded, because a failed write may still be applied later.
    target: LeaseTerms | None
    # Since when the answers carry no site lease.
    revoked_ns: int
    # The task that writes the annotation, if one was started.
    writer: asyncio.Task[None] | None = None


class SiteLeases:
    """Keeps each connected node's site lease up to date. `renew` answers a node's last heartbeat again."""

    def __init__(
        self,
        objects: ObjectStore,
        nodes: Informer[core.Node],
        liveness: Liveness,
        sites: Sites,
        renew: Callable[[str], None],
    ) -> None:
        self._objects = objects
        self._nodes = nodes
        self._liveness = liveness
        self._sites = sites
        self._renew = renew
        # By node.
        self._changes: dict[str, _Change] = {}

    def granted(self, name: str) -> agent.SiteLease | None:
        """Returns the site lease for an answer that is sent to a node now."""
        node = self._nodes.get("", name)
        site_lease = None if node is None or name in self._changes else site_lease_of(node)
        if site_lease is None:
            return None
        return agent.SiteLease(duration_ms=site_lease.duration_ms, witnesses=site_lease.witnesses)

    def record_heartbeat(self, name: str, confirmed_ns: int) -> None:
        """Takes the next step for a node. `confirmed_ns` is when the agent's last answer was sent."""
        change = self._changes.get(name)
        node = self._nodes.get("", name)
        if node is None:
            return
        if change is None:
            current = site_lease_of(node)
            wanted = self._wanted(name, current)
            # After a cut, an agent confirms nothing for a while, and would be without a site lease meanwhile.
            if wanted != current and (confirmed_ns or current is None):
                self._changes[name] = _Change(wanted, self._objects.clock.monotonic_ns())
        elif confirmed_ns > change.revoked_ns and (change.writer is None or change.writer.done()):
            change.writer = spawn(self._write(name, change), f"site-lease/{name}")

    def forget(self, name: str) -> None:
        """Abandons the change for a deleted Node."""
        change = self._changes.pop(name, None)
        if change is not None and change.writer is not None:
            change.writer.cancel()

    def stop(self) -> None:
        """Cancels the writes."""
        for name in tuple(self._changes):
            self.forget(name)

    def _wanted(self, name: str, current: LeaseTerms | None) -> LeaseTerms | None:
        if not self._sites.tolerates_cuts(name):
            return None
        now_ns = self._objects.clock.monotonic_ns()
        own_state = self._liveness.state(name)
        connected_ns = own_state.since_ns if own_state is not None else now_ns
        present = current.witnesses if current is not None else ()

        def is_available(neighbor: str) -> bool:
            state = self._liveness.state(neighbor)
            if state is not None and state.connected:
                return True
            lost_ns = state.since_ns if state is not None else self._liveness.opened_ns or 0
            return neighbor in present and now_ns < max(lost_ns, connected_ns) + _WITNESS_GRACE_NS

        # The present witnesses come first. The others follow the node's own name, so that no single node is
        # the witness of all.
        candidates = sorted(
            filter(is_available, self._sites.neighbors(name)),
            key=lambda neighbor: (neighbor not in present, neighbor < name, neighbor),
        )
        return LeaseTerms(self._sites.settings.site_cut_timeout_ms, tuple(sorted(candidates[:WITNESSES_MAX])))

    async def _write(self, name: str, change: _Change) -> None:
        if await write_terms(self._objects, self._nodes, name, SITE_LEASE, change.target):
            del self._changes[name]
            self._renew(name)
