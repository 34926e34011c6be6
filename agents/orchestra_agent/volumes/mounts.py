"""Turns a container's volumeMounts and volumeDevices into mounts for the container runtime.

Volumes with *generated files* are those that the agent writes: configMap, secret, downwardAPI and projected.

On a node without Linux namespaces `spawner_root` is "", and nothing can be mounted. Programs there find each
volume through the environment variable VOLUME_<NAME>. That variable is set on all nodes, so that one manifest
works everywhere.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from orchestra.pb import core
from orchestra_agent.node.kubelet_root import KubeletRoot, is_standard
from orchestra_agent.pod_model.spec.environment import expand, unknown_references
from orchestra_agent.runtime.contract import VolumeMount
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.failures import VolumeFailure
from orchestra_agent.volumes.files.subpath import check_subpath, make_subpath
from orchestra_agent.volumes.node_logs import resolve_host_path
from orchestra_agent.volumes.sources.contents import has_generated_files, is_secret
from orchestra_agent.volumes.sources.host_path import check_shared, check_visible

# The allowed values of a volumeMount's bindMountOptions.
_OPTIONS = ("nodev", "noexec", "nosuid")
_PERSISTENT_SOURCES: Final = ("persistentVolumeClaim", "ephemeral", "nfs", "csi")


def is_persistent(volume: core.Volume) -> bool:
    """Returns whether a volume is backed by a PersistentVolumeClaim, an NFS export or a CSI driver."""
    return any(volume.volumeSource.HasField(name) for name in _PERSISTENT_SOURCES)


def used_volume_names(pod: core.Pod, only_container: str = "") -> set[str]:
    """Returns the names of the volumes that any container, or the given one, mounts or has as a device."""
    ephemeral = (each.ephemeralContainerCommon for each in pod.spec.ephemeralContainers)
    names: set[str] = set()
    containers: list[core.Container | core.EphemeralContainerCommon]
    containers = [*pod.spec.initContainers, *pod.spec.containers, *ephemeral]
    for container in containers:
        if only_container in ("", container.name):
            names.update(each.name for each in container.volumeMounts)
            names.update(each.name for each in container.volumeDevices)
    return names


def hidden_volume_warnings(
    pod: core.Pod, container: core.Container, image_volumes: Sequence[str]
) -> Iterator[str]:
    """Yields a warning for each VOLUME of the image that hides a part of a persistent volume's mount.

    The user expects the files there to persist, but they would be lost with the container. The VOLUME hides
    nothing if the persistent volume already has files at that path.
    """
    persistent = {volume.name for volume in pod.spec.volumes if is_persistent(volume)}
    mounts = {Path("/", mount.mountPath): mount for mount in container.volumeMounts}
    for path in (Path("/", each) for each in image_volumes):
        nearest = next((each for each in (path, *path.parents) if each in mounts), path)
        if nearest != path and mounts[nearest].name in persistent and not mounts[nearest].readOnly:
            yield (
                f'the image\'s VOLUME {path} covers that part of the volume "{mounts[nearest].name}", unless '
                f"it has files there already. What is written there ends with the container: to keep it, "
                f"mount the volume at {path}"
            )


def volume_root(volume: core.Volume, directory: PodDirectory) -> Path:
    """The directory of a volume on the node. Raises: VolumeFailure for a kind that is not supported."""
    source = volume.volumeSource
    if has_generated_files(source) and is_secret(source):
        return directory.secrets / volume.name
    if has_generated_files(source) or source.HasField("emptyDir"):
        return directory.volume(volume.name)
    if source.HasField("hostPath"):
        if is_standard(source.hostPath.path):
            # Each agent has its own /var/lib/kubelet.
            return KubeletRoot.of(directory.data_dir).on_node(source.hostPath.path)
        # `directory.logs` is passed to locate the node's log folder.
        return resolve_host_path(directory.logs, Path(source.hostPath.path))
    if is_persistent(volume):
        # The pod's directory has a symlink to each volume that outlives the pod.
        return directory.link(volume.name).readlink()
    kinds = ", ".join(field.name for field, _ in source.ListFields())
    raise VolumeFailure(f"this node does not support {kinds or 'a volume without a source'}")


def _kind_of(volume: core.Volume, root: Path, pod: core.Pod, directory: PodDirectory) -> str:
    """Returns the `VolumeMount.kind` of a volume whose directory is `root`.

    "node" is a hostPath, a CSI volume, or a PersistentVolume that is a path on the node. "" is an image
    volume.
    """
    source = volume.volumeSource
    if has_generated_files(source):
        return "secrets" if is_secret(source) else "files"
    if source.HasField("emptyDir"):
        return "memory" if source.emptyDir.medium else "disk"
    if source.HasField("image"):
        return ""
    return "remote" if is_persistent(volume) and root.parent == directory.mounts(pod) else "node"


def mounts_of(
    pod: core.Pod,
    container: core.Container,
    directory: PodDirectory,
    environment: Mapping[str, str],
    spawner_root: str = "",
    images: Mapping[str, str] | None = None,
    *,
    in_image: bool = False,
) -> list[VolumeMount]:
    """Returns the mounts of one container, and makes missing subPath directories.

    `images` maps the name of each image volume to its directory. `in_image` is False for a container without
    an image.
    Raises: VolumeFailure, OSError.
    """
    volumes = {volume.name: volume for volume in pod.spec.volumes}
    found = []
    for mount in container.volumeMounts:
        volume = volumes.get(mount.name)
        if volume is None:
            raise VolumeFailure(f'volumeMount "{mount.name}" is not a volume of the pod')
        image = (images or {}).get(mount.name)
        root = Path(image) if image else volume_root(volume, directory)
        kind = _kind_of(volume, root, pod, directory)
        subpath = mount.subPath or _expand_subpath(mount, environment)
        try:
            _prepare_source(mount, kind, root, subpath, spawner_root)
        except VolumeFailure as error:
            raise VolumeFailure(f'volumeMount "{mount.name}": {error}') from None
        source = volume.volumeSource
        read_only = mount.readOnly or bool(image) or has_generated_files(source)
        found.append(
            VolumeMount(
                source=str(root / subpath),
                target=mount.mountPath,
                read_only=read_only or source.persistentVolumeClaim.readOnly or source.csi.readOnly,
                volume=str(root),
                follows_host=mount.mountPropagation == "HostToContainer",
                kind=kind,
                is_bidirectional=mount.mountPropagation == "Bidirectional",
                # A container without an image ignores recursiveReadOnly.
                is_recursive=not in_image or mount.recursiveReadOnly in ("Enabled", "IfPossible"),
                options=tuple(mount.bindMountOptions),
            )
        )
    return found


def _prepare_source(mount: core.VolumeMount, kind: str, root: Path, subpath: str, spawner_root: str) -> None:
    """Checks that this node supports the options of a volumeMount, and creates a missing subPath."""
    for option in mount.bindMountOptions:
        if option not in _OPTIONS:
            raise VolumeFailure(f'bindMountOptions has "{option}": use nodev, noexec or nosuid')
        if not spawner_root:
            raise VolumeFailure(f"this node has no namespaces, and cannot mount a volume with {option}")
    if subpath.startswith("/") or ".." in subpath.split("/"):
        raise VolumeFailure(f"subPath {subpath} leads out of the volume")
    if kind == "node":
        check_visible(root, spawner_root)
    # Other kinds of volumes may be mounted only in the spawner's namespace.
    path_for_agent = str(root) if kind == "node" else f"{spawner_root}{root}"
    if subpath:
        is_missing = not os.path.lexists(f"{path_for_agent}/{subpath}")
        is_image_volume = not kind
        if is_missing and is_image_volume:
            raise VolumeFailure(f"the image has no {subpath}")
        try:
            if is_missing:
                make_subpath(path_for_agent, subpath)
            else:
                _check_existing_subpath(root, path_for_agent, subpath)
        except VolumeFailure as error:
            raise VolumeFailure(f"subPath {subpath} {error}") from None
    if kind == "node" and spawner_root and mount.mountPropagation == "Bidirectional":
        try:
            check_shared(root / subpath)
        except VolumeFailure as error:
            raise VolumeFailure(f"mountPropagation cannot be Bidirectional: {error}") from None


def _check_existing_subpath(root: Path, path_for_agent: str, subpath: str) -> None:
    """Raises VolumeFailure if a symlink leads the subPath out of the volume.

    The spawner checks this again, without a race, when it mounts the path. But its refusal counts as a failed
    run of the container. After a refusal here the container waits with CreateContainerConfigError, as with a
    kubelet.
    """
    if path_for_agent != str(root):
        check_subpath(path_for_agent, subpath)
    # In a hostPath volume, an absolute symlink may well stay inside, such as /var/run in the volume "/".
    elif not Path(os.path.realpath(root / subpath)).is_relative_to(os.path.realpath(root)):
        raise VolumeFailure("leads out of the volume by a symlink")


def devices_of(pod: core.Pod, container: core.Container, directory: PodDirectory) -> dict[str, VolumeMount]:
    """The mounts of a container's volumeDevices, by volume. Raises: VolumeFailure, OSError."""
    volumes = {volume.name: volume for volume in pod.spec.volumes if is_persistent(volume)}
    found = {}
    for device in container.volumeDevices:
        if device.name not in volumes:
            raise VolumeFailure(f'volumeDevice "{device.name}" is not a claim of the pod')
        read_only = volumes[device.name].volumeSource.persistentVolumeClaim.readOnly
        root = volume_root(volumes[device.name], directory)
        # A read-only mount does not stop writes to a device. A CSI driver is asked for a read-only device.
        if read_only and not root.is_relative_to(KubeletRoot.of(directory.data_dir).path):
            raise VolumeFailure(f'volumeDevice "{device.name}": a block device cannot be readOnly')
        path = str(root)
        found[device.name] = VolumeMount(path, device.devicePath, read_only, volume=path, kind="node")
    return found


def _expand_subpath(mount: core.VolumeMount, environment: Mapping[str, str]) -> str:
    """Returns the mount's subPathExpr with its variables expanded. Raises: VolumeFailure."""
    missing = unknown_references(mount.subPathExpr, environment)
    if missing:
        raise VolumeFailure(
            f'volumeMount "{mount.name}": subPathExpr {mount.subPathExpr}: there is no variable {missing[0]}'
        )
    return expand(mount.subPathExpr, environment)


def volume_paths(container: core.Container, mounts: list[VolumeMount], *, mounted: bool) -> dict[str, str]:
    """Returns the path of each volume, for the variable VOLUME_<NAME>.

    If nothing can be mounted, `mounted` is False, and the path is the one on the node.
    """
    found: dict[str, str] = {}
    for volume_mount, mount in zip(container.volumeMounts, mounts, strict=True):
        found.setdefault(volume_mount.name, mount.target if mounted else mount.source)
    return found
