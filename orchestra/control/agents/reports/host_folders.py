"""Writes an agent's FolderReports to the records of their namespaces."""

import asyncio
from functools import partial
from typing import Final

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import ApiError, Forbidden
from orchestra.base.log import get_logger
from orchestra.informers import BY_NODE, Informers
from orchestra.informers.folder_caches import FolderCaches, change_records
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

log = get_logger("agents")

_RECORD_CHARS_MAX: Final = 16_384


class FolderReportWriter:
    """Writes the reports of one session. The agent repeats a report until it sees the record."""

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder, node: str) -> None:
        self._objects = objects
        self._caches = FolderCaches(informers)
        self._recorder = recorder
        self._node = node
        # By namespace and path.
        self._waiting: dict[tuple[str, str], tuple[core.Pod, FolderRecord]] = {}
        self._wake = asyncio.Event()

    def enqueue(self, report: agent.FolderReport) -> None:
        """Queues a report, unless it is about a path that no pod of the node mounts."""
        record = folder_records.decode(report.record) if len(report.record) <= _RECORD_CHARS_MAX else None
        pod = self._caches.pods.get(report.namespace, report.pod)
        if record is None or pod is None or {record.node, pod.spec.nodeName} != {self._node}:
            return
        if any(each.path == record.path for each in self._caches.uses_of(pod)):
            self._waiting[report.namespace, record.path] = pod, record.reported
            self._wake.set()

    async def run(self) -> None:
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._waiting:
                await self._write(*self._waiting.pop(next(iter(self._waiting))))

    async def _write(self, pod: core.Pod, record: FolderRecord) -> None:
        neighbours = self._caches.pods.by_index(BY_NODE, self._node)
        pods = (pod, *(each for each in neighbours if each.metadata.namespace == pod.metadata.namespace))
        uses = (use for each in pods for use in self._caches.uses_of(each))
        identities = {use.identity for use in uses if use.identity and use.path == record.path}
        change = partial(folder_records.apply_report, reported=record, identities=identities)
        try:
            await change_records(self._objects, pod.metadata.namespace, change)
        except (Forbidden, folder_records.TooManyRecords) as error:
            why = f"The pod would not wait if {record.path} lost its data, which cannot be recorded: {error}"
            self._recorder.record(pod, "Warning", "FolderNotRecorded", why, host=self._node)
        except ApiError as error:
            log.debug("cannot write a folder's record yet", node=self._node, why=error)
