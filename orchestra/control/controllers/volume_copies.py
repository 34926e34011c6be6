"""The controller of volumes' copies: moves, snapshots, restores, replicas and failovers."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, BadRequest, Conflict
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.controllers.contract import DONE, ControllerContext, Outcome, until
from orchestra.control.controllers.plans.copies import plan, replicas
from orchestra.control.controllers.plans.copies.model import Commands, Run, Seen, Stop, Trouble, Wait, Write
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.writes import OwnWrites, unless_gone
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, ApiObject
from orchestra.objects.volumes.copies import COPIES, COPY_SECONDS
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.store.volume_caches import VolumeCaches

log = get_logger("controllers.copies")

# A worker is busy for as long as a copy takes. Replicas leave most workers to tasks and failovers.
WORKERS: Final = 24
REPLICAS_AT_ONCE: Final = 4

# A function that has agents run commands. It raises BadRequest with an agent's own error, or another
# ApiError.
RunCommands = Callable[[Commands], Awaitable[CopyResult]]


@dataclass(slots=True)
class _Memory:
    """What a leader remembers of a volume beyond the store. A new leader can start without it."""

    troubles: dict[str, Trouble] = field(default_factory=dict)
    copied_ns: int | None = None
    changed: asyncio.Event = field(default_factory=asyncio.Event)


def _basis(volume: storage.PersistentVolume | None) -> object:
    """Returns the parts of a volume that a planned step depends on. If they change, the step is void."""
    if volume is None or volumes.is_to_erase(volume):
        return None
    annotations = volume.metadata.annotations
    return volume.metadata.uid, volumes.node_of(volume), annotations.get(COPIES), volumes.HOLD in annotations


class VolumeCopiesReconciler:
    """Carries out plans/copies. Its keys are the names of volumes."""

    def __init__(self, context: ControllerContext, run_commands: RunCommands) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._context, self._run_commands = context, run_commands
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._recorder = context.recorder("volume-copies")
        self._began_ns = context.clock.monotonic_ns()
        self._memories: dict[str, _Memory] = {}
        self._replicating = 0
        self._caches = VolumeCaches(context.informers)
        self.informers = (*self._caches.informers, context.informers.of(NODE))
        self._pods, self._claims, self._volumes, self._classes, self._nodes = self.informers
        self._volumes.subscribe(self._volume_changed)
        self._pods.subscribe(self._pod_changed)
        self._classes.subscribe(self._class_changed)
        self._nodes.subscribe(self._node_changed)
        context.liveness.subscribe(lambda node: self._wake(*self._memories))

    def all_keys(self) -> list[str]:
        """Every volume."""
        return [volume.metadata.name for volume in self._volumes.list()]

    def _wake(self, *names: str) -> None:
        for name in names:
            self.queue.add(name)
            if memory := self._memories.get(name):
                memory.changed.set()

    def _volume_changed(self, old: ApiObject, new: ApiObject) -> None:
        self._wake((new or old).metadata.name)

    def _class_changed(self, old: object, new: object) -> None:
        self._wake(*self.all_keys())

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None or old.spec != new.spec or old.metadata.labels != new.metadata.labels:
            self._wake(*self._memories)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if self._memories and (pod := new or old):
            for name in volumes.claim_names(pod):
                claim = self._claims.get(pod.metadata.namespace, name)
                if claim is not None and claim.spec.volumeName in self._memories:
                    self.queue.add(claim.spec.volumeName)

    def _lost_ns(self, node: str) -> int | None:
        state = self._context.liveness.state(node)
        return self._began_ns if state is None else state.suspect_since_ns()

    def _claim(self, volume: storage.PersistentVolume) -> storage.PersistentVolumeClaim | None:
        claim = self._claims.get(volume.spec.claimRef.namespace, volume.spec.claimRef.name)
        return claim if claim is not None and volumes.are_bound(claim, volume) else None

    def _see(self, name: str) -> Seen | None:
        """Collects what the plan needs, or returns None for a volume that has no copies and needs none."""
        volume = self._volumes.get("", name)
        if volume is None or not volumes.node_of(volume) or volumes.is_to_erase(volume):
            return None
        found = self._classes.get("", volume.spec.storageClassName)
        parameters = {} if found is None else found.parameters
        if COPIES not in volume.metadata.annotations and COPY_SECONDS not in parameters:
            return None
        memory, clock, ref = (
            self._memories.setdefault(name, _Memory()),
            self._context.clock,
            volume.spec.claimRef,
        )
        pods = self._caches.pods_with(f"{ref.namespace}/{ref.name}") if self._claim(volume) else ()
        return Seen(
            volume,
            [pod for pod in pods if not is_finished(pod)],
            self._nodes.list,
            self._lost_ns,
            parameters,
            now_ns=clock.monotonic_ns(),
            time=clock.wall_ns() // NS_PER_SECOND,
            lease_ns=self._context.settings.node_lease_ms * NS_PER_MS,
            troubles=memory.troubles,
            copied_ns=memory.copied_ns,
            is_busy=self._replicating >= REPLICAS_AT_ONCE,
        )

    async def reconcile(self, key: str) -> Outcome:
        """Takes one step, which may be a long copy."""
        await self._writes.seen(key, self._volumes, self._pods)
        seen = self._see(key)
        if seen is None:
            self._memories.pop(key, None)
            return DONE
        step = plan(seen)
        if isinstance(step, Wait):
            return until(step.until_ns, seen.now_ns)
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
        return Outcome(0)

    async def _run(self, seen: Seen, run: Run, memory: _Memory, results: list[CopyResult]) -> None:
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

        self._replicating += run.job == replicas.JOB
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
        finally:
            self._replicating -= run.job == replicas.JOB

    async def _write(self, seen: Seen, write: Write) -> None:
        name, before = seen.volume.metadata.name, seen.copies()
        if write.copies == before:
            return

        def change(live: storage.PersistentVolume) -> None:
            if _basis(live) != _basis(seen.volume):
                raise Conflict(f'the copies of persistentvolume "{name}" have changed since they were read')
            write.apply(live)

        volume = await self._writes.mutate(name, seen.volume, change)
        if before.task and not write.copies.task:
            self._memories[name] = _Memory()
        for event in write.events:
            log.info(event.message, volume=name)
            self._recorder.record(self._claim(volume) or volume, *event)
