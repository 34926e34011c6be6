"""Keeps container logs where log shippers expect the kubelet's, in the node's log folder such as /var/log.

    pods/<namespace>_<pod>_<uid>/<container>/<restarts>.log
    containers/<pod>_<namespace>_<container>-<id>.log        a symlink to that file

A log shipper mounts only this folder, so the files themselves must be in it. The agent also has a private
directory for each pod, whose name ends with `_<uid>`. In it, `logs` is a symlink to
`pods/<namespace>_<pod>_<uid>`. Below, `link` is that symlink, and `folder` is its target.

The agent removes only folders to which such a symlink points, since other agents or a kubelet on the same
machine may use the same log folder.
"""

import contextlib
import hashlib
import os
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra.pb import core
from orchestra_agent.node.tree_removal import remove_tree

log = get_logger("agent.volumes")

_VAR_LOG: Final = Path("/var/log")
_PODS = "pods"
_CONTAINERS = "containers"
_NAME_MAX: Final = 255


def prepare(node_logs: Path) -> None:
    """Creates the subfolders of the log folder.

    Call it before the container runtime starts. The runtime hides the subfolder `pods` from a container
    without an image, which could otherwise read other pods' logs. It can hide only a folder that already
    exists when the runtime starts.
    """
    try:
        (node_logs / _CONTAINERS).mkdir(parents=True, exist_ok=True)
        (node_logs / _PODS).mkdir(0o750, exist_ok=True)
    except OSError as error:
        log.warning("cannot make the folder for log shippers", folder=node_logs, why=error)


def remove_if_empty(node_logs: Path) -> None:
    """Removes the folders of `prepare`, unless another program has logs in them."""
    for name in (_CONTAINERS, _PODS):
        with contextlib.suppress(OSError):
            (node_logs / name).rmdir()


def publish(link: Path, node_logs: Path, pod: core.Pod) -> None:
    """Creates the pod's folder in the node's log folder, and makes `link` a symlink to it.

    If the folder cannot be created, there is no symlink, and the logs stay in the pod's own directory.
    """
    if os.path.lexists(link):
        return
    metadata = pod.metadata
    # The folder's name, with its two underscores, has to fit the limit on the length of a file name.
    name = metadata.name[: _NAME_MAX - len(metadata.namespace) - len(metadata.uid) - 2]
    folder = node_logs / _PODS / f"{metadata.namespace}_{name}_{metadata.uid}"
    # The link is created first, so that a crash cannot leave a folder to which no link points.
    link.symlink_to(folder)
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        link.unlink()
        log.warning("log shippers will not find a pod's logs", pod=metadata.name, why=error)


def published_folder(link: Path) -> Path | None:
    """Returns the pod's folder in the node's log folder, or None if its logs are in its own directory."""
    try:
        return link.readlink()
    except OSError:
        return None


def add_container_link(folder: Path, container: str, file: str, container_id: str) -> None:
    """Adds a symlink in containers/ to the log file named `file`."""
    namespace, pod, _ = folder.name.split("_", 2)
    # Log shippers expect an id of 64 hexadecimal digits, so `container_id` is hashed.
    suffix = f"_{namespace}_{container}-{hashlib.sha256(container_id.encode()).hexdigest()}.log"
    node_logs = folder.parents[1]
    container_link = node_logs / _CONTAINERS / (pod[: _NAME_MAX - len(suffix)] + suffix)
    try:
        container_link.parent.mkdir(exist_ok=True)
        # The link is relative, so that it works wherever a log shipper mounts the node's log folder.
        container_link.symlink_to(f"../{_PODS}/{folder.name}/{container}/{file}")
    except FileExistsError:
        return
    except OSError as error:
        log.warning("log shippers will not find a container's log", link=container_link, why=error)


def remove_container_links(folder: Path, *, all_of_them: bool = False) -> None:
    """Removes a pod's dangling symlinks in containers/, or with `all_of_them` all its symlinks there."""
    links = folder.parents[1] / _CONTAINERS
    target_prefix = f"../{_PODS}/{folder.name}/"
    # A link's name begins with the pod's name, which may be truncated. This check saves most readlink calls.
    prefix = folder.name.split("_")[1][:32]
    with contextlib.suppress(OSError), os.scandir(links) as entries:
        for entry in entries:
            # Another agent may remove its own links meanwhile.
            with contextlib.suppress(OSError):
                belongs_to_pod = entry.name.startswith(prefix) and os.readlink(entry).startswith(
                    target_prefix
                )
                if belongs_to_pod and (all_of_them or not os.path.exists(entry)):
                    os.unlink(entry)


def unpublish(link: Path) -> None:
    """Removes a pod's logs and their symlinks from the node's folder."""
    folder = published_folder(link)
    # A pod without a mount namespace could point the link elsewhere. So check that the target's name ends
    # with the same pod uid as the name of `link.parent`.
    if (
        folder
        and folder.parent.name == _PODS
        and folder.name.endswith("_" + link.parent.name.rpartition("_")[2])
    ):
        remove_container_links(folder, all_of_them=True)
        remove_tree(folder)


def resolve_host_path(link: Path, path: Path) -> Path:
    """Returns the real path for a hostPath volume. The pod's `link` serves to locate the node's log folder.

    The agent can be configured with another log folder than /var/log. Then /var/log and its pods/ and
    containers/ are redirected to that folder, so that log shippers work unchanged. No other path changes.
    """
    is_about_logs = path == _VAR_LOG or any(
        path.is_relative_to(_VAR_LOG / each) for each in (_PODS, _CONTAINERS)
    )
    folder = published_folder(link) if is_about_logs else None
    return path if folder is None else folder.parents[1] / path.relative_to(_VAR_LOG)
