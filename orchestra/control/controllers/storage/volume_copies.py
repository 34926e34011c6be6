"""The controller of volumes' copies: moves, snapshots, restores, replicas and failovers."""

from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, BadRequest, Conflict
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.storage.plans.copies import failovers, move_groups, replicas
from orchestra.control.controllers.storage.plans.copies.model import (
    Commands,
    Run,
    Seen,
    Stop,
    Trouble,
    Wait,
    Write,
)
from orchestra.control.controllers.storage.plans.copies.planner import plan
from orchestra.control.controllers.storage.volume_copy_inputs import Memory, VolumeSights, WhyUnplaced
from orchestra.objects import volumes
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.copies import COPIES, INSTALLING, NO_ROOM
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, REPLICA_STATE
from orchestra.objects.volumes.versions import advance
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.store.informer import latest

log = get_logger("controllers.copies")

# A worker is busy for as long as a copy takes. Replicas leave most workers to tasks and failovers.
WORKERS: Final = 24
# A volume's standing has a key of its own, with this suffix, because it must not wait for a copy.
_STANDING_KEY: Final = "/standing"
_RECHECK_NS: Final = 5 * NS_PER_SECOND

# A function that has agents run commands. It raises BadRequest with an agent's own error, or another
# ApiError.
RunCommands = Callable[[Commands], Awaitable[CopyResult]]


def _basis(volume: storage.PersistentVolume | None) -> object:
    """Returns the parts of a volume that a planned step depends on. If they change, the step is void."""
    if volume is None or volumes.is_marked_for_erasure(volume):
        return None
    annotations = volume.metadata.annotations
    return volume.metadata.uid, volumes.node_of(volume), annotations.get(COPIES), volumes.HOLD in annotations


def _placing(node: core.Node) -> object:
    """Returns the parts of a Node that decide whether pods fit it."""
    return node.spec, node.metadata.labels, node.status.allocatable, is_ready(node)


