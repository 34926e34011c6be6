"""Implements `orchestra agent --reset`: removes everything that an agent has left on a machine.

That is its containers and spawner, network devices, mounts, cgroups and files. The data of persistent volumes
is kept, with the records that name their claims.
"""

import asyncio
import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.migrations.node import format_file, read_format
from orchestra.objects.volumes import VOLUMES_FOLDER, home_of, node_of
from orchestra.objects.volumes.drbd import MIRROR_FOLDER
from orchestra.objects.volumes.drbd_readiness import claim_text, has_only_current_copy, mirrored_volumes
from orchestra_agent.daemon.cleanup import stop_leftovers
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.netfilter import firewalld
from orchestra_agent.node.data_dir import (
    DELETED_PODS_FOLDER,
    FAULTS_FOLDER,
    HOST_FOLDERS_FOLDER,
    MESH_FOLDER,
    NETWORK_FILE,
    VPN_FOLDER,
    locked,
)
from orchestra_agent.node.kubelet_root import FOLDER_NAME, KubeletRoot
from orchestra_agent.node.tree_removal import mounts_below, remove_tree
from orchestra_agent.plugins.node_devices import CLAIMS_FILE, DEVICES_FILE
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.linux import mountinfo, process_tags, syscalls
from orchestra_agent.volumes import node_logs
from orchestra_agent.volumes.directory import remove_orphaned_directories
from orchestra_agent.volumes.persistent_volumes import known_volumes

# What agents create in their data directory. Other files are kept.
_FOLDERS: Final = (
    "pods",
    "log",
    DELETED_PODS_FOLDER,
    FAULTS_FOLDER,
    "images",
    # Copies of the node's pods and their configuration.
    "kept",
    HOST_FOLDERS_FOLDER,
    # The records of mounted CSI volumes.
    "csi",
    # The manifests of static pods.
    "manifests",
    "proxy",
    # The mount point of the spawner's tmpfs, which has files such as the pods' ServiceAccount tokens.
    "spawner",
    # An overlayfs layer for containers, with an empty /proc, /etc/hosts and so on for images that lack them.
    "mount-points",
    # The node's key and certificates, and a damaged copy of them that was set aside.
    "identity",
    "identity.damaged",
    # The node's WireGuard keys.
    MESH_FOLDER,
    # The key and the clients of the VPN gateway.
    VPN_FOLDER,
)
_FILES: Final = (
    "spawner.sock",
    # The node's tag, and its copy.
    "spawner.tag",
    "spawner.tag.copy",
    "spawner.log",
    # The temporary file for writing the tag.
    "spawner.partial",
    # Locked while containers are paused for a copy of a volume.
    "pause.lock",
    "agent.lock",
    DEVICES_FILE,
    CLAIMS_FILE,
    # Written only by an agent that runs without root. It identifies the network namespace of its pods.
    NETWORK_FILE,
)
_WHY_KEPT: Final = {
    VOLUMES_FOLDER: "has the data of persistent volumes",
    known_volumes.FOLDER: "says to which claims that data belongs",
}


def _own_mounts(data_dir: Path) -> list[str]:
    """Returns the mount points in the data directory and the kubelet folder, except in persistent volumes."""
    top = data_dir.resolve()
    points = [point for point in mounts_below(top) if not Path(point).is_relative_to(top / VOLUMES_FOLDER)]
    return list(dict.fromkeys((*KubeletRoot.of(data_dir).mounts(), *points)))


def _mirror_steps(data_dir: Path) -> Iterator[str]:
    """Describes what happens to the node's copies of mirrored volumes."""
    for volume in mirrored_volumes(known_volumes.saved_volumes(data_dir)):
        home = data_dir / home_of(volume)
        if not (home / MIRROR_FOLDER).is_dir():
            continue
        yield f"stop mirroring {claim_text(volume)}, and keep this node's copy in {home / MIRROR_FOLDER}"
        if has_only_current_copy(volume, node_of(volume)):
            yield f"warning: only node {node_of(volume)} has an up-to-date copy of {claim_text(volume)}"


