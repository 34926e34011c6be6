"""Creates and removes the folders in which a CSI driver mounts volumes.

Beside each mount point is a file vol_data.json, as the kubelet writes it. The agent never reads these files,
but some drivers do. Nothing here looks into a mount. A volume's folder is removed with `rmdir`, which refuses
a mount point, and a folder with data. The functions block, and raise OSError and VolumeFailure.
"""

import contextlib
import errno
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orchestra.objects.volumes.csi import attachment_name
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.volumes.csi.specs import BLOCK_FOLDER, Target, VolumeSpec
from orchestra_agent.volumes.failures import VolumeFailure

_DATA_FILE: Final = "vol_data.json"
_FOLDER_MODE: Final = 0o750


def make_staging_folder(root: KubeletRoot, spec: VolumeSpec, staging_path: str) -> None:
    """Creates the folder for NodeStageVolume."""
    path = root.on_node(staging_path)
    path.parent.mkdir(_FOLDER_MODE, parents=True, exist_ok=True)
    # With `exist_ok`, mkdir would call stat on the mount point, which blocks if a file server is down.
    with contextlib.suppress(FileExistsError):
        path.mkdir(_FOLDER_MODE)
    if not staging_path.startswith(BLOCK_FOLDER):
        _write_data(path.parent, {"driverName": spec.driver, "volumeHandle": spec.handle})


def remove_staging_folder(root: KubeletRoot, staging_path: str) -> None:
    """Removes the folder and the file that `make_staging_folder` has created."""
    path = root.on_node(staging_path)
    if staging_path.startswith(BLOCK_FOLDER):
        # Drivers keep notes in this folder, which has none of the volume's data. This stops at mounts.
        remove_tree(path)
        _remove_mount_point(path)
    else:
        _remove_mount_point(path)
        _remove_data(path.parent)


def make_target_parent(root: KubeletRoot, spec: VolumeSpec, node: str) -> None:
    """Creates the folder in which the driver creates the target of NodePublishVolume."""
    target = spec.target
    path = root.on_node(target.path)
    path.parent.mkdir(_FOLDER_MODE, parents=True, exist_ok=True)
    data = {
        "attachmentID": attachment_name(spec.driver, spec.handle, node),
        "driverName": spec.driver,
        "nodeName": node,
        "specVolID": target.name,
        "volumeHandle": spec.handle,
    }
    if not target.is_block:
        _write_data(path.parent, data | {"volumeLifecycleMode": target.lifecycle_mode})
        return
    _write_data(_block_data_folder(root, target), data)
    link = root.on_node(target.device_link)
    link.parent.mkdir(_FOLDER_MODE, parents=True, exist_ok=True)
    with contextlib.suppress(FileExistsError):
        link.symlink_to(target.path)


def check_published(root: KubeletRoot, target: Target) -> None:
    """Raises VolumeFailure if a driver has reported success without creating the target."""
    path = root.on_node(target.path)
    if path.name not in os.listdir(path.parent):
        raise VolumeFailure(
            f"the driver reports success, but {target.path} does not exist: its container must mount the "
            "hostPath /var/lib/kubelet with mountPropagation: Bidirectional"
        )


def remove_target(root: KubeletRoot, target: Target) -> None:
    """Removes what `make_target_parent` has created, and the target if the driver has left it empty."""
    path = root.on_node(target.path)
    _remove_mount_point(path)
    if not target.is_block:
        _remove_data(path.parent)
        return
    root.on_node(target.device_link).unlink(missing_ok=True)
    # The folder is not empty while another pod has the device.
    if _remove_if_empty(path.parent):
        data_folder = _block_data_folder(root, target)
        _remove_data(data_folder)
        _remove_if_empty(data_folder.parent)


def remove_empty_pod_folders(root: KubeletRoot, target: Target) -> None:
    """Removes the folders above a removed target, up to pods/UID, as far as they are empty."""
    entry = root.on_node(target.device_link) if target.is_block else root.on_node(target.path).parent
    # These are kubernetes.io~csi, volumes or volumeDevices, and the pod's folder.
    for folder in entry.parents[:3]:
        _remove_if_empty(folder)


def _block_data_folder(root: KubeletRoot, target: Target) -> Path:
    return root.on_node(f"{BLOCK_FOLDER}/{target.name}/data")


def _write_data(folder: Path, data: Mapping[str, str]) -> None:
    folder.mkdir(_FOLDER_MODE, parents=True, exist_ok=True)
    content = f"{json.dumps(data, separators=(',', ':'))}\n".encode()
    path = folder / _DATA_FILE
    if not path.exists() or path.read_bytes() != content:
        path.write_bytes(content)


def _remove_data(folder: Path) -> None:
    (folder / _DATA_FILE).unlink(missing_ok=True)
    _remove_if_empty(folder)


def _remove_if_empty(folder: Path) -> bool:
    """Returns whether the folder is gone."""
    try:
        folder.rmdir()
    except OSError as error:
        return error.errno == errno.ENOENT
    return True


def _remove_mount_point(path: Path) -> None:
    try:
        try:
            path.rmdir()
        except NotADirectoryError:
            # A block device, or a symlink.
            path.unlink()
    except FileNotFoundError:
        return
    except OSError as error:
        if error.errno == errno.EBUSY:
            raise VolumeFailure(f"the driver has left {path} mounted") from None
        if error.errno == errno.ENOTEMPTY:
            raise VolumeFailure(
                f"{path} is not mounted but has files, which may be the only copy of the pod's data: "
                "move them away"
            ) from None
        raise
