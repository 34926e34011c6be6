"""Overlay mounts and the directories of their layers.

Source: the kernel's Documentation/filesystems/overlayfs.rst.
"""

from __future__ import annotations

import contextlib
import os
import stat

from orchestra_agent.runtime.spawner import syscalls


def make_like_host(layer: str, path: str) -> None:
    """Makes a directory in a layer. It and its parents get the mode and owner that they have on the host."""
    done = ""
    for part in path.strip("/").split("/"):
        done += f"/{part}"
        if os.path.isdir(layer + done):
            continue
        os.mkdir(layer + done)
        try:
            found = os.stat(done)
        except OSError:
            continue
        os.chmod(layer + done, stat.S_IMODE(found.st_mode))
        with contextlib.suppress(OSError):
            # A user namespace may have no such owner.
            os.chown(layer + done, found.st_uid, found.st_gid)


def make_upper(directory: str) -> None:
    """Makes an empty writable layer, with the work directory that overlayfs wants beside it."""
    try:
        os.mkdir(directory)
    except FileExistsError:
        # Left by a start that failed.
        remove_upper(directory)
        os.mkdir(directory)
    os.mkdir(f"{directory}/work")
    # Becomes the container's `/`, which every user has to enter.
    os.mkdir(f"{directory}/upper", 0o755)


def remove_upper(directory: str) -> None:
    """Removes a writable layer in which no program has run."""
    for folder, folders, files in os.walk(directory, topdown=False):
        # Of the folders only links to folders are left.
        for name in (*files, *(name for name in folders if os.path.islink(f"{folder}/{name}"))):
            os.unlink(f"{folder}/{name}")
        os.rmdir(folder)


def mount_overlay(at: str, lower: list[str], upper: str, options: str, name: str = "orchestra") -> None:
    """Mounts an overlay of the directories `lower`, the highest first, with a writable layer on top.

    `upper` must have been made by `make_upper`. The directories go to the kernel by descriptor: a comma or
    colon in a path would end the option, and all options together have one page. Raises: OSError.
    """
    fds: list[int] = []
    try:
        fds.extend(os.open(path, os.O_PATH | os.O_CLOEXEC) for path in (upper, *lower))
        own, *layers = (f"/proc/self/fd/{fd}" for fd in fds)
        data = f"lowerdir={':'.join(layers)},upperdir={own}/upper,workdir={own}/work"
        syscalls.mount(name, at, "overlay", 0, f"{data},{options}" if options else data)
    finally:
        for fd in fds:
            os.close(fd)
