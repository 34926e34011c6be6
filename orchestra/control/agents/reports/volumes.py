"""Writes an agent's VolumeReports to the annotations of PersistentVolumes.

After the store was restored from a backup, a node's record of a volume may be newer than the stored object.
The agent then sends the record in the report's field `held`. With such a report, this module updates or
recreates the whole object. With any other report, it changes only annotations.
"""

import asyncio
from functools import partial
from typing import Final

from orchestra.aio.backoff import Backoff
from orchestra.apiserver import ObjectStore, authors
from orchestra.apiserver.recorder import Recorder
from orchestra.apiserver.worker_pool import run_workers, sleep_with_replacement
from orchestra.base.errors import ApiError, BadRequest, Invalid, NotFound, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.control.agents.reports.volume_recovery import (
    adopt_node_record,
    recreated_volume,
    unconfirmed_volume,
)
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.informers import BY_NODE, Informers
from orchestra.objects import volumes
from orchestra.objects.kinds import NAMESPACE, PERSISTENT_VOLUME, POD
from orchestra.objects.problems.missing_data import left_behind_notice
from orchestra.objects.times import ns_of
from orchestra.objects.volumes.copies import set_missing_folders
from orchestra.objects.volumes.failover_readiness import claim_of
from orchestra.objects.volumes.versions import FAILURE, FAILURE_CHARS_MAX, FOUND
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import storage

log = get_logger("agents")

# A report with a record is dropped if this many reports are already waiting. Other reports need no limit: at
# most two wait for each volume, and that volume must be in the store.
_RECORD_QUEUE_MAX: Final = 4096


def apply_report(node: str, report: agent.VolumeReport, volume: storage.PersistentVolume) -> bool:
    """Writes a report into the volume's annotations, in place.

    Returns False and changes nothing if the report is outdated, or if this node has no right to make it.
    """
    annotations = volume.metadata.annotations
    # A volume is marked for erasure after a user has deleted it or its claim. Each holder then erases its
    # data, and the annotation ERASED_ON lists the nodes that have done so.
    if report.erased and volumes.is_marked_for_erasure(volume) and node in volumes.holders(volume):
        annotations[volumes.ERASED_ON] = ",".join(
            sorted({node, *volumes.listed_nodes(volume, volumes.ERASED_ON)})
        )
        return True
    if report.HasField("missing_copies"):
        set_missing_folders(volume, node, report.missing_copies.folders)
        return True
    if node == volumes.node_of(volume) and report.provided == volume.spec.capacity["storage"].string:
        # Pods wait for this annotation, which has the size with which the node has set up the volume.
        annotations[volumes.PROVIDED] = report.provided
        annotations[volumes.QUOTA] = "enforced" if report.has_quota else "none"
        if notice := left_behind_notice(annotations.pop(FAILURE, "")):
            # The volume may have an earlier notice that nobody has read yet.
            earlier = annotations.get(FOUND)
            annotations[FOUND] = f"{notice}. {earlier}"[: 2 * FAILURE_CHARS_MAX] if earlier else notice
        return True
    if node == volumes.node_of(volume) and report.failure and not volumes.is_marked_for_erasure(volume):
        annotations[FAILURE] = report.failure[:FAILURE_CHARS_MAX]
        return True
    return False


