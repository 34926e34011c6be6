"""Mounts overlayfs for containers' root file systems, and creates the directories of its layers.

Source: the kernel's Documentation/filesystems/overlayfs.rst.
"""

from __future__ import annotations

import contextlib
import os
import stat

from orchestra_agent.runtime.spawner.linux import syscalls


def make_like_host(layer: str, path: str) -> None:
    """Creates a directory in a layer. It and its parents get the same mode and owner as on the host.

    A container without an image has the host's `/` as its lowest layer. In an overlay, a directory has the
    mode and owner that it has in the highest layer. So after a plain mkdir of `{layer}/tmp`, the container's
    /tmp would no longer have the host's mode 1777.
    """
    prefix = ""
    for part in path.strip("/").split("/"):
        prefix += f"/{part}"
        if os.path.isdir(layer + prefix):
            continue
        os.mkdir(layer + prefix)
        try:
            status = os.stat(prefix)
        except OSError:
            continue
        os.chmod(layer + prefix, stat.S_IMODE(status.st_mode))
        with contextlib.suppress(OSError):
            # A user namespace may have no such owner.
            os.chown(layer + prefix, status.st_uid, status.st_gid)


def make_upper(directory: str) -> None:
    """Creates an empty writable layer: `directory`, with the subdirectories `upper` and `work`."""
    try:
        os.mkdir(directory)
    except FileExistsError:
        # An earlier attempt to start the container has failed, and left the directory behind.
        remove_upper(directory)
        os.mkdir(directory)
    os.mkdir(f"{directory}/work")
    # Becomes the container's `/`, which every user has to enter.
    os.mkdir(f"{directory}/upper", 0o755)


def remove_upper(directory: str) -> None:
    """Removes `directory` and everything in it. Use it only on layers that no container has written to."""
    for folder, folders, files in os.walk(directory, topdown=False):
        # The real subdirectories are gone by now, but `folders` also has the symlinks to directories.
        for name in (*files, *(name for name in folders if os.path.islink(f"{folder}/{name}"))):
            os.unlink(f"{folder}/{name}")
        os.rmdir(folder)


def mount_overlay(
    target: str, lower: list[str], writable_layer: str, options: str, name: str = "orchestra"
) -> None:
    """Mounts an overlay of the directories `lower`, the highest first, with a writable layer on top.

    `writable_layer` is a directory that `make_upper` has created. `options` has further mount options,
    separated by commas. `name` is the source that /proc/mounts shows.
    Raises: OSError.
    """
    # The directories go to the kernel by descriptor, because a comma or colon in a path would end the option,
    # and because all options together must fit into one memory page.
    fds: list[int] = []
    try:
        fds.extend(os.open(path, os.O_PATH | os.O_CLOEXEC) for path in (writable_layer, *lower))
        writable, *layers = (f"/proc/self/fd/{fd}" for fd in fds)
        data = f"lowerdir={':'.join(layers)},upperdir={writable}/upper,workdir={writable}/work"
        syscalls.mount(name, target, "overlay", flags=0, data=f"{data},{options}" if options else data)
    finally:
        for fd in fds:
            os.close(fd)
