"""The rebalancer, which moves pods to better nodes, like Kubernetes' descheduler.

At a configurable interval, it has `plans/rebalancing.py` plan one move, and carries it out.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import controller_author, writing_as
from orchestra.apiserver.recorder import Recorder
from orchestra.apiserver.verbs.evicting import EVICTION_API_CAUSE
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.informers import BY_CONTROLLER, Informers
from orchestra.objects.kinds import (
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    POD_DISRUPTION_BUDGET,
    kind_of,
    name_of,
)
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.workloads.replacements import Workload
from orchestra.pb import core, meta

if TYPE_CHECKING:
    from orchestra.features.maintenance.control.plans.rebalancing import Move

log = get_logger("rebalancer")

# The reason and the message of an evicted pod's DisruptionTarget condition. The reason is the Eviction API's.
_CAUSE: Final = replace(EVICTION_API_CAUSE, message="another node suits the pod better")
# Planning yields to the event loop after this time.
_SLICE_NS: Final = 2_000_000
# The longest time that the next move waits for the last move's replacement pod to become ready. It is also
# how long a workload's pods are left alone after a move of one of them did not help (`_finish_last_move`).
_COOLDOWN_NS: Final = 3600 * NS_PER_SECOND
# While rebalancing is turned off, the setting is read again at this interval.
_DISABLED_POLL_SECONDS: Final = 10.0


class Rebalancer:
    """Carries out one move at a time.

    `interval_seconds` returns the configured time between moves, which can change. 0 turns moves off.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        recorder: Recorder,
        interval_seconds: Callable[[], float],
    ) -> None:
        self._objects = objects
        self._now_ns = objects.clock.monotonic_ns
        self._informers = informers
        self._recorder = recorder
        self._interval_seconds = interval_seconds
        self._nodes = informers.of(NODE)
        self._pods = informers.of(POD)
        # The move whose outcome has not been checked yet, and the monotonic time in ns when it began.
        self._last_move: tuple[Move, int] | None = None
        # By the uid of a workload whose move did not help: the monotonic time when its pods may move again.
        self._cooldown_until_ns: dict[str, int] = {}
        # The nodes that have been ready throughout the current interval. Pods are moved only to these.
        self._steady: set[str] = set()
        self._nodes.subscribe(self._node_changed)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is not None and (new is None or not is_ready(new)):
            self._steady.discard(old.metadata.name)

    async def run(self) -> None:
        """Makes moves until it is cancelled."""
        await self._informers.wait_synced()
        while True:
            self._steady = set()
            if not self._interval_seconds():
                await asyncio.sleep(_DISABLED_POLL_SECONDS)
                continue
            async for node in self._nodes.iterate():
                if is_ready(node):
                    self._steady.add(name_of(node))
            await asyncio.sleep(self._interval_seconds())
            if not self._interval_seconds() or not self._finish_last_move():
                continue
            if move := await self._plan():
                with writing_as(controller_author("rebalancer")):
                    await self._evict(move)

    def _workload(self, move: "Move") -> Workload | None:
        metadata = move.owner.metadata
        owner = self._informers.of(kind_of(move.owner)).get(metadata.namespace, metadata.name)
        return None if owner is None else Workload(owner, self._pods.by_index(BY_CONTROLLER, metadata.uid))

    def _finish_last_move(self) -> bool:
        """Checks whether the last move has helped, and returns whether the next one may begin.

        No move begins while the replacement pod is still starting. If it is stuck because its new node is
        broken, further moves would send more pods to that node.
        """
        now_ns = self._now_ns()
        self._cooldown_until_ns = {uid: ns for uid, ns in self._cooldown_until_ns.items() if ns > now_ns}
        if self._last_move is not None:
            move, began_ns = self._last_move
            workload = self._workload(move)
            if workload and not workload.is_settled and now_ns - began_ns < _COOLDOWN_NS:
                return False
            if workload and not move.has_helped(workload):
                self._cooldown_until_ns[move.owner.metadata.uid] = now_ns + _COOLDOWN_NS
            self._last_move = None
        return True

    async def _plan(self) -> "Move | None":
        from orchestra.features.maintenance.control.plans.rebalancing import OWNER_KINDS, plan_moves

        informer_of = self._informers.of
        owners = [
            each
            for kind in OWNER_KINDS
            for each in informer_of(kind).list()
            if each.metadata.uid not in self._cooldown_until_ns
        ]
        budgets = informer_of(POD_DISRUPTION_BUDGET).list()
        # A pod that a NetworkPolicy selects must not move to a node that cannot enforce NetworkPolicies.
        network_policies = informer_of(NETWORK_POLICY).list()
        slice_began_ns = self._now_ns()
        for move in plan_moves(
            self._nodes.list(),
            self._pods.iterate_sync(),
            owners,
            budgets,
            lambda node: node in self._steady,
            network_policies,
            informer_of(NAMESPACE).list(),
        ):
            # The planner yields None wherever it may be paused.
            if move is not None:
                return move
            if self._now_ns() - slice_began_ns > _SLICE_NS:
                await asyncio.sleep(0)
                slice_began_ns = self._now_ns()
        return None

    async def _evict(self, move: "Move") -> None:
        from orchestra.features.maintenance.control.plans.rebalancing import rebooting_node

        # The cluster may have changed while the plan was made, so the workload is checked again.
        workload = self._workload(move)
        metadata = move.pod.metadata
        # No pod is moved during a node's reboot, so as not to add to the evictions of its drain.
        if workload is None or not workload.can_spare_one or rebooting_node(self._nodes.list()):
            return
        options = meta.DeleteOptions(preconditions=meta.Preconditions(uid=metadata.uid))
        self._last_move = move, self._now_ns()
        try:
            evicted_pod, _ = await self._objects.evict(metadata.namespace, metadata.name, options, _CAUSE)
            self._recorder.record(
                move.owner, "Normal", "Rebalanced", f"Evicted pod {metadata.name}: {move.reason}"
            )
            # Wait until the informer shows the eviction, so that the next check does not see the old state.
            await self._pods.wait_revision(int(evicted_pod.metadata.resourceVersion))
        except ApiError as error:
            log.info("a move has failed", pod=name_of(move.pod), why=error)
