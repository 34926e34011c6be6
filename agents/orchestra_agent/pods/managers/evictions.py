"""Evicts pods when the node runs low on memory, disk space or process IDs, or when they exceed disk limits.

This corresponds to the kubelet's eviction manager, and also provides the node's pressure conditions.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import claim_names
from orchestra.pb import core
from orchestra_agent.node import facts, pressure
from orchestra_agent.node.pressure import Candidate, EvictionSignal, Shortage
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pod_model.spec.storage_limits import exceeded_limit_message, has_limits
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.managers.allocatable import Allocatable
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.runtime.contract import RuntimeFailure
from orchestra_agent.volumes.files.disk_use import disk_use

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

log = get_logger("agent.pressure")

# The pods' disk usage is checked against their limits at this interval, or at the settings'
# `pressure_interval_seconds` if that is shorter.
_DISK_CHECK_INTERVAL_S = 10.0
# If a check is slow, the interval grows to this many times the check's duration.
_DISK_CHECK_PAUSE_FACTOR = 100
# DiskPressure normally lasts for `pressure_transition_seconds` after a shortage. It may end sooner once the
# free space is well above the eviction threshold: at 120 percent, that is 1.2 GiB for a threshold of 1 GiB.
_RECOVERED_PERCENT = 120
# A larger machine keeps no memory reserve. It may have a large cache that does not count as available, such
# as that of ZFS, and its pods could then not grow quickly.
_SMALL_MACHINE_BYTES = 4 << 30
# For each condition: (its signals, (reason, message) if it is true, (reason, message) if it is false).
_CONDITIONS = {
    "MemoryPressure": (
        (EvictionSignal.MEMORY,),
        ("AgentHasInsufficientMemory", "the agent has insufficient memory available"),
        ("AgentHasSufficientMemory", "the agent has sufficient memory available"),
    ),
    "DiskPressure": (
        (EvictionSignal.DISK, EvictionSignal.INODES),
        ("AgentHasDiskPressure", "the agent has disk pressure"),
        ("AgentHasNoDiskPressure", "the agent has no disk pressure"),
    ),
    "PIDPressure": (
        (EvictionSignal.PIDS,),
        ("AgentHasInsufficientPID", "the agent has insufficient PID available"),
        ("AgentHasSufficientPID", "the agent has sufficient PID available"),
    ),
}
_RESOURCE_OF = {EvictionSignal.MEMORY: "memory", EvictionSignal.DISK: "ephemeral-storage"}


def _has_disk_shortage(shortages: Sequence[Shortage]) -> bool:
    return any(each.signal in (EvictionSignal.DISK, EvictionSignal.INODES) for each in shortages)


class EvictionManager:
    """Checks the node every few seconds, which takes a few hundred microseconds, and evicts pods.

    `on_change` is called when the pressure conditions have changed.
    """

    def __init__(
        self,
        context: WorkerContext,
        registry: PodRegistry,
        allocatable: Allocatable,
        on_change: Callable[[], None],
    ) -> None:
        self._context = context
        self._registry = registry
        self._allocatable = allocatable
        self._on_change = on_change
        # The last result of `memory_reserve.next_limit` that is in effect, or 0 before the first.
        self._memory_limit = 0
        # The directories of the cgroup of all pods, once they are known.
        self._cgroup_folders: Mapping[str, str] | None = None
        # When each condition ends, by the monotonic clock, unless its resource runs short again.
        self._until_ns = dict.fromkeys(_CONDITIONS, 0)
        # The conditions that were true at the last call of `conditions`.
        self._reported: set[str] = set()
        # Whether a pod that was evicted during the current DiskPressure had used at least as many bytes or
        # inodes as the node must keep free.
        self._pod_filled_disk = False
        # When the pods' disk usage is measured next.
        self._next_disk_check_ns = 0
        # The number of evicted pods, by the eviction signal.
        self.counts: Counter[str] = Counter()

    def current(self) -> set[str]:
        """Returns the types of the pressure conditions that are true now."""
        now_ns = self._context.clock.monotonic_ns()
        return {condition_type for condition_type, until_ns in self._until_ns.items() if until_ns > now_ns}

    def conditions(self) -> list[core.NodeCondition]:
        """Returns the pressure conditions for the Node's status."""
        self._reported = self.current()
        now = time_from_ns(self._context.clock.wall_ns())
        conditions = []
        for condition_type, (_, when_true, when_false) in _CONDITIONS.items():
            reason, message = when_true if condition_type in self._reported else when_false
            conditions.append(
                core.NodeCondition(
                    type=condition_type,
                    status="True" if condition_type in self._reported else "False",
                    reason=reason,
                    message=message,
                    lastHeartbeatTime=now,
                    lastTransitionTime=now,
                )
            )
        return conditions

    async def run(self) -> None:
        """Checks the node and its pods periodically, and evicts one pod at a time. It never returns."""
        image_store = self._context.images
        is_small = facts.memory_bytes() <= _SMALL_MACHINE_BYTES
        while True:
            if is_small:
                await self._keep_memory_reserve()
            await asyncio.sleep(self._context.settings.pressure_interval_seconds)
            shortages = self._shortages()
            if image_store is not None and _has_disk_shortage(shortages):
                # Unused images are removed, until the shortage is over, before any pod is evicted.
                for image in await image_store.prune(lambda: not _has_disk_shortage(self._shortages())):
                    log.warning("removed an unused image, because the disk is nearly full", image=image.id)
                shortages = self._shortages()
            archiver = self._context.log_archiver()
            if archiver is not None and _has_disk_shortage(shortages):
                await archiver.trim(is_disk_short=True)
                shortages = self._shortages()
            self._update_conditions(shortages)
            if shortages and not self._is_evicting():
                await self._evict_one(shortages[0])
            await self._check_disk_limits()

    async def _keep_memory_reserve(self) -> None:
        """Adjusts the memory limit of all pods together, as `node/memory_reserve.py` explains."""
        from orchestra_agent.node import memory_reserve

        settings = self._context.settings
        runtime = self._context.runtime
        try:
            if self._cgroup_folders is None:
                self._cgroup_folders = await runtime.cgroup_folders()
            pods_bytes = memory_reserve.unreclaimable_bytes(self._cgroup_folders)
            if pods_bytes is None:
                return
            reading = pressure.measure(settings.data_dir)
            limit = memory_reserve.next_limit(reading, settings.eviction, pods_bytes, self._memory_limit)
            if limit != self._memory_limit:
                await self._allocatable.limit_memory(runtime, limit)
                self._memory_limit = limit
        except RuntimeFailure as error:
            # The pods have grown meanwhile, or their files are not written yet. The next check tries again.
            log.debug("cannot change the memory limit of the pods", why=error)

    def _shortages(self, percent: int = 100) -> Sequence[Shortage]:
        """Measures the node, and returns the signals that are below `percent` percent of their thresholds."""
        settings = self._context.settings
        return pressure.shortages(pressure.measure(settings.data_dir), settings.eviction, percent)

    def _update_conditions(self, shortages: Sequence[Shortage]) -> None:
        """Keeps a condition for a while after the pressure ends, so that pods do not return too soon.

        DiskPressure ends at once if enough space is free again. The exception is when an evicted pod had
        filled the disk (`_pod_filled_disk`), because its replacement could come here and fill it again.
        """
        if "DiskPressure" not in self.current():
            self._pod_filled_disk = False
        elif not self._pod_filled_disk and not _has_disk_shortage(self._shortages(_RECOVERED_PERCENT)):
            self._until_ns["DiskPressure"] = 0
        hold_ns = int(self._context.settings.pressure_transition_seconds * NS_PER_SECOND)
        signals = {each.signal for each in shortages}
        for condition_type, (condition_signals, _, _) in _CONDITIONS.items():
            if signals & set(condition_signals):
                self._until_ns[condition_type] = self._context.clock.monotonic_ns() + hold_ns
        current = self.current()
        if current != self._reported:
            log.warning(
                "the node's pressure conditions have changed", conditions=" ".join(sorted(current)) or "none"
            )
            self._on_change()

    def _is_evicting(self) -> bool:
        """Whether an evicted pod is still stopping. Freeing its resources may already end the pressure."""
        return any(
            worker.state.failure is not None and events.is_eviction(*worker.state.failure)
            for worker in self._registry.active_workers()
        )

    def _evictable(self) -> list[PodWorker]:
        return [
            worker
            for worker in self._registry.active_workers()
            if worker.state.stage in (Stage.OPENING, Stage.RUNNING)
            and not pressure.is_never_evicted(worker.pod)
        ]

    async def _evict_one(self, shortage: Shortage) -> None:
        workers = {worker.uid: worker for worker in self._evictable()}
        if shortage.signal in (EvictionSignal.DISK, EvictionSignal.INODES):
            candidates = [
                await self._candidate_by_disk(worker, shortage.signal) for worker in workers.values()
            ]
            # A pod with PersistentVolumeClaims may be unable to run on another node, and its volumes stay on
            # the disk. So it is evicted only if its ephemeral storage is at least a tenth of the amount by
            # which the free space is below the threshold.
            candidates = [
                each
                for each in candidates
                if not claim_names(workers[each.uid].pod) or pressure.is_worth_stopping(each, shortage)
            ]
        else:
            usage = await self._context.runtime.stats()
            used = {
                name: each.memory_bytes if shortage.signal is EvictionSignal.MEMORY else each.processes
                for name, each in usage.items()
            }
            candidates = [
                self._candidate_by_usage(worker, used, shortage.signal) for worker in workers.values()
            ]
        chosen = pressure.victim(candidates)
        if chosen is None:
            log.debug("the node is low on a resource, and no pod can be evicted", resource=shortage.resource)
            return
        if _has_disk_shortage([shortage]):
            self._pod_filled_disk |= chosen.used >= shortage.threshold
        await self._evict(workers[chosen.uid], pressure.message(shortage, chosen), shortage.signal.value)

    def _candidate_by_usage(
        self, worker: PodWorker, used: dict[str, int], signal: EvictionSignal
    ) -> Candidate:
        """Describes a pod's use of memory or process IDs.

        `used` has the usage of each pod by its uid, and of each container by the name "uid/container/run".
        """
        # An in-place resize that the node has refused must not protect the pod from eviction.
        pod = worker.resizer.allocated()
        resource = _RESOURCE_OF.get(signal, "")
        # (name, used, requested) of each container.
        parts = []
        for container in pod.spec.containers:
            state = worker.state.container(container.name)
            runtime_name = worker.runner.name(container.name, state.run if state is not None else 0)
            requested = amounts_of(container.resources.requests).get(resource, 0)
            parts.append((container.name, used.get(runtime_name, 0), requested))
        total = used.get(worker.uid, sum(part[1] for part in parts))
        requested = pressure.request_of(pod, resource)
        return Candidate(worker.uid, pod.spec.priority, total, requested, tuple(parts))

    async def _candidate_by_disk(self, worker: PodWorker, signal: EvictionSignal) -> Candidate:
        usage = await asyncio.to_thread(worker.directory.disk_use)
        requested = pressure.request_of(worker.pod, _RESOURCE_OF.get(signal, ""))
        # `usage.files` is the number of inodes.
        used = usage.size if signal is EvictionSignal.DISK else usage.files
        return Candidate(worker.uid, worker.pod.spec.priority, used, requested)

    async def _evict(self, worker: PodWorker, why: str, signal: str) -> None:
        """Sends the pod's worker the message to fail the pod, without a grace period."""
        self.counts[signal] += 1
        log.warning("evicting a pod", pod=worker.title, why=why)
        await self._registry.tell(worker, events.PodFailed(events.EVICTED, why, grace_ns=0))

    async def _check_disk_limits(self) -> None:
        """Evicts pods that exceed their ephemeral-storage or emptyDir limits."""
        clock = self._context.clock
        workers = [worker for worker in self._evictable() if has_limits(worker.pod)]
        began_ns = clock.monotonic_ns()
        if not workers or began_ns < self._next_disk_check_ns:
            return
        for worker in workers:
            why = await asyncio.to_thread(_exceeded_limit, worker)
            if why is not None:
                await self._evict(worker, why, "ephemeralpodfs.limit")
        took_ns = clock.monotonic_ns() - began_ns
        every_ns = int(
            min(_DISK_CHECK_INTERVAL_S, self._context.settings.pressure_interval_seconds) * NS_PER_SECOND
        )
        self._next_disk_check_ns = began_ns + max(every_ns, took_ns * _DISK_CHECK_PAUSE_FACTOR)


def _exceeded_limit(worker: PodWorker) -> str | None:
    """Measures a pod's files, which blocks. Returns the eviction message if it exceeds a limit, or None."""
    directory = worker.directory
    pod = worker.pod
    volumes = {
        volume.name: disk_use(directory.volume(volume.name)).size
        for volume in pod.spec.volumes
        if volume.volumeSource.HasField("emptyDir")
    }
    containers = {}
    for container in pod.spec.containers:
        # The log files of all runs are in one directory, so any run's file leads to it.
        logs = directory.log(container.name, run=1).parent
        # The default working directory of a container without an image.
        work = directory.work(container.name)
        state = worker.state.container(container.name)
        layer = directory.written_files(container.name, state.run if state is not None else 0)
        containers[container.name] = sum(disk_use(path).size for path in (logs, work, layer))
    return exceeded_limit_message(pod, volumes, containers, directory.disk_use().size)
