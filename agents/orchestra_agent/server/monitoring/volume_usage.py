"""Measures the volumes on this node, for the dashboard, /stats/summary and `kubelet_volume_stats_*`.

They are measured only when somebody asks. A volume that is a folder on the node's disk is measured by adding
up its files. One with a file system of its own, such as an NFS export or a mirrored volume, reports that file
system's numbers. A CSI driver measures its own volumes. As with the kubelet, hostPaths are not measured.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable, Hashable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from orchestra.aio.actor import actor_of
from orchestra.aio.time_slicing import yield_if_due
from orchestra.objects import volumes
from orchestra.objects.quantity import as_int, parse_quantity
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, storage
from orchestra_agent.pod_model.lifecycle.states import Stage
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.server.monitoring.slow_readings import WAIT_SECONDS, SlowReadings
from orchestra_agent.volumes.files.disk_use import disk_use
from orchestra_agent.volumes.stats import VolumeStats

if TYPE_CHECKING:
    from orchestra_agent.pods.worker import PodWorker

_Jobs = dict[Hashable, Callable[[], VolumeStats]]


class PodVolume(NamedTuple):
    """A measured volume of a running pod."""

    pod: core.Pod
    # Its name in the pod's spec.volumes.
    name: str
    # The name of its PersistentVolumeClaim, or "".
    claim: str
    stats: VolumeStats


class VolumeMeter:
    """Measures volumes in threads, and caches the results."""

    def __init__(self, context: WorkerContext) -> None:
        self._context = context
        # A provisioned volume's key is its name. Any other key is a pod's uid and the name of its volume.
        self._folders = SlowReadings[VolumeStats]()
        self._file_systems = SlowReadings[VolumeStats](may_hang=True)

    async def usage_of(self, names: Sequence[str]) -> list[wire.VolumeUsage]:
        """Returns the usage of each named provisioned volume that is on this node and has been measured."""
        known = self._context.volumes.volumes
        node = self._context.settings.name
        own = [name for name in names if name in known and volumes.node_of(known[name]) == node]
        jobs: _Jobs = {name: self._provisioned_job(known[name]) for name in own}
        mirrored: _Jobs = {name: jobs.pop(name) for name in own if volumes.is_mirrored(known[name])}
        of_folders, of_mirrors = await asyncio.gather(
            self._folders.read(jobs), self._file_systems.read(mirrored)
        )
        found = of_folders | of_mirrors
        return [
            wire.VolumeUsage(
                name=str(name), used_bytes=each.used_bytes or 0, available_bytes=each.available_bytes or 0
            )
            for name, each in found.items()
        ]

    async def of_pods(self, workers: Sequence["PodWorker"], *, only_claims: bool) -> list[PodVolume]:
        """Returns the volumes of the running pods that have been measured."""
        folders: _Jobs = {}
        file_systems: _Jobs = {}
        csi_pods: dict[str, core.Pod] = {}
        # Each volume with its pod, its key, and the size of a provisioned volume or else 0.
        wanted: list[tuple[core.Pod, core.Volume, Hashable, int]] = []
        for worker in workers:
            await yield_if_due()
            if worker.state.stage in (Stage.OPENING, Stage.CLOSED):
                continue
            pod = worker.pod
            for volume in pod.spec.volumes:
                claim = volumes.claim_name(pod, volume)
                if only_claims and not claim:
                    continue
                key: Hashable = worker.uid, volume.name
                size = 0
                bound = self._context.volumes.volume_of(pod.metadata.namespace, claim) if claim else None
                if bound is not None and volumes.is_mirrored(bound):
                    key = bound.metadata.name
                    # Its file system may block, which must not delay the measurements of other volumes.
                    file_systems[key] = self._provisioned_job(bound)
                elif bound is not None and volumes.is_provisioned(bound):
                    key = bound.metadata.name
                    size = as_int(parse_quantity(bound.spec.capacity["storage"].string))
                    folders[key] = self._provisioned_job(bound)
                elif _is_csi(volume, bound):
                    csi_pods[worker.uid] = pod
                elif _has_file_system(volume, bound):
                    link = worker.directory.link(volume.name)
                    file_systems[key] = partial(_linked_file_system, link, self._context.runtime.spawner_root)
                elif (folder := self._pod_folder(worker, volume)) is not None:
                    folders[key] = partial(_folder_stats, folder)
                wanted.append((pod, volume, key, size))
        results = await asyncio.gather(
            self._folders.read(folders),
            self._file_systems.read(file_systems),
            *map(self._csi, csi_pods.values()),
        )
        found = {key: stats for result in results for key, stats in result.items()}
        return [
            PodVolume(
                pod,
                volume.name,
                volumes.claim_name(pod, volume),
                found[key].within(size) if size else found[key],
            )
            for pod, volume, key, size in wanted
            if key in found
        ]

    def _provisioned_job(self, volume: storage.PersistentVolume) -> Callable[[], VolumeStats]:
        data_dir = self._context.settings.data_dir
        return partial(_provisioned_stats, data_dir / volumes.home_of(volume) / volumes.DATA_FOLDER)

    def _pod_folder(self, worker: "PodWorker", volume: core.Volume) -> Path | None:
        """Returns the folder of an emptyDir or of a volume of generated files, and None for other volumes."""
        # Imported here, because only a node with pods has loaded these modules.
        from orchestra_agent.volumes.mounts import volume_root
        from orchestra_agent.volumes.sources.contents import has_generated_files

        if not (volume.volumeSource.HasField("emptyDir") or has_generated_files(volume.volumeSource)):
            return None
        # A volume in memory is mounted only in the mount namespace that this prefix leads into.
        return Path(f"{self._context.runtime.spawner_root}{volume_root(volume, worker.directory)}")

    async def _csi(self, pod: core.Pod) -> Mapping[Hashable, VolumeStats]:
        if (csi := actor_of(self._context.csi)) is None:
            return {}
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_SECONDS):
                found = await csi.volume_stats(pod)
                return {(pod.metadata.uid, name): stats for name, stats in found.items()}
        return {}


def _is_csi(volume: core.Volume, bound: storage.PersistentVolume | None) -> bool:
    if bound is None:
        return volume.volumeSource.HasField("csi")
    return bound.spec.persistentVolumeSource.HasField("csi")


def _has_file_system(volume: core.Volume, bound: storage.PersistentVolume | None) -> bool:
    if bound is None:
        return volume.volumeSource.HasField("nfs")
    source = bound.spec.persistentVolumeSource
    return bound.spec.volumeMode != "Block" and (source.HasField("nfs") or source.HasField("local"))


def _file_system_stats(path: Path) -> VolumeStats:
    # In a folder with a project quota, this reports the quota.
    disk = os.statvfs(path)
    stats = VolumeStats(
        capacity_bytes=disk.f_blocks * disk.f_frsize,
        available_bytes=disk.f_bavail * disk.f_frsize,
        used_bytes=(disk.f_blocks - disk.f_bfree) * disk.f_frsize,
    )
    if not disk.f_files:
        # Some file systems, such as Btrfs, have no fixed number of inodes.
        return stats
    return stats._replace(
        inodes=disk.f_files, inodes_free=disk.f_ffree, inodes_used=disk.f_files - disk.f_ffree
    )


def _linked_file_system(link: Path, spawner_root: str) -> VolumeStats:
    return _file_system_stats(Path(f"{spawner_root}{link.readlink()}"))


def _provisioned_stats(data: Path) -> VolumeStats:
    # For a mirrored volume, `data` is a symlink into its file system. It dangles while that is unmounted.
    return _file_system_stats(data) if data.is_symlink() else _folder_stats(data)


def _folder_stats(folder: Path) -> VolumeStats:
    stats = _file_system_stats(folder)
    used = disk_use(folder)
    return stats._replace(used_bytes=used.size, inodes_used=used.files)
