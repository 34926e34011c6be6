"""Applies the Docker option `files`: a container gets copies of ConfigMaps' and Secrets' files, with owners.

The volumes themselves stay as the agent has written them, so their updates are undisturbed. The copy of a
Secret is in the pod's tmpfs, like the Secret.
"""

import hashlib
import os
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from orchestra.objects.pods.docker_options import FileOptions
from orchestra_agent.node import user_ids
from orchestra_agent.node.tree_removal import remove_tree
from orchestra_agent.pod_model.spec.docker_containers import normalized, warning
from orchestra_agent.runtime.contract import VolumeMount

_FOLDER_MODE = 0o755


def with_owned_files(
    mounts: Sequence[VolumeMount], files: Sequence[FileOptions], kept: Path, spawner_root: str
) -> tuple[list[VolumeMount], list[str]]:
    """Returns the mounts with the copies in place of their volumes, and warnings. Raises: OSError.

    `kept` is the folder for the files that the container keeps for all its runs.
    """
    by_target = {normalized(each["target"]): each for each in files}
    warnings = [
        warning("files", f"this node lacks the owner of {target}, so every user may read it")
        for target, options in by_target.items()
        if not _has_owner(options)
    ]
    result = []
    for mount in mounts:
        target = normalized(mount.target)
        if target not in by_target:
            result.append(mount)
        elif mount.kind in ("files", "secrets"):
            result.append(_copy_of(mount, by_target, kept, spawner_root))
        else:
            warnings.append(warning("files", f"{target} is ignored: it is not from a ConfigMap or a Secret"))
            result.append(mount)
    return result, warnings


def _copy_of(
    mount: VolumeMount, by_target: Mapping[str, FileOptions], kept: Path, spawner_root: str
) -> VolumeMount:
    target = normalized(mount.target)
    digest = hashlib.sha256(f"{kept.name} {target}".encode()).hexdigest()[:16]
    # No volume has a dot in its name.
    copy = f"{mount.volume}.{digest}" if mount.kind == "secrets" else f"{kept}/file-{digest}"
    source = Path(spawner_root + mount.source)
    destination = Path(spawner_root + copy)
    # In a writable folder, the container could plant symlinks for the agent to follow.
    is_writable = by_target[target].get("writable", False) and not source.is_dir()
    if not (is_writable and destination.exists()):
        unfinished = destination.with_name(f"{destination.name}.new")
        _remove(unfinished)
        _copy(source, unfinished, target, by_target, by_target[target])
        _remove(destination)
        unfinished.rename(destination)
    return replace(mount, source=copy, volume=copy, read_only=not is_writable)


def _copy(
    source: Path, destination: Path, target: str, by_target: Mapping[str, FileOptions], of_folder: FileOptions
) -> None:
    options = by_target.get(target, of_folder)
    if source.is_dir():
        destination.mkdir()
        for entry in source.iterdir():
            # The names that begin with two dots are the volume's own: see `atomic_writer.py`.
            if not entry.name.startswith(".."):
                _copy(entry, destination / entry.name, f"{target}/{entry.name}", by_target, options)
        mode = options.get("mode", _FOLDER_MODE)
        readable = 0o555
    else:
        destination.touch(0o600)
        shutil.copyfile(source, destination)
        mode = source.stat().st_mode & 0o777
        readable = 0o444
    if _has_owner(options):
        # -1 keeps the agent's own id, which is root in the container.
        os.chown(destination, options.get("uid") or -1, options.get("gid") or -1)
    else:
        mode |= readable
    destination.chmod(mode)


def _has_owner(options: FileOptions) -> bool:
    uid = options.get("uid", 0)
    gid = options.get("gid", 0)
    return (not uid or user_ids.has_uid(uid)) and (not gid or user_ids.has_gid(gid))


def _remove(path: Path) -> None:
    if path.is_dir():
        remove_tree(path)
    else:
        path.unlink(missing_ok=True)
