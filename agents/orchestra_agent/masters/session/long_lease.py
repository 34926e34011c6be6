"""Holds the node's long lease: renews it through the leader or a witness, and stops its pods at the expiry.

The spawner gets each new deadline, and kills the pods even if the agent has died. It also keeps the terms for
the next agent process. After a reboot they are unknown, so the pods wait for the leader.
"""

import asyncio
import contextlib
import heapq
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final, Protocol

from orchestra.aio.actor import Actor
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.objects.pods.fencing import LONG_LEASE_GRACE_NS, LONG_LEASE_MS, WITNESS_CANDIDATES_MAX
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.runtime.contract import LongLeaseState

log = get_logger("agent.lease")

_NEVER_NS: Final = 1 << 62
# The witnesses are asked when the last renewal is this old, which is more than any heartbeat interval.
_OVERDUE_NS: Final = 30 * NS_PER_SECOND
_CHECK_NS: Final = 5 * NS_PER_SECOND


class LeaseHost(Protocol):
    """The node on which the lease is held."""

    def pod_uids(self) -> Collection[str]:
        """Returns the uids of its pods that have not ended."""

    def candidates(self) -> Sequence[str]:
        """Returns the nodes that it could ask as witnesses, the best first."""

    async def ask_witnesses(self, witnesses: Sequence[str]) -> bool:
        """Returns whether one of the nodes has confirmed that it misses the masters too."""

    async def enforce(self, state: LongLeaseState) -> None:
        """Gives the state to the spawner."""

    async def stop_pod(self, uid: str) -> None:
        """Makes a pod fail."""


def best_candidates(node: str, reachable: Iterable[str], is_remote: Callable[[str], bool]) -> list[str]:
    """Prefers the nodes of this site. They follow the node's own name, so that none is the witness of all."""
    return heapq.nsmallest(
        WITNESS_CANDIDATES_MAX, reachable, key=lambda name: (is_remote(name), name < node, name)
    )


class LongLeaseHolder(Actor):
    """The lease of one agent process. `saved` is the state that the spawner has kept."""

    def __init__(self, session: MasterSession, host: LeaseHost, saved: LongLeaseState | None) -> None:
        self._session = session
        self._registration = session.registration
        self._host = host
        # The state that the spawner has. While it is None, the node has promised nothing since it booted.
        self._enforced = saved
        # The uids of the pods that may be running.
        self._pods = set(saved.pods if saved else ())
        # No leader can have recorded stricter terms than these.
        self._terms = wire.LongLease(duration_ms=LONG_LEASE_MS)
        # 0 until the first renewal.
        self._expiry_ns = 0
        if saved is not None:
            self._terms = wire.LongLease(duration_ms=saved.duration_ms, witnesses=saved.witnesses)
            self._expiry_ns = saved.kill_at_ns - LONG_LEASE_GRACE_NS
        self._is_given_up = False
        # `acknowledged_ns` at the last log message, so that each outage is logged once.
        self._logged_for_ns: int | None = None
        self._report()

    def adopt(self, uid: str) -> None:
        """Covers a pod that an earlier agent process has started."""
        self._pods.add(uid)

    async def admit(self, uid: str) -> None:
        """Waits until a pod may start: the lease is held, and the spawner knows that the pod needs it."""
        registration = self._registration
        while True:
            enforced = self._enforced
            if enforced is not None and registration.now() < self._expiry_ns:
                if uid not in self._pods:
                    self._pods.add(uid)
                    registration.notify()
                elif uid in enforced.pods:
                    return
            await registration.wait_for_change(registration.version)

    async def give_up(self) -> None:
        """Lets the lease expire now. This process never renews it again."""
        self._is_given_up = True
        self._expiry_ns = self._registration.now()
        await self._enforce()

    async def run(self) -> None:
        """Runs until it is cancelled. Raises: RuntimeLost."""
        registration = self._registration
        while True:
            seen_version = registration.version
            # This comes before any renewal, because the spawner may have killed the pods already.
            if 0 < self._expiry_ns <= registration.now():
                for uid in sorted(self._pods):
                    await self._host.stop_pod(uid)
            self._follow_leader()
            if self._expiry_ns:
                await self._enforce()
            if await self._renew_through_witness():
                continue
            left_ns = self._expiry_ns - registration.now()
            timeout_ns = left_ns if 0 < left_ns < _CHECK_NS else _CHECK_NS
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_ns / NS_PER_SECOND):
                    await registration.wait_for_change(seen_version)

    def _follow_leader(self) -> None:
        registration = self._registration
        if self._is_given_up or not registration.acknowledged_ns:
            return
        if registration.long_lease is not None:
            self._terms = registration.long_lease
        duration_ns = self._terms.duration_ms * NS_PER_MS
        if not duration_ns:
            self._expiry_ns = _NEVER_NS
            return
        # Stricter terms count from now, so that a delayed answer cannot stop the pods at once.
        earlier_expiry_ns = min(self._expiry_ns, registration.now() + duration_ns)
        self._expiry_ns = max(earlier_expiry_ns, registration.acknowledged_ns + duration_ns)

    async def _renew_through_witness(self) -> bool:
        now = self._registration.now
        # The renewal counts from before the question, because the witness may connect right after it.
        until_ns = now() + self._terms.duration_ms * NS_PER_MS
        if not self._terms.witnesses or not now() < self._expiry_ns < until_ns - _OVERDUE_NS:
            return False
        if not await self._host.ask_witnesses(self._terms.witnesses) or now() >= self._expiry_ns:
            return False
        self._expiry_ns = until_ns
        if self._logged_for_ns != self._registration.acknowledged_ns:
            self._logged_for_ns = self._registration.acknowledged_ns
            log.warning("a witness reaches no master either: stateful pods keep running")
        return True

    async def _enforce(self) -> None:
        self._pods.intersection_update(self._host.pod_uids())
        state = LongLeaseState(
            kill_at_ns=self._expiry_ns + LONG_LEASE_GRACE_NS,
            pods=sorted(self._pods),
            duration_ms=self._terms.duration_ms,
            witnesses=list(self._terms.witnesses),
        )
        if state != self._enforced:
            await self._host.enforce(state)
            self._enforced = state
            self._registration.notify()
        self._report()

    def _report(self) -> None:
        report = wire.LongLeaseReport(offer_id=self._terms.offer_id, candidates=self._host.candidates())
        self._session.request_long_lease(report)
