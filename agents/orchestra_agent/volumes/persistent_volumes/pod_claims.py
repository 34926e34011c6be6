"""Sets up the volumes of one pod that outlive it: those of PersistentVolumeClaims, and inline NFS volumes.

The pod's directory has only a symlink to each such volume, so that removing the directory removes no data.
NFS exports and block devices are mounted in the spawner's mount namespace.
"""

import contextlib
import os
import stat
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from orchestra.aio.actor import OnDemand
from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.volumes.csi import is_csi
from orchestra.pb import core, storage
from orchestra_agent.pod_model.spec.configs import NotKnownYet
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import SINGLE_POD_MESSAGE, VolumeFailure
from orchestra_agent.volumes.kubelet_views import KubeletViews
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog
from orchestra_agent.volumes.persistent_volumes.drbd_control import DrbdControl
from orchestra_agent.volumes.persistent_volumes.folders import existing_data
from orchestra_agent.volumes.sources.host_path import check_visible, provide_host_path

if TYPE_CHECKING:
    from orchestra_agent.volumes.persistent_volumes.folder_guard import FolderGuard


@dataclass(frozen=True, slots=True)
class VolumeAccess:
    """The parts of the agent that a pod needs to use persistent volumes."""

    catalog: VolumeCatalog = field(default_factory=VolumeCatalog)
    # The path of the spawner's mount namespace, for nsenter; "" if the spawner has none of its own.
    mount_namespace: str = ""
    # Records an Event about the pod, given a reason and a message.
    record: Callable[[str, str], None] = lambda reason, message: None
    # Shows the pods' volumes in the kubelet's folder.
    views: KubeletViews = field(default_factory=KubeletViews)
    drbd: OnDemand[DrbdControl] | None = None
    folder_guard: "OnDemand[FolderGuard] | None" = None


def bound_volume(catalog: VolumeCatalog, node: str, pod: core.Pod, name: str) -> storage.PersistentVolume:
    """Returns the volume that is bound to the claim `name`, after checking that the pod may start with it.

    Raises: VolumeFailure; NotKnownYet if the pod should wait for the catalog to change, without an Event.
    """
    claim = catalog.claims.get((pod.metadata.namespace, name))
    title = f'persistentvolumeclaim "{name}"'
    if claim is None:
        raise VolumeFailure(f"{title} not found")
    # A generic ephemeral volume uses the claim named POD-VOLUME, but only if the pod owns that claim.
    if volumes.is_foreign_ephemeral_claim(claim, pod):
        raise VolumeFailure(f"{title} was not created for this pod")
    # The scheduler checks this too, but a pod may name its node itself.
    if why := volumes.why_awaits_data(claim, pod):
        raise VolumeFailure(f"{title} {why}")
    volume = catalog.volume_of(pod.metadata.namespace, name)
    if volume is None:
        raise VolumeFailure(f"{title} is not bound")
    # A link gets the hold of its source only a moment later.
    source = catalog.volumes.get(volumes.link_source(volume), volume)
    if why := catalog.why_unusable(volume) or catalog.why_unusable(source):
        raise VolumeFailure(why)
    if catalog.unlisted_users(volume.metadata.name) - {pod.metadata.uid}:
        raise NotKnownYet(f"a pod that is gone from the API is still stopping, and has {title} open")
    other_users = catalog.users(volume.metadata.name) - {pod.metadata.uid}
    if "ReadWriteOncePod" in claim.spec.accessModes and other_users:
        raise VolumeFailure(f"{title}: {SINGLE_POD_MESSAGE}")
    if volumes.is_provisioned(volume):
        if volumes.node_of(volume) != node:
            raise VolumeFailure(f"the data of {title} is on node {volumes.node_of(volume)}")
        if volumes.is_mirrored(volume):
            _check_mirror(catalog, volume, title)
        if volumes.PROVIDED not in volume.metadata.annotations:
            why = catalog.failures.get(volume.metadata.name, "")
            raise VolumeFailure(why) if why else NotKnownYet(f"the folder of {title} is being made")
    return volume


def _check_mirror(catalog: VolumeCatalog, volume: storage.PersistentVolume, title: str) -> None:
    """Checks that a mirrored volume is mounted and writable. Raises: VolumeFailure, NotKnownYet."""
    from orchestra.objects.volumes import drbd

    try:
        mirror = drbd.read_mirror(volume)
    except BadRequest as error:
        raise VolumeFailure(error.message) from None
    is_usable = volume.metadata.name in catalog.usable_drbd_volumes and mirror.state != drbd.HANDOVER
    if is_usable or mirror.is_converting:
        return
    why = volume.metadata.annotations.get(drbd.DEGRADED, "")
    # Only a new volume needs its peer. Any other is mounted in a moment, even if it is not redundant.
    is_about_peer = why.startswith((f"node {mirror.peer},", f"node {mirror.peer}:", drbd.RESYNCHRONIZING))
    if why and not why.startswith(drbd.CONNECTING) and not (is_about_peer and mirror.is_formatted):
        raise VolumeFailure(f"the mirrored volume of {title} is not available: {why}")
    raise NotKnownYet(f"the mirrored volume of {title} is being mounted")


