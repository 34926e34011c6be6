"""Keeps a node's private paths out of a container, as its `ViewSettings` say.

A path is visible unless the nearest path of the view at or above it is a private one. All paths are free of
symlinks, except that a revealed path may be a symlink itself.
"""

from __future__ import annotations

import contextlib
import os
import signal
import stat
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping

from orchestra_agent.runtime.spawner.filesystem.node_rootfs import PRIVATE_DIRECTORIES, make_opaque, mask
from orchestra_agent.runtime.spawner.filesystem.overlay import (
    make_like_host,
    make_upper,
    mount_overlay,
    remove_upper,
)
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.descriptors import close_others
from orchestra_agent.runtime.spawner.linux.syscalls import MS_BIND, MS_NODEV, MS_NOSUID, MS_REC, mount

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import ViewSettings
    from orchestra_agent.runtime.spawner.protocol.requests import HideRequest

_OWN_DIRECTORIES = ("/dev", *(path for path, _ in PRIVATE_DIRECTORIES))
# A hostPath that has one of these words in it is meant to give access to that engine.
_ENGINES = ("docker", "podman", "containerd", "crio")


def is_within(path: str, directories: Iterable[str]) -> bool:
    return f"{path}/".startswith(tuple(f"{each.rstrip('/')}/" for each in directories))


def is_parent_visible(path: str, visible: Collection[str], private: Collection[str]) -> bool:
    while path != "/":
        path = os.path.dirname(path)
        if path in visible or path in private:
            return path in visible
    return False


def changes(view: ViewSettings) -> list[tuple[str, bool]]:
    """Returns the paths at which visibility changes, parents first, and whether each one is visible."""
    visible = {*view["base"], *view["revealed"]}
    return [
        (path, path in visible)
        for path in sorted({*view["private"], *view["revealed"]}.difference(view["base"]))
        if (path in visible) != is_parent_visible(path, visible, view["private"])
        or (path in visible and path in view["private"])
    ]


def make_layer(layer: str, view: ViewSettings, mounts: Iterable[str]) -> set[str]:
    """Creates a layer to go above the node's `/`, and returns the paths that it hides. Raises: OSError.

    Unlike a mount, it also hides a path that does not exist yet, and leaves the container's writes on the
    disk. `mounts` cover the overlay.
    """
    # The container's previous run has had this layer too.
    remove_upper(layer)
    os.mkdir(layer)
    changed = changes(view)
    covered = (*_OWN_DIRECTORIES, *mounts, *(path for path, is_visible in changed if is_visible))
    hidden = set()
    for path, _ in changed:
        if is_within(path, covered) or not os.path.isdir(os.path.dirname(path)):
            continue
        if os.path.isdir(path):
            make_opaque(layer, path, 0o755)
        else:
            make_like_host(layer, os.path.dirname(path))
            # A whiteout.
            os.mknod(layer + path, stat.S_IFCHR, 0)
        hidden.add(path)
    return hidden


def mount_view(root: str, view: ViewSettings, in_layer: Collection[str], upper: str, options: str) -> None:
    """Covers the private paths below `root`, and mounts the revealed ones. Raises: OSError.

    `upper` is the container's writable layer, and `options` are for overlays, or "" for none.
    """
    for number, (path, is_visible) in enumerate(changes(view)):
        if is_visible:
            _reveal(root, path, f"{upper}/{number}", options if path in view["overlaid"] else "")
        elif path in in_layer or os.path.realpath(root + path) != root + path:
            continue
        elif os.path.isdir(root + path):
            owner = os.stat(root + path)
            mount("orchestra", root + path, "tmpfs", MS_NOSUID | MS_NODEV, "mode=755")
            # A user namespace may have no such owner.
            with contextlib.suppress(OSError):
                os.chown(root + path, owner.st_uid, owner.st_gid)
        elif os.path.exists(root + path):
            mask(root + path)


def _reveal(root: str, path: str, upper: str, overlay_options: str) -> None:
    try:
        fd = os.open(path, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC)
    except (FileNotFoundError, PermissionError):
        return
    try:
        source = f"/proc/self/fd/{fd}"
        target = root + path
        folder = os.path.dirname(target)
        # The path's owner may have put a symlink in its way since the agent looked.
        if os.readlink(source) != path or os.path.realpath(folder) != folder:
            return
        os.makedirs(folder, exist_ok=True)
        mode = os.fstat(fd).st_mode
        if stat.S_ISLNK(mode):
            if not os.path.lexists(target):
                os.symlink(os.readlink(path), target)
            return
        if stat.S_ISDIR(mode):
            os.makedirs(target, exist_ok=True)
        elif not os.path.lexists(target):
            os.mknod(target)
        if overlay_options and stat.S_ISDIR(mode):
            make_upper(upper)
            # If overlayfs rejects the directory's file system, the directory is read-only.
            with contextlib.suppress(OSError):
                mount_overlay(target, [source], upper, overlay_options)
                return
        mount(source, target, "", MS_BIND | MS_REC)
        syscalls.mount_read_only(target)
    finally:
        os.close(fd)


def mounted_sockets(sockets: Iterable[str], host_paths: Iterable[tuple[str, str]]) -> list[str]:
    """Returns where a container finds engines' sockets in its mounts of directories such as / and /run."""
    return [
        os.path.join(target, os.path.relpath(socket, source))
        for source, target in host_paths
        if not any(engine in source for engine in _ENGINES)
        for socket in sockets
        if is_within(socket, [source])
    ]


def mask_existing(paths: Iterable[str]) -> None:
    """Masks paths of this process's root. Raises: OSError."""
    for path in filter(os.path.exists, paths):
        mask(path)


def newly_exposed(view: ViewSettings, private: Mapping[str, int], sockets: Mapping[str, int]) -> list[str]:
    """Returns the paths in a running container that have to be masked, because they are new on the node."""
    visible = {*view["base"], *view["revealed"]}
    exposed = [
        path
        for path in _new(view["private"], private)
        if path not in visible
        and is_parent_visible(path, visible, private)
        and not is_within(path, view["volumes"])
    ]
    return [*exposed, *mounted_sockets(_new(view["sockets"], sockets), view["host_paths"])]


def _new(before: Mapping[str, int], now: Mapping[str, int]) -> Iterator[str]:
    return (path for path, stamp in now.items() if stamp and stamp != before.get(path))


def hide_new(pid: int, view: ViewSettings, now: HideRequest) -> ViewSettings:
    """Masks new paths in the container of a process, and returns its new view. Raises: OSError."""
    if paths := newly_exposed(view, now["private"], now["sockets"]):
        _mask_in_container(pid, paths)
    return {**view, "private": now["private"], "sockets": now["sockets"]}


def _mask_in_container(pid: int, paths: Iterable[str]) -> None:
    """Forks a process that masks paths in a running container, or else kills the container. Raises: OSError.

    The spawner does not wait for it, because a path may be on a file server that does not respond.
    """
    if os.fork():
        return
    try:
        close_others()
        process = syscalls.pidfd_open(pid)
        try:
            syscalls.setns(os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY), syscalls.CLONE_NEWNS)
            # Nothing may be imported from here on, because that would run one of the container's files.
            mask_existing(paths)
        except OSError as error:
            print(f"killing process {pid}, from which a path cannot be hidden: {error}", file=sys.stderr)
            syscalls.pidfd_send_signal(process, signal.SIGKILL)
    finally:
        os._exit(0)
