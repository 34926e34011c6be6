"""Evicts pods when the node runs low on resources, or when they exceed their own disk limits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.resources import amounts_of
from orchestra.objects.times import time_from_ns
from orchestra.objects.volumes import claim_names
from orchestra.pb import core
from orchestra_agent.node import pressure
from orchestra_agent.node.pressure import Candidate, Shortage, Signal
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pod_model.spec.storage_limits import exceeded, has_limits
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.registry import PodRegistry
from orchestra_agent.volumes.files.disk_use import disk_use

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

log = get_logger("agent.pressure")

# Measuring files takes long: at most a hundredth of the time is spent on it.
_DISK_EVERY_S = 10.0
_DISK_SHARE = 100
# The space is clearly back at this percentage of its threshold.
_RELIEF_PERCENT = 120
# Condition -> its signals; (reason, message) under pressure; (reason, message) without.
_CONDITIONS = {
    "MemoryPressure": (
        (Signal.MEMORY,),
        ("AgentHasInsufficientMemory", "the agent has insufficient memory available"),
        ("AgentHasSufficientMemory", "the agent has sufficient memory available"),
    ),
    "DiskPressure": (
        (Signal.DISK, Signal.INODES),
        ("AgentHasDiskPressure", "the agent has disk pressure"),
        ("AgentHasNoDiskPressure", "the agent has no disk pressure"),
    ),
    "PIDPressure": (
        (Signal.PIDS,),
        ("AgentHasInsufficientPID", "the agent has insufficient PID available"),
        ("AgentHasSufficientPID", "the agent has sufficient PID available"),
    ),
}
_RESOURCE_OF = {Signal.MEMORY: "memory", Signal.DISK: "ephemeral-storage"}


def _is_disk_among(short: Sequence[Shortage]) -> bool:
    return any(each.signal in (Signal.DISK, Signal.INODES) for each in short)


class Evictions:
    """Checks every few seconds, which takes some hundred microseconds. changed: called on new conditions."""

    def __init__(self, context: WorkerContext, registry: PodRegistry, changed: Callable[[], None]) -> None:
        self._context = context
        self._registry = registry
        self._changed = changed
        # When each condition ends, unless its resource runs short again.
        self._until_ns = dict.fromkeys(_CONDITIONS, 0)
        self._reported: set[str] = set()
        # Whether a pod that had filled the disk was evicted during the present DiskPressure.
        self._has_culprit = False
        self._disk_at_ns = 0

    def current(self) -> set[str]:
        """Returns the types of the pressure conditions that are true now."""
        now_ns = self._context.clock.monotonic_ns()
        return {kind for kind, until_ns in self._until_ns.items() if until_ns > now_ns}

    def conditions(self) -> list[core.NodeCondition]:
        """The node's pressure conditions."""
        self._reported = self.current()
        now = time_from_ns(self._context.clock.wall_ns())
        found = []
        for kind, (_, short, enough) in _CONDITIONS.items():
            reason, message = short if kind in self._reported else enough
            found.append(
                core.NodeCondition(
                    type=kind,
                    status="True" if kind in self._reported else "False",
                    reason=reason,
                    message=message,
                    lastHeartbeatTime=now,
                    lastTransitionTime=now,
                )
            )
        return found

    async def run(self) -> None:
        """Checks the node and its pods periodically, and evicts one pod at a time. Endless."""
        images = self._context.images
        while True:
            await asyncio.sleep(self._context.settings.pressure_interval_seconds)
            short = self._shortages()
            if images is not None and _is_disk_among(short):
                # Unused images go before any pod does.
                for image in await images.prune(lambda: not _is_disk_among(self._shortages())):
                    log.warning("removed an unused image, because the disk is nearly full", image=image.id)
                short = self._shortages()
            self._update_conditions(short)
            if short and not self._is_evicting():
                await self._evict_one(short[0])
            await self._check_disk_limits()

    def _shortages(self, percent: int = 100) -> Sequence[Shortage]:
        settings = self._context.settings
        return pressure.shortages(pressure.measure(settings.data_dir), settings.eviction, percent)

    def _update_conditions(self, short: Sequence[Shortage]) -> None:
        """Keeps a condition for a while after the pressure ends, so that pods do not return too soon.

        DiskPressure ends at once if the space is clearly back, unless a pod took it and would do so again.
        """
        if "DiskPressure" not in self.current():
            self._has_culprit = False
        elif not self._has_culprit and not _is_disk_among(self._shortages(_RELIEF_PERCENT)):
            self._until_ns["DiskPressure"] = 0
        hold_ns = int(self._context.settings.pressure_transition_seconds * NS_PER_SECOND)
        signals = {each.signal for each in short}
        for kind, (about, _, _) in _CONDITIONS.items():
            if signals & set(about):
                self._until_ns[kind] = self._context.clock.monotonic_ns() + hold_ns
        current = self.current()
        if current != self._reported:
            log.warning(
                "the node's pressure conditions have changed", conditions=" ".join(sorted(current)) or "none"
            )
            self._changed()

    def _is_evicting(self) -> bool:
        """Whether an evicted pod is still stopping. Its resources may be enough."""
        return any(
            worker.state.failed is not None and events.is_eviction(*worker.state.failed)
            for worker in self._registry.open()
        )

    def _evictable(self) -> list[PodWorker]:
        return [
            worker
            for worker in self._registry.open()
            if worker.state.stage in (Stage.OPENING, Stage.RUNNING)
            and not pressure.is_never_evicted(worker.pod)
        ]

    async def _evict_one(self, short: Shortage) -> None:
        workers = {worker.uid: worker for worker in self._evictable()}
        if short.signal in (Signal.DISK, Signal.INODES):
            candidates = [await self._by_disk(worker, short.signal) for worker in workers.values()]
            candidates = [
                each
                for each in candidates
                if not claim_names(workers[each.uid].pod) or pressure.is_worth_stopping(each, short)
            ]
        else:
            usage = await self._context.runtime.stats()
            index = 1 if short.signal is Signal.MEMORY else 2
            used: dict[str, int] = {}
            for name, found in usage.items():
                used[name] = (found.cpu_millis_total, found.memory_bytes, found.processes)[index]
            candidates = [self._by_usage(worker, used, short.signal) for worker in workers.values()]
        chosen = pressure.victim(candidates)
        if chosen is None:
            log.debug("the node is low on a resource, and no pod can be evicted", resource=short.resource)
            return
        if _is_disk_among([short]):
            self._has_culprit |= chosen.used >= short.threshold
        await self._evict(workers[chosen.uid], pressure.message(short, chosen))

    def _by_usage(self, worker: PodWorker, used: dict[str, int], signal: Signal) -> Candidate:
        # Not the manifest: a resize that the node has refused must not protect a pod.
        pod = worker.resizing.allocated()
        resource = _RESOURCE_OF.get(signal, "")
        parts = []
        for container in pod.spec.containers:
            state = worker.state.container(container.name)
            name = worker.runs.name(container.name, state.run if state is not None else 0)
            requested = amounts_of(container.resources.requests).get(resource, 0)
            parts.append((container.name, used.get(name, 0), requested))
        total = used.get(worker.uid, sum(part[1] for part in parts))
        requested = pressure.request_of(pod, resource)
        return Candidate(worker.uid, pod.spec.priority, total, requested, tuple(parts))

    async def _by_disk(self, worker: PodWorker, signal: Signal) -> Candidate:
        found = await asyncio.to_thread(worker.directory.disk_use)
        requested = pressure.request_of(worker.pod, _RESOURCE_OF.get(signal, ""))
        used = found.size if signal is Signal.DISK else found.files
        return Candidate(worker.uid, worker.pod.spec.priority, used, requested)

    async def _evict(self, worker: PodWorker, why: str) -> None:
        log.warning("evicting a pod", pod=worker.title, why=why)
        await self._registry.tell(worker, events.PodFailed(events.EVICTED, why, grace_ns=0))

    async def _check_disk_limits(self) -> None:
        """Evicts pods that exceed their ephemeral-storage or emptyDir limits."""
        clock = self._context.clock
        workers = [worker for worker in self._evictable() if has_limits(worker.pod)]
        began_ns = clock.monotonic_ns()
        if not workers or began_ns < self._disk_at_ns:
            return
        for worker in workers:
            why = await asyncio.to_thread(_exceeded_limit, worker)
            if why is not None:
                await self._evict(worker, why)
        took_ns = clock.monotonic_ns() - began_ns
        every_ns = int(min(_DISK_EVERY_S, self._context.settings.pressure_interval_seconds) * NS_PER_SECOND)
        self._disk_at_ns = began_ns + max(every_ns, took_ns * _DISK_SHARE)


def _exceeded_limit(worker: PodWorker) -> str | None:
    directory = worker.directory
    pod = worker.pod
    volumes = {
        volume.name: disk_use(directory.volume(volume.name)).size
        for volume in pod.spec.volumes
        if volume.volumeSource.HasField("emptyDir")
    }
    containers = {}
    for container in pod.spec.containers:
        logs = directory.log(container.name, 1).parent
        work = directory.work(container.name)
        state = worker.state.container(container.name)
        # The writable layer over the host's files, where containers have one.
        layer = directory.scratch / f"{container.name}.{state.run if state is not None else 0}"
        containers[container.name] = sum(disk_use(path).size for path in (logs, work, layer))
    return exceeded(pod, volumes, containers, directory.disk_use().size)
