"""The reboot controller: drains a node, has it rebooted, and waits until the cluster has recovered.

A user requests a reboot, or a node reports that it needs one and is rebooted automatically during a
maintenance window. The progress is a `Reboot` record in an annotation of the Node. See
docs/how-to/maintenance.md.

A master may run on a machine that is rebooted. The cluster has recovered when the number of running masters,
and the number of ready pods of each drained workload, are back at what they were before the drain.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import fields, replace
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.verbs.evicting import EVICTION_API_CAUSE
from orchestra.base.errors import TooManyRequests
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import OwnWrites, delete_options, unless_gone
from orchestra.features.maintenance.control.drains import Drainer
from orchestra.features.maintenance.control.plans.reboots import RebootObserved, RebootStep, plan
from orchestra.informers import Informer
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import DAEMON_SET, NODE, POD, name_of
from orchestra.objects.nodes.reboots import FAILED, Reboot, has_pending_reboot, reboot_of, write_reboot
from orchestra.pb import core

# The only queue key, because only one node reboots at a time.
_ALL: Final[Key] = ("", "")
# The index of DaemonSets by their uid.
_BY_UID: Final = "reboot-uid"
# Pods are evicted as through the eviction API, but with this message in their DisruptionTarget condition.
_EVICTION_CAUSE: Final = replace(EVICTION_API_CAUSE, message="the node reboots")
# The controller polls, because no event announces that a master is back or that a maintenance window opens.
# The interval while a reboot is requested or in progress.
_ACTIVE_POLL_NS: Final = NS_PER_SECOND
# The interval while a node only reports that it needs a reboot. Without such a node, there is no polling.
_IDLE_POLL_NS: Final = 30 * NS_PER_SECOND
# The shortest time between two reconciles.
_COOLDOWN_NS: Final = 50_000_000


class RebootsReconciler:
    """Carries out the steps that `plan` returns.

    Args:
        master_liveness: returns how many masters are running, and the addresses of those that are not.
        send_reboot: commands a node's agent to reboot the machine, if that agent is connected.
        is_in_window: returns whether automatic reboots are allowed at a time, in seconds since the epoch.
    """

    def __init__(
        self,
        context: ControllerContext,
        drainer: Drainer,
        master_liveness: Callable[[], Awaitable[tuple[int, Sequence[str]]]],
        send_reboot: Callable[[str, Reboot], None],
        is_in_window: Callable[[int], bool],
    ) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._drainer = drainer
        self._recorder = context.recorder("reboot-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._master_liveness = master_liveness
        self._send_reboot = send_reboot
        self._is_in_window = is_in_window
        informers = context.informers
        self._nodes = informers.of(NODE)
        self._pods = informers.of(POD)
        self._daemon_sets = informers.of(DAEMON_SET)
        self._daemon_sets.add_index(_BY_UID, lambda obj: (obj.metadata.uid,))
        self._nodes.subscribe(self._node_changed, replays=False)
        self.informers: tuple[Informer, ...] = (self._daemon_sets, *drainer.informers)

    def all_keys(self) -> list[Key]:
        return [_ALL]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None and has_pending_reboot(new):
            self.queue.add(_ALL)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes the plan's next steps."""
        await self._writes.wait_until_cached(key, self._nodes, self._pods)
        if not any([has_pending_reboot(node) async for node in self._nodes.iterate()]):
            return DONE
        await self._drainer.catch_up()
        running_master_count, masters_down = await self._master_liveness()
        steps = plan(self._observe(running_master_count, masters_down))
        for step in steps:
            await self._carry_out(step)
        return ReconcileResult(_ACTIVE_POLL_NS if steps else _IDLE_POLL_NS, _COOLDOWN_NS)

    def _observe(self, running_master_count: int, masters_down: Sequence[str]) -> RebootObserved:
        cluster = self._drainer.observe()
        return RebootObserved(
            **{each.name: getattr(cluster, each.name) for each in fields(cluster)},
            is_daemon_set=lambda uid: bool(self._daemon_sets.by_index(_BY_UID, uid)),
            masters=running_master_count,
            masters_away=masters_down,
            allows_automatic_reboots=self._is_in_window(cluster.now),
        )

    async def _carry_out(self, step: RebootStep) -> None:
        """Evicts the pods, stores the record in the Node, and sends the reboot command if it is due."""
        reboot = step.reboot
        before = reboot_of(step.node)
        for pod in step.evict:
            if why := await self._evict(pod):
                reboot = replace(reboot, message=f"pod {name_of(pod)} has to wait: {why}")
        if reboot != before:
            changed = copy_of(step.node)
            write_reboot(changed, reboot)
            await self._writes.update(_ALL, changed)
        if before is None or before.stage != reboot.stage:
            message = ": ".join(filter(None, (reboot.stage, reboot.message)))
            self._recorder.record(
                step.node, "Warning" if reboot.stage == FAILED else "Normal", "Reboot", message
            )
        if step.send_command:
            self._send_reboot(name_of(step.node), reboot)

    async def _evict(self, pod: core.Pod) -> str:
        """Evicts a pod. Returns the reason if a disruption budget refuses, and otherwise ""."""
        try:
            evicted = await unless_gone(
                self._objects.evict(*key_of(pod), delete_options(pod), _EVICTION_CAUSE)
            )
        except TooManyRequests as error:
            return error.message
        if evicted is not None:
            # The next reconcile waits until the informer shows the eviction.
            evicted_pod, _is_gone = evicted
            self._writes.expect(_ALL, evicted_pod)
        self.queue.add(_ALL)
        return ""
