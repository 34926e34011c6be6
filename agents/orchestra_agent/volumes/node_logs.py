"""Keeps containers' logs where log shippers look for them, in a folder such as /var/log:

    pods/<namespace>_<pod>_<uid>/<container>/<restarts>.log
    containers/<pod>_<namespace>_<container>-<id>.log        a symlink to that

A shipper mounts only this folder. So the files themselves are here, and `logs` in the pod's directory is a
symlink. It also says what is this agent's to remove: others, or a kubelet, may use the same folder.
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

MACHINE_LOGS: Final = Path("/var/log")
_PODS = "pods"
_CONTAINERS = "containers"
_NAME_MAX: Final = 255


def prepare(node_logs: Path) -> None:
    """Makes the folders. A new spawner hides those of the machine from containers, if they exist by then."""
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
    """Makes `link` lead to a new folder for the pod's logs. If that fails, they stay in its directory."""
    if os.path.lexists(link):
        return
    found = pod.metadata
    name = found.name[: _NAME_MAX - len(found.namespace) - len(found.uid) - 2]
    folder = node_logs / _PODS / f"{found.namespace}_{name}_{found.uid}"
    # The link comes first, so that no folder is left that nothing leads to.
    link.symlink_to(folder)
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        link.unlink()
        log.warning("log shippers will not find a pod's logs", pod=found.name, why=error)


def published(link: Path) -> Path | None:
    """Returns the folder of a pod's logs, or None if they are in its own directory."""
    try:
        return link.readlink()
    except OSError:
        return None


def name_run(folder: Path, container: str, file: str, container_id: str) -> None:
    """Adds the symlink to the log of one run. Shippers expect an id of 64 hexadecimal digits."""
    namespace, pod, _ = folder.name.split("_", 2)
    end = f"_{namespace}_{container}-{hashlib.sha256(container_id.encode()).hexdigest()}.log"
    link = folder.parents[1] / _CONTAINERS / (pod[: _NAME_MAX - len(end)] + end)
    try:
        link.parent.mkdir(exist_ok=True)
        # It is relative, so that it holds wherever a shipper mounts the folder.
        link.symlink_to(f"../{_PODS}/{folder.name}/{container}/{file}")
    except FileExistsError:
        return
    except OSError as error:
        log.warning("log shippers will not find a container's log", link=link, why=error)


def forget_runs(folder: Path, *, all_of_them: bool = False) -> None:
    """Removes the symlinks to those logs of a pod that are gone, or to all."""
    links = folder.parents[1] / _CONTAINERS
    start = f"../{_PODS}/{folder.name}/"
    prefix = folder.name.split("_")[1][:32]
    with contextlib.suppress(OSError), os.scandir(links) as entries:
        for entry in entries:
            # Another agent may remove its own links meanwhile.
            with contextlib.suppress(OSError):
                is_ours = entry.name.startswith(prefix) and os.readlink(entry).startswith(start)
                if is_ours and (all_of_them or not os.path.exists(entry)):
                    os.unlink(entry)


def withdraw(link: Path) -> None:
    """Removes a pod's logs and their symlinks from the node's folder."""
    folder = published(link)
    # Only a folder that `publish` can have made for this pod: without namespaces, a pod may change the link.
    if (
        folder
        and folder.parent.name == _PODS
        and folder.name.endswith("_" + link.parent.name.rpartition("_")[2])
    ):
        forget_runs(folder, all_of_them=True)
        remove_tree(folder)


def host_path(link: Path, path: Path) -> Path:
    """Returns what a hostPath means. On a node with a log folder of its own, that stands for /var/log."""
    is_about_logs = path == MACHINE_LOGS or any(
        path.is_relative_to(MACHINE_LOGS / each) for each in (_PODS, _CONTAINERS)
    )
    folder = published(link) if is_about_logs else None
    return path if folder is None else folder.parents[1] / path.relative_to(MACHINE_LOGS)
