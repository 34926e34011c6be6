"""Records on each PersistentVolume what the agent that holds it has done: provided it, or erased it.

An agent can change nothing else of a volume.
"""

import asyncio
from functools import partial

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import ApiError, NotFound, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import storage
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore

log = get_logger("agents")


def apply_report(node: str, report: agent.VolumeReport, volume: storage.PersistentVolume) -> bool:
    """Writes a report into the volume's annotations, in place.

    Returns False and changes nothing if the report is outdated, or if this node has no right to make it.
    """
    annotations = volume.metadata.annotations
    if report.erased and volumes.is_to_erase(volume) and node in volumes.holders(volume):
        annotations[volumes.ERASED_ON] = ",".join(
            sorted({node, *volumes.listed_nodes(volume, volumes.ERASED_ON)})
        )
        return True
    if node == volumes.node_of(volume) and report.provided == volume.spec.capacity["storage"].string:
        annotations[volumes.PROVIDED] = report.provided
        annotations[volumes.QUOTA] = "enforced" if report.has_quota else "none"
        return True
    return False


class VolumeReportWriter:
    """Writes the VolumeReports of one agent's session to the store.

    Bound: one waiting report for each volume that the node holds.
    """

    def __init__(self, objects: ObjectStore, informers: Informers, recorder: Recorder, node: str) -> None:
        self._objects = objects
        self._volumes = informers.of(PERSISTENT_VOLUME)
        self._recorder = recorder
        self._node = node
        self._waiting: dict[str, agent.VolumeReport] = {}
        self._wake = asyncio.Event()

    def take(self, report: agent.VolumeReport) -> None:
        """Queues a report in the place of an older one. A failure becomes an event."""
        volume = self._volumes.get("", report.name)
        if volume is None or volume.metadata.uid != report.uid or self._node not in volumes.holders(volume):
            log.debug("report ignored: not the node's volume", node=self._node, volume=report.name)
        elif report.failure:
            self._recorder.record(volume, "Warning", "VolumeFailed", report.failure, host=self._node)
        else:
            self._waiting[report.name] = report
            self._wake.set()

    async def run(self) -> None:
        """Writes until cancelled; retries what cannot be written."""
        backoff = Backoff(50, 2000, rng=self._objects.rng)
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._waiting:
                report = self._waiting.pop(next(iter(self._waiting)))
                change = partial(apply_report, self._node, report)
                try:
                    await self._objects.mutate(PERSISTENT_VOLUME, "", report.name, change, uid=report.uid)
                except (NotFound, PreconditionFailed):
                    continue
                except ApiError as error:
                    log.debug("cannot write a volume report yet", node=self._node, why=error)
                    self._waiting.setdefault(report.name, report)
                    await asyncio.sleep(backoff.next_ms() / 1000)
                else:
                    backoff.reset()