def plan_reset(data_dir: Path) -> list[str]:
    """Returns a description of each step of a reset, for users. It is empty if nothing is left."""
    files = SpawnerFiles(data_dir)
    steps = []
    if files.tag.exists() or files.tag_copy.exists():
        container_pids = process_tags.leftovers(files.node_tag())
        if container_pids:
            steps.append(f"kill {len(container_pids)} processes of its pods")
        names = KernelNames(files.node_tag())
        if devices.exists(names):
            steps.append(f"delete its network devices, its routes and the nftables table {names.table}")
    # A connection to the spawner succeeds only if it is running.
    client = files.connect() if data_dir.is_dir() else None
    if client is not None:
        client.close()
        steps.append("end the spawner, with its namespaces, mounts and control groups")
    steps += _mirror_steps(data_dir)
    steps += [f"unmount {mountinfo.printable(point)}" for point in _own_mounts(data_dir)]
    for name in _FOLDERS:
        entries = len(os.listdir(data_dir / name)) if (data_dir / name).is_dir() else 0
        if entries:
            steps.append(f"delete {data_dir / name} ({entries} {'entry' if entries == 1 else 'entries'})")
    if any((data_dir / name).exists() for name in _FILES):
        steps.append(f"delete the agent's other files in {data_dir}")
    return steps


async def reset(data_dir: Path, print_line: Callable[[str], None], node_log_dir: Path | None = None) -> None:
    """Carries out the reset, and prints its steps. Raises: OrchestraError if an agent runs.

    `node_log_dir` is the folder, such as /var/log, in which the agent has kept container logs.
    """
    if not any((data_dir / name).exists() for name in ("spawner.sock", "spawner.tag", MESH_FOLDER)):
        print_line(f"{data_dir}: no agent has used this directory, nothing to do")
        return
    with locked(data_dir):
        lines = plan_reset(data_dir)
        try:
            await stop_leftovers(data_dir)
            if not os.geteuid():
                try:
                    await asyncio.to_thread(firewalld.remove_policies)
                except OSError as error:
                    lines.append(f"warning: cannot remove Orchestra's policies from firewalld: {error}")
            for left in await asyncio.to_thread(_remove, data_dir):
                why = _WHY_KEPT.get(Path(left).name, "was not created by the agent")
                lines.append(f"{left} {why}, and is kept")
            if node_log_dir is not None:
                node_logs.remove_if_empty(node_log_dir)
        except (OrchestraError, OSError) as error:
            remaining = [f"not done: {step}" for step in plan_reset(data_dir)]
            raise OrchestraError("\n".join([f"the reset is incomplete: {error}", *remaining])) from error
    # Only now, because a closed pipe ends the command.
    for line in lines:
        print_line(line)


def _remove(data_dir: Path) -> Sequence[str]:
    """Unmounts and deletes the agent's files. Returns the remaining paths that users should know of."""
    for point in _own_mounts(data_dir):
        try:
            syscalls.unmount(point)
        except OSError as error:
            raise OrchestraError(
                f"{point} cannot be unmounted ({error.strerror}): run this as root"
            ) from None
    # Unlike deleting the folder `pods`, this also removes the pods' logs outside the data directory.
    # `uids=set` keeps no pod.
    remove_orphaned_directories(data_dir, uids=set)
    KubeletRoot.of(data_dir).remove()
    if (data_dir / FOLDER_NAME).is_symlink():
        (data_dir / FOLDER_NAME).unlink()
    for name in _FOLDERS:
        remove_tree(data_dir / name)
    known_volumes.forget_all_but_data(data_dir)
    for name in _FILES:
        (data_dir / name).unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        # Only if it is empty.
        (data_dir / VOLUMES_FOLDER).rmdir()
    marker = format_file(data_dir, read_format(data_dir))
    # The number stays as long as data of that format does.
    if not any((data_dir / name).exists() for name in _WHY_KEPT):
        marker.unlink(missing_ok=True)
    left = [str(path) for path in data_dir.iterdir() if path != marker]
    if not left:
        data_dir.rmdir()
    return left