class PersistentVolumes:
    """The persistent volumes of one pod.

    `acquire` runs in the event loop, so that no update from the master can come between checking a volume and
    registering its use. `provide` blocks, and runs in a thread.
    """

    def __init__(
        self, pod: core.Pod, directory: PodDirectory, access: VolumeAccess, spawner_root: str
    ) -> None:
        self._pod = pod
        self._directory = directory
        self._access = access
        self._catalog = access.catalog
        self._spawner_root = spawner_root
        # The volume of each of the pod's claims, by the claim's name.
        self._bound: dict[str, storage.PersistentVolume] = {}
        # The names of the PersistentVolumes that another pod was using first. fsGroup is not applied to them.
        self._shared: set[str] = set()
        # The devices that were formatted, and have no Event yet.
        self._formatted: list[Path] = []

    def acquire(self, node: str) -> None:
        """Registers the pod as a user of its claims' volumes. Raises: VolumeFailure, NotKnownYet."""
        pod = self._pod
        # This method is called again on a retry. A volume that this pod had to itself at the previous call
        # stays out of `_shared`, even if another pod has started to use it since.
        used_alone = {volume.metadata.name for volume in self._bound.values()} - self._shared
        self._bound = {
            name: bound_volume(self._catalog, node, pod, name) for name in volumes.claim_names(pod)
        }
        names = {volume.metadata.name for volume in self._bound.values()}
        # Backups and restores of a source must know the pods of its links.
        sources = set(map(volumes.link_source, self._bound.values())) - {""}
        self._catalog.use(pod.metadata.uid, names | sources)
        self._shared = {name for name in names - used_alone if len(self._catalog.users(name)) > 1}

    def resume(self) -> None:
        """Registers the pod as a user of the volumes that were set up before the agent restarted."""
        # `provide` has recorded the name of each PersistentVolume as an empty subfolder of `directory.used`.
        with contextlib.suppress(FileNotFoundError):
            self._catalog.use(self._pod.metadata.uid, set(os.listdir(self._directory.used)))

    def csi_sources(self) -> dict[str, core.Volume | storage.PersistentVolume]:
        """Returns the inline CSI volumes and the CSI PersistentVolumes, by their names in the pod."""
        sources: dict[str, core.Volume | storage.PersistentVolume] = {}
        for volume in self._pod.spec.volumes:
            claim = volumes.claim_name(self._pod, volume)
            # `_bound` is empty for a pod that was started before the agent restarted.
            bound = self._bound.get(claim) or self._catalog.volume_of(self._pod.metadata.namespace, claim)
            if volume.volumeSource.HasField("csi"):
                sources[volume.name] = volume
            elif bound is not None and is_csi(bound):
                sources[volume.name] = bound
        return sources

    def may_use_nfs(self) -> bool:
        """Whether a volume is an NFS export, or a claim whose volume is unknown."""
        pod = self._pod
        bound = (
            self._bound.get(claim) or self._catalog.volume_of(pod.metadata.namespace, claim)
            for claim in volumes.claim_names(pod)
        )
        return any(each.volumeSource.HasField("nfs") for each in pod.spec.volumes) or any(
            each is None or each.spec.persistentVolumeSource.HasField("nfs") for each in bound
        )

    def record_format_events(self) -> None:
        """Records an event for each device that `provide` has formatted."""
        while self._formatted:
            self._access.record(
                "Formatted", f"made a file system on {self._formatted.pop()}, which was blank"
            )

    def provide(self, pod_volume: core.Volume, group: int) -> None:
        """Makes a volume ready, and links it into the pod's directory. A CSI volume is only checked.

        `group` is the pod's fsGroup, or -1 if it has none. Raises: VolumeFailure, OSError.
        """
        if pod_volume.volumeSource.HasField("csi"):
            return
        if pod_volume.volumeSource.HasField("nfs"):
            volume = storage.PersistentVolume()
            volume.spec.persistentVolumeSource.nfs.CopyFrom(pod_volume.volumeSource.nfs)
        else:
            volume = self._bound[volumes.claim_name(self._pod, pod_volume)]
            for name in filter(None, (volume.metadata.name, volumes.link_source(volume))):
                (self._directory.used / name).mkdir(parents=True, exist_ok=True)
        _check_mode(self._pod, pod_volume.name, volume.spec.volumeMode)
        if is_csi(volume):
            return
        path = self._path(volume, pod_volume.name)
        is_writable = (
            not pod_volume.volumeSource.persistentVolumeClaim.readOnly
            and "ro" not in volume.spec.mountOptions
        )
        is_folder = bool(volumes.data_path(volume)) and volume.spec.volumeMode != "Block"
        # fsGroup is not applied to a volume that is in use: a running program may depend on its files' modes.
        if group >= 0 and is_writable and is_folder and volume.metadata.name not in self._shared:
            from orchestra_agent.volumes.files.ownership import apply_fs_group

            on_root_mismatch = self._pod.spec.securityContext.fsGroupChangePolicy == "OnRootMismatch"
            # The pod's NFS exports and block devices are mounted only in the spawner's mount namespace.
            is_spawner_mount = path.parent == self._directory.mounts(self._pod)
            prefix = self._spawner_root if is_spawner_mount else ""
            apply_fs_group(Path(f"{prefix}{path}"), group, skip_if_top_matches=on_root_mismatch)
        self._directory.set_link(pod_volume.name, path)

    def _path(self, volume: storage.PersistentVolume, name: str) -> Path:
        """Returns the volume's directory or block device. It first mounts the volume if that is needed.

        `name` is the volume's name in the pod's spec.volumes.
        """
        source = volume.spec.persistentVolumeSource
        if volumes.is_provisioned(volume) or volumes.link_source(volume):
            return self._visible(existing_data(self._directory.data_dir, volume))
        if source.HasField("nfs"):
            return self._mount(volume, name)
        if source.HasField("hostPath"):
            # This also creates the path, if the hostPath's type allows that.
            path = provide_host_path(source.hostPath)
        elif source.HasField("local"):
            path = Path("/", source.local.path)
        else:
            kind = source.ListFields()[0][0].name
            raise VolumeFailure(f"this node does not support {kind}: use local, hostPath, nfs or csi")
        is_device = stat.S_ISBLK(path.stat().st_mode)
        if volume.spec.volumeMode == "Block":
            if not is_device:
                raise VolumeFailure(f"{path} is not a block device")
            return path
        return self._mount(volume, name) if is_device and source.HasField("local") else self._visible(path)

    def _visible(self, path: Path) -> Path:
        """Resolves a path of the node. Raises VolumeFailure if containers would see another folder there.

        That happens if a disk was mounted on the node after the spawner's mount namespace was created.
        """
        path = path.resolve()
        check_visible(path, self._spawner_root)
        return path

    def _mount(self, volume: storage.PersistentVolume, name: str) -> Path:
        from orchestra_agent.volumes.persistent_volumes import system_mounts

        mounts = system_mounts.SystemMounts(self._spawner_root, self._access.mount_namespace)
        source = volume.spec.persistentVolumeSource
        options = volume.spec.mountOptions
        if source.HasField("nfs"):
            arguments = system_mounts.nfs_arguments(source.nfs, options)
        else:
            device = Path("/", source.local.path)
            if "ro" not in options and system_mounts.format_if_blank(device, source.local.fsType or "ext4"):
                self._formatted.append(device)
            arguments = system_mounts.mount_arguments(source.local.fsType, str(device), options)
        point = self._directory.mounts(self._pod) / name
        mounts.mount(arguments, point)
        return point

    def unmount(self) -> None:
        """Detaches the pod's NFS exports and devices.

        It blocks, but does not contact any NFS server, since that may be gone. Raises: OSError.
        """
        folder = Path(f"{self._spawner_root}{self._directory.mounts(self._pod)}")
        with contextlib.suppress(FileNotFoundError):
            # Linux lets a process remove a directory that is a mount point only in another mount namespace,
            # here the spawner's. The kernel then unmounts it there. Source: mount_namespaces(7).
            for name in os.listdir(folder):
                (folder / name).rmdir()
            folder.rmdir()


def _check_mode(pod: core.Pod, name: str, mode: str) -> None:
    """Raises VolumeFailure if a container uses a volume in a way that contradicts its volumeMode."""
    wrong, right = ("volumeMounts", "volumeDevices") if mode == "Block" else ("volumeDevices", "volumeMounts")
    for container in (*pod.spec.initContainers, *pod.spec.containers):
        if any(each.name == name for each in getattr(container, wrong)):
            raise VolumeFailure(
                f"volume {name} has volumeMode {mode or 'Filesystem'}, but is specified in {wrong}: "
                f"name it in {right}"
            )
