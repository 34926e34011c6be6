"""Runs a node's archive of deleted pods' logs, and ends them with their namespaces.

A node can miss the deletion of a namespace, and the name can pass to another tenant. So no deletion is
announced. Each query instead says when the current namespace was created, which hides older pods at once. To
remove their files, the node asks the leader about its namespaces at intervals.
"""

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from orchestra.aio.actor import Actor
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.waiting import wait_until_set
from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.pods.static_pods import is_static
from orchestra.objects.workloads.deleted_pods import find_run
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import api_v1_logs_pb2 as logs
from orchestra.pb import core
from orchestra_agent.node.data_dir import DELETED_PODS_FOLDER
from orchestra_agent.pods.kept_logs.archive import LogArchive
from orchestra_agent.pods.kept_logs.retention import Entry, Limits, is_from
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.directory import PodDirectory

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

log = get_logger("agent.pod")

# The leader of a large cluster asks for a longer interval.
_CHECK_SECONDS: Final = 15.0
# The limit while the disk is nearly full. It is not 0, because the logs may tell what has filled the disk.
_PRESSURE_BYTES_MAX: Final = 8 << 20


class ArchiverContext(Protocol):
    """The part of `WorkerContext` that the archiver reads."""

    settings: AgentSettings
    clock: Clock

    @property
    def pressure_conditions(self) -> Callable[[], set[str]]: ...


class LogArchiver(Actor):
    """`stub` returns the client of the session's master, or None without a session."""

    def __init__(self, context: ArchiverContext, stub: "Callable[[], AgentsAsyncStub | None]") -> None:
        self._context = context
        self._stub = stub
        self._archive = LogArchive(context.settings.data_dir / DELETED_PODS_FOLDER)
        self._using_archive = asyncio.Lock()
        self._reported_namespaces: set[str] = set()
        self.check_due = asyncio.Event()

    def _now(self) -> float:
        return self._context.clock.wall_ns() / NS_PER_SECOND

    def _limits(self, *, is_disk_short: bool = False) -> Limits:
        settings = self._context.settings
        size_bytes = settings.deleted_log_bytes_max
        if is_disk_short or "DiskPressure" in self._context.pressure_conditions():
            size_bytes = min(size_bytes, _PRESSURE_BYTES_MAX)
        return Limits(settings.deleted_log_seconds_max, size_bytes)

    async def keep(self, pod: core.Pod, status: core.PodStatus) -> None:
        """Saves the logs of a pod whose directory is about to be removed. `status` is its final one."""
        limits = self._limits()
        # Nothing ties a static pod to one lifetime of its namespace.
        if is_static(pod) or not limits.age_seconds:
            return
        directory = PodDirectory.of(self._context.settings.data_dir, pod)
        async with self._using_archive:
            await asyncio.to_thread(self._archive.add, pod, status, directory, limits, self._now())
        if pod.metadata.namespace not in self._reported_namespaces:
            self.check_due.set()

    async def trim(self, *, is_disk_short: bool = False) -> list[Entry]:
        """Removes the pods beyond the limits, and returns the others."""
        limits = self._limits(is_disk_short=is_disk_short)
        async with self._using_archive:
            return await asyncio.to_thread(self._archive.trim, limits, self._now())

    async def find(self, query: wire.DeletedPodsQuery) -> list[logs.DeletedPod]:
        """Answers the leader's query."""
        await self.trim()
        async with self._using_archive:
            return await asyncio.to_thread(self._archive.find, query)

    async def find_log(self, uid: str, options: logs.LogOptions) -> tuple[logs.KeptRun, Path] | None:
        """Returns the run that the options select, with its file, or None if it is not kept."""
        async with self._using_archive:
            record = await asyncio.to_thread(self._archive.record, uid)
        run = None if record is None else find_run(record, options.container, is_previous=options.previous)
        return None if run is None else (run, self._archive.log_file(uid, run))

    async def run(self) -> None:
        """Removes expired logs, and those of deleted namespaces. Never returns."""
        while True:
            self.check_due.clear()
            self._reported_namespaces = set()
            entries = await self.trim()
            seconds = await self._check_namespaces(entries) if entries else None
            await wait_until_set(self.check_due, seconds)

    async def _check_namespaces(self, entries: list[Entry]) -> float:
        """Removes the entries whose namespaces have ended. Returns the seconds until the next check."""
        if (stub := self._stub()) is None:
            return _CHECK_SECONDS
        self._reported_namespaces = {each.namespace for each in entries}
        request = wire.KeptLogsReport(node=self._context.settings.name, namespaces=self._reported_namespaces)
        try:
            answer = await stub.ReportKeptLogs(request, timeout=_CHECK_SECONDS)
        except CallError as error:
            log.debug("cannot check the namespaces of deleted pods", why=error)
            return _CHECK_SECONDS
        ended = [each.uid for each in entries if not is_from(each, answer.namespaces.get(each.namespace))]
        async with self._using_archive:
            await asyncio.to_thread(self._archive.remove, ended)
        return max(_CHECK_SECONDS, answer.interval_seconds)
