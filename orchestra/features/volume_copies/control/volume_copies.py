"""The volume copy controller: moves, snapshots, restores, replicates and fails over volumes.

`plans` decides the next step of a volume, and defines the terms. This module carries the step out: it
writes the record, deletes pods, or has agents run copy commands.

For a replicated volume, the controller also maintains two *status annotations*: how current the replica is,
and why the volume cannot fail over.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import ApiError, BadRequest, Conflict
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    WhyUnplaced,
    key_of,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.features.volume_copies.control.inputs import VolumeMemory, VolumeObserver
from orchestra.features.volume_copies.control.plans import failovers, move_groups, replicas
from orchestra.features.volume_copies.control.plans.model import (
    Commands,
    ConsecutiveFailures,
    DeletePods,
    RunCopyCommands,
    VolumeObserved,
    Wait,
    Write,
)
from orchestra.features.volume_copies.control.plans.planner import plan
from orchestra.informers import latest
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.nodes.disk_failure import DISK_FAILURE, failed_folders
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.copies import COPIES, INSTALLING, NO_ROOM
from orchestra.objects.volumes.failover_readiness import NO_FAILOVER, REPLICA_STATE
from orchestra.objects.volumes.versions import advance
from orchestra.pb import core, storage
from orchestra.pb.copies_v1_pb2 import CopyResult

log = get_logger("controllers.copies")

# A worker is busy for as long as a copy takes. `VolumeObserver` limits the concurrent replications to far
# fewer than this, so that workers remain for users' tasks and for failovers.
WORKERS: Final = 24
# The status annotations are reconciled under a separate queue key, the volume's name with this suffix,
# because they must not wait until a copy has finished.
_STATUS_KEY_SUFFIX: Final = "/status"
# How often a volume that cannot fail over from its disconnected node is checked again.
_RECHECK_NS: Final = 5 * NS_PER_SECOND

# A function that has agents run commands. It raises BadRequest if an agent reports an error itself, and
# another ApiError for any other failure, such as a lost connection.
RunCommands = Callable[[Commands], Awaitable[CopyResult]]


def _step_precondition(volume: storage.PersistentVolume | None) -> object:
    """Returns the parts of a volume that a planned step depends on. If they change, the step is abandoned.

    It is None for a volume that is gone, or whose data is to be erased because a user has deleted the volume
    or its claim.
    """
    if volume is None or volumes.is_marked_for_erasure(volume):
        return None
    annotations = volume.metadata.annotations
    return volume.metadata.uid, volumes.node_of(volume), annotations.get(COPIES), volumes.HOLD in annotations


def _scheduling_inputs(node: core.Node) -> object:
    """Returns the parts of a Node that decide whether pods and volumes can be placed on it."""
    return node.spec, node.metadata.labels, node.status.allocatable, is_ready(node), failed_folders(node)


class VolumeCopiesReconciler:
    """Carries out the planned steps of each volume.

    A queue key is a volume's name, followed by "/status" if the status annotations are to be reconciled.
    `why_unplaced` returns the scheduler's reason why some pods do not fit on a node.
    """

    def __init__(
        self, context: ControllerContext, run_commands: RunCommands, why_unplaced: WhyUnplaced
    ) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._context = context
        self._run_commands = run_commands
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._recorder = context.recorder("volume-copies")
        self.observer = VolumeObserver(context, why_unplaced)
        self._memories = self.observer.memories
        self.informers = (*self.observer.caches.informers, self.observer.nodes, self.observer.jobs)
        self._pods, _claims, self._volumes, classes, nodes, _jobs = self.informers
        self._volumes.subscribe(self._volume_changed)
        self._pods.subscribe(self._pod_changed)
        classes.subscribe(self._class_changed)
        nodes.subscribe(self._node_changed)
        context.liveness.subscribe(lambda node: self._notify(*self._memories))

    def all_keys(self) -> list[str]:
        return [volume.metadata.name for volume in self._volumes.list()]

    def _notify(self, *names: str) -> None:
        """Queues volumes, and makes `_run` check whether the steps that it runs for them are still valid."""
        for name in names:
            self.queue.add(name)
            if memory := self._memories.get(name):
                self.queue.add(name + _STATUS_KEY_SUFFIX)
                memory.changed.set()

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        self._notify(latest(old, new).metadata.name)
        if old is not None and COPIES in latest(old, new).metadata.annotations:
            # The plans of the volumes that share pods with this one depend on its record.
            for volume in (old, new):
                if volume is not None:
                    _pods, others = self.observer.group_members(volume)
                    self._notify(*(each.metadata.name for each in others))

    def _class_changed(self, old: object, new: object) -> None:
        self._notify(*self.all_keys())

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None or _scheduling_inputs(old) != _scheduling_inputs(new):
            self._notify(*self._memories)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if not self._memories:
            return
        pod = latest(old, new)
        was_running = old is not None and bool(old.spec.nodeName) and not is_finished(old)
        has_ended = was_running and (new is None or is_finished(new))
        for volume in self.observer.volumes_of(pod, volumes.claim_names(pod)):
            if memory := self._memories.get(volume.metadata.name):
                if has_ended and pod.spec.nodeName == volumes.node_of(volume):
                    memory.pod_ended_ns = self._context.clock.monotonic_ns()
                    node = self.observer.nodes.get("", pod.spec.nodeName)
                    if node is not None and node.spec.unschedulable:
                        # A drain waits for the final copy, which a running pod no longer disturbs.
                        memory.failures.pop(replicas.FAILURE_KEY, None)
                self._notify(volume.metadata.name)

    async def _reconcile_status(self, key: str, observed: VolumeObserved) -> ReconcileResult:
        """Writes the two status annotations if they have changed."""
        why = failovers.why_no_failover(observed) if observed.is_replicated else ""
        wanted = {REPLICA_STATE: replicas.replica_state(observed), NO_FAILOVER: why}
        stored = observed.volume.metadata.annotations

        def change(live: storage.PersistentVolume) -> None:
            for name, value in wanted.items():
                live.metadata.annotations.pop(name, None)
                if value:
                    live.metadata.annotations[name] = value
            # The volume's node also saves this PersistentVolume on its disk. After the cluster is restored
            # from a backup, the version annotation that is incremented here shows which of the two is newer.
            advance(live)

        if any(stored.get(name, "") != value for name, value in wanted.items()):
            volume = await self._writes.mutate(key, observed.volume, change)
            if why and why != stored.get(NO_FAILOVER):
                subject = self.observer.claim(volume) or volume
                self._recorder.record(subject, "Warning", "NoFailover", f"The volume cannot fail over: {why}")
        if volumes.MOVED_TO_CLASS in stored:
            await self._pass_on_class(key, observed.volume)
        if observed.is_connected(observed.node) or not (why or observed.has_failed_disk(observed.node)):
            return DONE
        # The volume's node is lost. A failover may become overdue, or possible when pods on another node end
        # and free their resources. `_pod_changed` ignores those pods, so poll.
        self.queue.add(observed.volume.metadata.name)
        return ReconcileResult(_RECHECK_NS)

    async def _pass_on_class(self, key: str, volume: storage.PersistentVolume) -> None:
        """Gives a claim the class of its moved volume, so that a restore creates it on the same disk."""
        name = volume.spec.storageClassName

        def change(live: storage.PersistentVolumeClaim) -> None:
            live.spec.storageClassName = name
            live.metadata.annotations[volumes.MOVED_TO_CLASS] = name

        def finish(live: storage.PersistentVolume | storage.PersistentVolumeClaim) -> None:
            if live.spec.storageClassName == name:
                live.metadata.annotations.pop(volumes.MOVED_TO_CLASS, None)

        if (claim := self.observer.claim(volume)) is not None:
            for edit in (change, finish):
                await self._context.objects.mutate(
                    PERSISTENT_VOLUME_CLAIM,
                    *key_of(claim),
                    edit,
                    uid=claim.metadata.uid,
                    write_options=WriteOptions(keeps_managers=True),
                )
        await self._writes.mutate(key, volume, finish)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes one step, which may be a long copy."""
        await self._writes.wait_until_cached(key, self._volumes, self._pods)
        name = key.removesuffix(_STATUS_KEY_SUFFIX)
        observed = self.observer.observe(self._volumes.get("", name))
        # If a volume that shares a pod with this one is being moved, this one has to move too.
        if observed is None or not (
            observed.is_replicated
            or COPIES in observed.volume.metadata.annotations
            or move_groups.task_to_join(observed)
        ):
            # The volume is gone or needs no work.
            self._memories.pop(name, None)
            return DONE
        if key != name:
            return await self._reconcile_status(key, observed)
        if name not in self._memories:
            self._memories[name] = VolumeMemory()
            self.queue.add(name + _STATUS_KEY_SUFFIX)
        step = plan(observed)
        if isinstance(step, Wait):
            return requeue_at(step.until_ns, observed.now_ns)
        if isinstance(step, DeletePods | RunCopyCommands):
            await self._delete_pods(key, step)
        if isinstance(step, Write):
            await self._write(observed, step)
        elif isinstance(step, RunCopyCommands):
            results: list[CopyResult] = []
            memory = self._memories[key]
            await self._run(observed, step, memory, results)
            if len(results) == len(step.commands):
                await self._write(observed, step.on_success(results[-1]))
                memory.failures.pop(step.failure_key, None)
                if step.failure_key == replicas.FAILURE_KEY:
                    # The planner uses these times to decide when the next replication is due.
                    memory.replicated_ns = self._context.clock.monotonic_ns()
                    memory.replication_begun_ns = observed.now_ns
                    memory.next_pause_ns = memory.replicated_ns + replicas.rest_ns(results[0].pause_seconds)
                    # The replica's node runs the last command. It evidently has disk space now.
                    replica_node = step.nodes[-1]
                    memory.full_nodes.discard(replica_node)
                    self._notify(key)
        return ReconcileResult(requeue_after_ns=0)

    async def _delete_pods(self, name: str, step: DeletePods | RunCopyCommands) -> None:
        reason = "VolumeHeld"
        message = f"Deleted to move, restore or convert volume {name}"
        grace_seconds = None
        if isinstance(step, DeletePods) and step.has_disk_failed:
            reason = DISK_FAILURE
            message = f"Deleted so that volume {name} can leave its failed disk"
            # With 0, the pod would leave the API before it has stopped.
            grace_seconds = 1
        for pod in step.pods:
            if await unless_gone(
                self._writes.disrupt(name, pod, reason, message, grace_seconds=grace_seconds)
            ):
                self._recorder.record(pod, "Normal", reason, message)

    async def _run(
        self, observed: VolumeObserved, run: RunCopyCommands, memory: VolumeMemory, results: list[CopyResult]
    ) -> None:
        """Runs a step's commands, and appends their results to `results`.

        It ends early when a command fails, `_step_precondition` changes, or one of the step's nodes is lost.
        """
        from orchestra.objects.volumes.pauses import OTHER_WRITERS, PAUSE_TOO_SHORT

        name = observed.volume.metadata.name

        async def work() -> None:
            for commands in run.commands:
                results.append(await self._run_commands(commands))

        async def until_outdated() -> None:
            while observed.is_connected(*run.nodes) and _step_precondition(
                self._volumes.get("", name)
            ) == _step_precondition(observed.volume):
                memory.changed.clear()
                await memory.changed.wait()

        is_replication = run.failure_key == replicas.FAILURE_KEY
        if is_replication:
            self.observer.running_replications += 1
        try:
            await first_of(work(), until_outdated())
        except ApiError as error:
            log.warning(
                "a step with a volume's copies has failed", volume=name, job=run.failure_key, why=error
            )
            before = memory.failures.get(
                run.failure_key, ConsecutiveFailures(message="", at_ns=0, tries=0, agent_errors=0)
            )
            # A task is given up after fewer `agent_errors`, which an agent reports itself, than other errors.
            agent_errors = before.agent_errors + 1 if isinstance(error, BadRequest) else before.agent_errors
            now_ns = self._context.clock.monotonic_ns()
            memory.failures[run.failure_key] = ConsecutiveFailures(
                error.message[:1000], now_ns, before.tries + 1, agent_errors
            )
            self.queue.add(name + _STATUS_KEY_SUFFIX)
            if is_replication and (PAUSE_TOO_SHORT in error.message or OTHER_WRITERS in error.message):
                memory.next_pause_ns = now_ns + replicas.rest_ns((now_ns - observed.now_ns) / NS_PER_SECOND)
            if is_replication and NO_ROOM in error.message:
                replica_node = run.nodes[-1]
                memory.full_nodes.add(replica_node)
        finally:
            if is_replication:
                self.observer.running_replications -= 1

    async def _write(self, observed: VolumeObserved, write: Write) -> None:
        """Stores a changed record, and records its events. Raises: Conflict if the volume has changed."""
        name = observed.volume.metadata.name
        before = observed.copies()
        if write.copies == before and not write.changes_mirror:
            return

        def change(live: storage.PersistentVolume) -> None:
            mirrors = {each.metadata.annotations.get(volumes.MIRROR) for each in (live, observed.volume)}
            is_mirror_outdated = write.changes_mirror and len(mirrors) > 1
            if _step_precondition(live) != _step_precondition(observed.volume) or is_mirror_outdated:
                raise Conflict(f'the copies of persistentvolume "{name}" have changed since they were read')
            write.apply(live)

        if before.task and before.task.stage == INSTALLING:
            # In this stage the task replaces the volume's data, so the replica needs a new copy. The planner
            # asks for one if a pod has ended since the last replication began, so pretend that one has.
            self._memories.setdefault(name, VolumeMemory()).pod_ended_ns = observed.now_ns
        volume = await self._writes.mutate(name, observed.volume, change)
        memory = self._memories.setdefault(name, VolumeMemory())
        if before.task and not write.copies.task:
            # The task has ended. Forget the time of the last replication, so that the next is due at once.
            memory.failures = {}
            memory.replicated_ns = None
        if before.replica_node != write.copies.replica_node:
            memory.failures.pop(replicas.FAILURE_KEY, None)
        for event in write.events:
            log.info(event.message, volume=name)
            self._recorder.record(self.observer.claim(volume) or volume, *event)