class VolumeCopiesReconciler:
    """Carries out plans/copies. Its keys are the names of volumes."""

    def __init__(
        self, context: ControllerContext, run_commands: RunCommands, why_unplaced: WhyUnplaced
    ) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._context = context
        self._run_commands = run_commands
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._recorder = context.recorder("volume-copies")
        self._sights = VolumeSights(context, why_unplaced)
        self._memories = self._sights.memories
        self.informers = (*self._sights.caches.informers, self._sights.nodes)
        self._pods, _, self._volumes, classes, nodes = self.informers
        self._volumes.subscribe(self._volume_changed)
        self._pods.subscribe(self._pod_changed)
        classes.subscribe(self._class_changed)
        nodes.subscribe(self._node_changed)
        context.liveness.subscribe(lambda node: self._wake(*self._memories))

    def all_keys(self) -> list[str]:
        """Every volume."""
        return [volume.metadata.name for volume in self._volumes.list()]

    def _wake(self, *names: str) -> None:
        for name in names:
            self.queue.add(name)
            if memory := self._memories.get(name):
                self.queue.add(name + _STANDING_KEY)
                memory.changed.set()

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        self._wake(latest(old, new).metadata.name)
        if old is not None and COPIES in latest(old, new).metadata.annotations:
            others = (*self._sights.linked(old)[1], *(self._sights.linked(new)[1] if new else ()))
            self._wake(*(each.metadata.name for each in others))

    def _class_changed(self, old: object, new: object) -> None:
        self._wake(*self.all_keys())

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None or _placing(old) != _placing(new):
            self._wake(*self._memories)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if not self._memories or not (pod := new or old):
            return
        has_ended = old is not None and old.spec.nodeName and not is_finished(old)
        has_ended = has_ended and (new is None or is_finished(new))
        for volume in self._sights.volumes_of(pod, volumes.claim_names(pod)):
            if memory := self._memories.get(volume.metadata.name):
                if has_ended and pod.spec.nodeName == volumes.node_of(volume):
                    memory.ended_ns = self._context.clock.monotonic_ns()
                self._wake(volume.metadata.name)

    async def _stand(self, key: str, seen: Seen) -> ReconcileResult:
        """Writes the volume's standing, and why it does not fail over."""
        why = failovers.why_none(seen) if seen.is_replicated else ""
        wanted = {REPLICA_STATE: replicas.standing(seen), NO_FAILOVER: why}
        stored = seen.volume.metadata.annotations

        def change(live: storage.PersistentVolume) -> None:
            for name, value in wanted.items():
                live.metadata.annotations.pop(name, None)
                if value:
                    live.metadata.annotations[name] = value
            advance(live)

        if any(stored.get(name, "") != value for name, value in wanted.items()):
            volume = await self._writes.mutate(key, seen.volume, change)
            if why and why != stored.get(NO_FAILOVER):
                about = self._sights.claim(volume) or volume
                self._recorder.record(about, "Warning", "NoFailover", f"The volume cannot fail over: {why}")
        if not why or seen.is_up(seen.node):
            return DONE
        # No event says that other pods have made room on a node.
        self.queue.add(seen.volume.metadata.name)
        return ReconcileResult(_RECHECK_NS)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes one step, which may be a long copy."""
        await self._writes.wait_until_cached(key, self._volumes, self._pods)
        name = key.removesuffix(_STANDING_KEY)
        seen = self._sights.see(self._volumes.get("", name))
        if seen is None or not (
            seen.is_replicated or COPIES in seen.volume.metadata.annotations or move_groups.joined(seen)
        ):
            self._memories.pop(name, None)
            return DONE
        if key != name:
            return await self._stand(key, seen)
        if name not in self._memories:
            self._memories[name] = Memory()
            self.queue.add(name + _STANDING_KEY)
        step = plan(seen)
        if isinstance(step, Wait):
            return requeue_at(step.until_ns, seen.now_ns)
        for pod in step.pods if isinstance(step, Stop | Run) else ():
            if await unless_gone(self._writes.delete(key, pod)):
                self._recorder.record(pod, "Normal", "VolumeHeld", f"Deleted to move or restore volume {key}")
        if isinstance(step, Write):
            await self._write(seen, step)
        elif isinstance(step, Run):
            results: list[CopyResult] = []
            memory = self._memories[key]
            await self._run(seen, step, memory, results)
            if len(results) == len(step.commands):
                await self._write(seen, step.then(results[-1]))
                memory.troubles.pop(step.job, None)
                if step.job == replicas.JOB:
                    memory.copied_ns = self._context.clock.monotonic_ns()
                    memory.begun_ns = seen.now_ns
                    memory.full.discard(step.nodes[-1])
                    self._wake(key)
        return ReconcileResult(0)

    async def _run(self, seen: Seen, run: Run, memory: Memory, results: list[CopyResult]) -> None:
        """Runs a step's commands, and appends their results to `results`.

        It ends early when a command fails, the volume's record changes, or a node is lost.
        """
        name = seen.volume.metadata.name

        async def work() -> None:
            for commands in run.commands:
                results.append(await self._run_commands(commands))

        async def outdated() -> None:
            while seen.is_up(*run.nodes) and _basis(self._volumes.get("", name)) == _basis(seen.volume):
                memory.changed.clear()
                await memory.changed.wait()

        self._sights.replicating += run.job == replicas.JOB
        try:
            await first_of(work(), outdated())
        except ApiError as error:
            log.warning("a step with a volume's copies has failed", volume=name, job=run.job, why=error)
            before = memory.troubles.get(run.job, Trouble("", 0, 0, 0))
            refusals, now_ns = (
                before.refusals + isinstance(error, BadRequest),
                self._context.clock.monotonic_ns(),
            )
            memory.troubles[run.job] = Trouble(error.message[:1000], now_ns, before.tries + 1, refusals)
            if run.job == replicas.JOB and NO_ROOM in error.message:
                memory.full.add(run.nodes[-1])
        finally:
            self._sights.replicating -= run.job == replicas.JOB

    async def _write(self, seen: Seen, write: Write) -> None:
        name = seen.volume.metadata.name
        before = seen.copies()
        if write.copies == before:
            return

        def change(live: storage.PersistentVolume) -> None:
            if _basis(live) != _basis(seen.volume):
                raise Conflict(f'the copies of persistentvolume "{name}" have changed since they were read')
            write.apply(live)

        if before.task and before.task.stage == INSTALLING:
            # The volume gets other data, of which the replica is no copy.
            self._memories.setdefault(name, Memory()).ended_ns = seen.now_ns
        volume = await self._writes.mutate(name, seen.volume, change)
        memory = self._memories.setdefault(name, Memory())
        if before.task and not write.copies.task:
            memory.troubles = {}
            memory.copied_ns = None
        if before.replica_node != write.copies.replica_node:
            memory.troubles.pop(replicas.JOB, None)
        for event in write.events:
            log.info(event.message, volume=name)
            self._recorder.record(self._sights.claim(volume) or volume, *event)
