"""Fills each new volume that has the annotation COPY_SOURCE with a copy of that source volume.

It uses the copy commands of the nodes' agents (see copies_v1.proto). The copy is crash-consistent, because
the sending node pauses the source's pods for the last changes. The new volume's folder `data` appears only
when the copy is complete, since a node does not create that folder for a volume on hold.
"""

import asyncio
from collections import Counter
from typing import Final

from orchestra.aio.waiting import first_of
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError, NotFound, Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.features.volume_copies.control.volume_copies import RunCommands
from orchestra.informers import latest
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME
from orchestra.objects.volumes import drbd, snapshots
from orchestra.objects.volumes.copies import RESTORED_FOLDER, SNAPSHOTS_FOLDER, read_copies
from orchestra.objects.volumes.versions import advance
from orchestra.pb import storage
from orchestra.pb.copies_v1_pb2 import CopyCommand

# The annotation COPY_PROBLEM is written after this many failures in a row. It becomes the error of a
# VolumeSnapshot, at which backup tools give up, so a change of the leader must not cause it.
_FAILURES_BEFORE_PROBLEM: Final = 5
_RETRY_NS: Final = (NS_PER_SECOND // 4, 180 * NS_PER_SECOND)
_PROBLEM_CHARS_MAX: Final = 1000
# How often a volume is checked while its source is busy.
_BUSY_RECHECK_NS: Final = NS_PER_SECOND // 2


def _is_busy(source: storage.PersistentVolume) -> bool:
    """Whether a volume has a task such as a move, is on hold, or has no folder yet.

    Raises: BadRequest if its annotation COPIES is damaged.
    """
    annotations = source.metadata.annotations
    return (
        bool(read_copies(source).task) or volumes.HOLD in annotations or volumes.PROVIDED not in annotations
    )


def _command(
    volume: storage.PersistentVolume, verb: CopyCommand.Verb.ValueType, source: str = "", target: str = ""
) -> tuple[str, CopyCommand]:
    """Returns a volume's node, and a command about the volume."""
    metadata = volume.metadata
    command = CopyCommand(
        verb=verb,
        volume=metadata.name,
        uid=metadata.uid,
        revision=int(metadata.resourceVersion),
        source=source,
        target=target,
        task=metadata.uid,
    )
    return volumes.node_of(volume), command


def _needs_copy(volume: storage.PersistentVolume) -> bool:
    is_unfilled = bool(snapshots.source_of(volume) and volumes.node_of(volume))
    return is_unfilled and not volumes.is_marked_for_erasure(volume)


def _mirror_record(volume: storage.PersistentVolume) -> str:
    return volume.metadata.annotations.get(volumes.MIRROR, "")


class VolumeFiller:
    """The reconciler of volumes that are not filled yet. Its keys are their names."""

    def __init__(self, context: ControllerContext, run_commands: RunCommands) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._run_commands = run_commands
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._volumes = context.informers.of(PERSISTENT_VOLUME)
        self.informers = (self._volumes,)
        # The failures in a row, by the new volume's name.
        self._failures: Counter[str] = Counter()
        # The names of the sources that are being read. A second copy of one would only keep a worker waiting.
        self._sources_in_use: set[str] = set()
        # For each running copy, by the new volume's name: set if that volume is deleted.
        self._abandoned: dict[str, asyncio.Event] = {}
        self._unsubscribes = (
            self._volumes.subscribe(self._volume_changed),
            context.liveness.subscribe(self._node_changed),
        )

    def close(self) -> None:
        """Stops following the volumes and the nodes."""
        for unsubscribe in self._unsubscribes:
            unsubscribe()

    def _node_changed(self, node: str) -> None:
        """Retries the failed copies from or to a node at once, because its agent may have connected."""
        for name in self._failures:
            volume = self._volumes.get("", name)
            if volume is not None:
                source = self._volumes.get("", snapshots.source_of(volume))
                if any(each is not None and volumes.node_of(each) == node for each in (volume, source)):
                    self.queue.add(name)

    def all_keys(self) -> list[str]:
        return [volume.metadata.name for volume in self._volumes.list() if _needs_copy(volume)]

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        name = latest(old, new).metadata.name
        if new is None or not _needs_copy(new):
            self._failures.pop(name, None)
            if name in self._abandoned:
                self._abandoned[name].set()
        elif old is None or not _needs_copy(old) or _mirror_record(old) != _mirror_record(new):
            self.queue.add(name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Makes one attempt to fill a volume, which may take long."""
        await self._writes.wait_until_cached(key, self._volumes)
        volume = self._volumes.get("", key)
        if volume is None or not _needs_copy(volume):
            return DONE
        source_name = snapshots.source_of(volume)
        if source_name in self._sources_in_use:
            return ReconcileResult(_BUSY_RECHECK_NS)
        self._sources_in_use.add(source_name)
        self._abandoned[key] = asyncio.Event()
        try:
            await first_of(self._fill(volume), self._abandoned[key].wait())
        except ApiError as error:
            return await self._record_failure(volume, error)
        finally:
            self._sources_in_use.remove(source_name)
            del self._abandoned[key]
        return ReconcileResult(_BUSY_RECHECK_NS)

    async def _fill(self, volume: storage.PersistentVolume) -> None:
        """Fills the volume, unless its source is busy. Raises: ApiError."""
        source = self._volumes.get("", snapshots.source_of(volume))
        is_usable = (
            source is not None and volumes.node_of(source) and not volumes.is_marked_for_erasure(source)
        )
        if source is not None and is_usable and _is_busy(source):
            return
        is_mirrored = volumes.is_mirrored(volume)
        if is_mirrored and not drbd.read_mirror(volume).is_formatted:
            why = volume.metadata.annotations.get(drbd.DEGRADED, drbd.CONNECTING)
            if not why.startswith(drbd.CONNECTING):
                raise Unavailable(why)
            return
        # The data exists already if an earlier leader has failed just before its last write. It also does if
        # the cluster was restored from a backup, and pods may then have written to it.
        has_data = (await self._run_commands([_command(volume, CopyCommand.LOOK)])).kept
        if not has_data:
            if source is None or not volumes.node_of(source):
                raise NotFound(f'its source, persistentvolume "{snapshots.source_of(volume)}", is gone')
            if volumes.is_marked_for_erasure(source):
                raise Unavailable(volumes.why_held(source))
            await self._run_commands(
                [
                    _command(source, CopyCommand.SEND, volumes.DATA_FOLDER, RESTORED_FOLDER),
                    _command(volume, CopyCommand.RECEIVE, target=RESTORED_FOLDER),
                ]
            )
            # The target is where INSTALL would keep older data, of which there is none.
            verb = CopyCommand.INSTALL_MIRRORED if is_mirrored else CopyCommand.INSTALL
            install = _command(volume, verb, RESTORED_FOLDER, f"{SNAPSHOTS_FOLDER}/found")
            await self._run_commands([install])
        await self._writes.mutate(volume.metadata.name, volume, _mark_filled)

    async def _record_failure(self, volume: storage.PersistentVolume, error: ApiError) -> ReconcileResult:
        name = volume.metadata.name
        self._failures[name] += 1
        failures = self._failures[name]
        problem = error.message[:_PROBLEM_CHARS_MAX]

        def change(live: storage.PersistentVolume) -> bool:
            live.metadata.annotations[snapshots.COPY_PROBLEM] = problem
            return _needs_copy(live)

        is_new = volume.metadata.annotations.get(snapshots.COPY_PROBLEM) != problem
        if failures >= _FAILURES_BEFORE_PROBLEM and is_new:
            await self._writes.mutate(name, volume, change)
        first_ns, longest_ns = _RETRY_NS
        return ReconcileResult(min(first_ns << min(failures, 20), longest_ns))


def _mark_filled(volume: storage.PersistentVolume) -> None:
    snapshots.clear_source(volume)
    advance(volume, new_data=True)