class VolumeReportWriter:
    """Writes the VolumeReports of one agent's session to the store.

    `restored_ns` is the wall time of the store's last restore from a backup, or None.
    """

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        recorder: Recorder,
        node: str,
        restored_ns: int | None,
    ) -> None:
        self._objects = objects
        self._restored_ns = restored_ns
        self._pods = informers.of(POD)
        self._namespaces = informers.of(NAMESPACE)
        self._volumes = informers.of(PERSISTENT_VOLUME)
        self._recorder = recorder
        self._node = node
        # The newest unwritten report of each volume, by its name and by whether it is about copies.
        self._waiting: dict[tuple[str, bool], agent.VolumeReport] = {}
        # The reports that are being written, or wait to be tried again.
        self._writing: set[tuple[str, bool]] = set()
        self._backoff = Backoff(50, 2000, rng=objects.rng)
        self._wake = asyncio.Event()

    def enqueue(self, report: agent.VolumeReport) -> None:
        """Queues a report, replacing an older one of the same volume. A `failure` also becomes an Event."""
        volume = self._volumes.get(namespace="", name=report.name)
        if report.HasField("held"):
            record = report.held
            is_accepted = record.metadata.name == report.name and len(self._waiting) < _RECORD_QUEUE_MAX
        else:
            is_accepted = (
                volume is not None
                and volume.metadata.uid == report.uid
                and self._node in volumes.holders(volume)
            )
        if not is_accepted:
            log.debug("report ignored: not the node's volume", node=self._node, volume=report.name)
            return
        if report.failure and volume is not None:
            self._recorder.record(volume, "Warning", "VolumeFailed", report.failure, host=self._node)
        self._waiting[report.name, report.HasField("missing_copies")] = report
        self._wake.set()

    async def run(self) -> None:
        """Writes with the node's identity (`system:node:NAME`) until cancelled. It retries failed writes."""
        await run_workers(self._step, count=1, author=authors.node_author(self._node))

    async def _step(self) -> None:
        while (key := next((each for each in self._waiting if each not in self._writing), None)) is None:
            self._wake.clear()
            await self._wake.wait()
        report = self._waiting.pop(key)
        name = report.name
        self._writing.add(key)
        try:
            await self._write(report)
        except (NotFound, PreconditionFailed):
            log.debug("report ignored: its volume is gone", node=self._node, volume=name)
        except ApiError as error:
            # An admission webhook or policy that has refused the write may accept it later.
            if isinstance(error, BadRequest | Invalid) and not error.is_from_review:
                log.warning("a volume report is refused", node=self._node, volume=name, why=error)
            else:
                log.debug("cannot write a volume report yet", node=self._node, why=error)
                self._waiting.setdefault(key, report)
                # During this sleep, another task writes the reports of other volumes.
                await sleep_with_replacement(self._backoff.next_ms() / 1000)
        else:
            self._backoff.reset()
        finally:
            self._writing.discard(key)
            self._wake.set()

    async def _write(self, report: agent.VolumeReport) -> None:
        objects = self._objects
        name = report.name
        if not report.HasField("held"):
            change = partial(apply_report, self._node, report)
            await objects.mutate(PERSISTENT_VOLUME, "", name, change, uid=report.uid)
            return
        before = self._volumes.get("", name)
        if before is not None:
            # The volume is in the store, so update it from the node's record if that is newer.
            change = partial(
                adopt_node_record, self._node, report, self._restored_ns, objects.clock.wall_ns()
            )
            volume = await objects.mutate(PERSISTENT_VOLUME, "", name, change)
            if volumes.node_of(volume) != volumes.node_of(before):
                await self._remove_pods(volume, volumes.node_of(before))
        elif restored := self._volume_from_record(report):
            # The store is restored or new, and lacks the volume, so it is created again from the node's
            # record.
            volume = await objects.create(restored)
        else:
            # The volume must not be recreated, for example because a user has deleted it.
            return
        # If the write above has changed the notice about what was recovered, also record it as an Event.
        notice = volume.metadata.annotations.get(FOUND)
        if notice and (before is None or notice != before.metadata.annotations.get(FOUND)):
            log.warning(notice, volume=name)
            self._recorder.record(volume, "Warning", "VolumeFound", notice, host=self._node)

    def _volume_from_record(self, report: agent.VolumeReport) -> storage.PersistentVolume | None:
        first = self._namespaces.get("", "kube-system")
        if self._restored_ns is not None or first is None:
            return recreated_volume(self._node, report, self._restored_ns)
        return unconfirmed_volume(self._node, report, ns_of(first.metadata.creationTimestamp))

    async def _remove_pods(self, volume: storage.PersistentVolume, node: str) -> None:
        """Force-deletes the pods on `node` that use the volume.

        The pods used the volume on `node` when the backup was made. Later they stopped, and Orchestra moved
        the volume to another node. They exist again only because the store was restored.
        """
        namespace, claim = claim_of(volume)
        for pod in self._pods.by_index(BY_NODE, node):
            if pod.metadata.namespace == namespace and claim in volumes.claim_names(pod):
                # The options have the pod's uid as a precondition.
                options = delete_options(pod)
                options.gracePeriodSeconds = 0
                await unless_gone(self._objects.delete(POD, namespace, pod.metadata.name, options))
