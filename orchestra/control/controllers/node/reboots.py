"""The reboot controller: drains a node, has its agent reboot it, and waits until its pods are back."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Final

from orchestra.aio.workqueue import WorkQueue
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
from orchestra.control.controllers.node.plans.reboots import Cluster, Step, plan
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import (
    DAEMON_SET,
    NODE,
    PERSISTENT_VOLUME,
    POD,
    REPLICA_SET,
    REPLICATION_CONTROLLER,
    STATEFUL_SET,
    name_of,
)
from orchestra.objects.nodes.reboot_conditions import needs_reboot
from orchestra.objects.nodes.reboots import ENDED, FAILED, Reboot, reboot_of, write_reboot
from orchestra.objects.workloads.replacements import Workload
from orchestra.pb import core
from orchestra.store.informer import BY_CONTROLLER, BY_NODE
from orchestra.store.objects.verbs.evicting import BY_API

# One key for all nodes, because only one reboots at a time.
_ALL: Final[Key] = ("", "")
_BY_UID: Final = "reboot-uid"
_CAUSE: Final = replace(BY_API, message="the node reboots")
# The controller polls, because no event announces that a master is back or that a reboot window opens.
_BUSY_NS: Final = NS_PER_SECOND
_WINDOW_NS: Final = 30 * NS_PER_SECOND
_COOLDOWN_NS: Final = 50_000_000


class RebootsReconciler:
    """Carries out the steps of `plans/reboots.py`.

    `masters` returns how many masters run, and the addresses of those that do not. `order` tells a node's
    agent to reboot, if it is connected. `is_automatic` tells whether nodes may reboot without a request at a
    given time, in seconds since the epoch.
    """

    def __init__(
        self,
        context: ControllerContext,
        masters: Callable[[], Awaitable[tuple[int, Sequence[str]]]],
        order: Callable[[str, Reboot], None],
        is_automatic: Callable[[int], bool],
    ) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("reboot-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._masters = masters
        self._order = order
        self._is_automatic = is_automatic
        of = context.informers.of
        self._nodes = of(NODE)
        self._pods = of(POD)
        self._daemon_sets = of(DAEMON_SET)
        self._volumes = of(PERSISTENT_VOLUME)
        self._owners = (of(REPLICA_SET), of(REPLICATION_CONTROLLER), of(STATEFUL_SET))
        for informer in (self._daemon_sets, *self._owners):
            informer.add_index(_BY_UID, lambda obj: (obj.metadata.uid,))
        self._nodes.subscribe(self._node_changed, replays=False)
        self.informers = (self._nodes, self._pods, self._volumes, self._daemon_sets, *self._owners)

    def all_keys(self) -> list[Key]:
        """Returns the single key that stands for all nodes."""
        return [_ALL]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is not None and _is_concerned(new):
            self.queue.add(_ALL)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes the plan's next steps."""
        await self._writes.wait_until_cached(key, self._nodes, self._pods)
        if not any([_is_concerned(node) async for node in self._nodes.iterate()]):
            return DONE
        # A write with an unknown outcome may have begun a reboot, or evicted a pod.
        await self._objects.check_guards()
        for informer in (self._nodes, self._pods):
            await informer.wait_revision(self._objects.store.revision)
        running, away = await self._masters()
        steps = plan(self._cluster(running, away))
        for step in steps:
            await self._take(step)
        return ReconcileResult(_BUSY_NS if steps else _WINDOW_NS, _COOLDOWN_NS)

    def _cluster(self, masters: int, away: Sequence[str]) -> Cluster:
        now = self._clock.wall_ns() // NS_PER_SECOND
        return Cluster(
            now,
            self._nodes.list(),
            lambda node: self._pods.by_index(BY_NODE, node),
            cache(self._workload),
            lambda uid: bool(self._daemon_sets.by_index(_BY_UID, uid)),
            masters,
            away,
            self._is_automatic(now),
            self._volumes.list,
        )

    def _workload(self, uid: str) -> Workload | None:
        for informer in self._owners:
            for owner in informer.by_index(_BY_UID, uid):
                return Workload(owner, self._pods.by_index(BY_CONTROLLER, uid))
        return None

    async def _take(self, step: Step) -> None:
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
            said = ": ".join(filter(None, (reboot.stage, reboot.message)))
            self._recorder.record(
                step.node, "Warning" if reboot.stage == FAILED else "Normal", "Reboot", said
            )
        if step.orders:
            self._order(name_of(step.node), reboot)

    async def _evict(self, pod: core.Pod) -> str:
        """Evicts a pod. Returns the reason if a disruption budget refuses, and otherwise ""."""
        try:
            evicted = await unless_gone(self._objects.evict(*key_of(pod), delete_options(pod), _CAUSE))
        except TooManyRequests as error:
            return error.message
        if evicted is not None:
            self._writes.expect(_ALL, evicted[0])
        self.queue.add(_ALL)
        return ""


def _is_concerned(node: core.Node) -> bool:
    reboot = reboot_of(node)
    return needs_reboot(node) or (reboot is not None and reboot.stage not in ENDED)
