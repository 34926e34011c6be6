"""Makes a container's root file system the root of this process."""

import contextlib
import os
import stat
from typing import Final, NamedTuple

from orchestra_agent.runtime.spawner.filesystem import volume_population
from orchestra_agent.runtime.spawner.filesystem.overlay import mount_overlay
from orchestra_agent.runtime.spawner.filesystem.volume_sources import MountSpec, open_sources
from orchestra_agent.runtime.spawner.linux import syscalls

# The kinds of volumes that are mounted only in the spawner's namespace.
SPAWNER_KINDS: Final = ("memory", "remote", "secrets")


class StoppedRoot(NamedTuple):
    """The parts of the root file system of a container that does not run."""

    # The image's directories, the lowest first.
    layers: list[str]
    # The directory with the writable layer.
    layer: str
    # The first arguments of `MountSpec` for each volume: source, target, read_only, volume, False, kind.
    mounts: list[tuple[str, str, bool, str, bool, str]]
    # The targets of the volumes that still have to get the image's files.
    populate: list[str]
    # The targets of the volumes that the node has released.
    unavailable: list[str]
    # A path of the spawner's mount namespace.
    spawner_namespace: str


def enter_running(root_fd: int) -> None:
    os.fchdir(root_fd)
    os.chroot(".")
    os.close(root_fd)


def enter_stopped(root: StoppedRoot) -> None:
    """Mounts the container's files in a namespace of this process's own, and enters them. Raises: OSError."""
    syscalls.unshare(syscalls.CLONE_NEWNS)
    syscalls.mount("", "/", flags=syscalls.MS_REC | syscalls.MS_PRIVATE)
    volumes = _open_volumes(root)
    proc = syscalls.clone_mount("/proc", recursive=True)
    for name in ("upper", "work"):
        os.makedirs(f"{root.layer}/{name}", 0o755, exist_ok=True)
    options = "index=off" if syscalls.is_host_root() else "userxattr,index=off"
    mount_overlay(root.layer, list(dict.fromkeys(reversed(root.layers))), root.layer, options)
    enter_running(os.open(root.layer, os.O_RDONLY | os.O_DIRECTORY))
    if root.populate:
        _populate([(fd, mount) for fd, mount in volumes if mount.target in root.populate], proc)
    os.close(proc)
    for fd, mount in volumes:
        _attach(fd, mount)


def _open_volumes(root: StoppedRoot) -> list[tuple[int, MountSpec]]:
    """Returns a detached mount of each volume, the outer ones first."""
    mounts = [MountSpec(*row) for row in root.mounts]
    volumes = open_sources([each for each in mounts if each.kind not in SPAWNER_KINDS])
    if of_spawner := [each for each in mounts if each.kind in SPAWNER_KINDS]:
        own, spawners = (os.open(path, os.O_RDONLY) for path in ("/proc/self/ns/mnt", root.spawner_namespace))
        syscalls.setns(spawners, syscalls.CLONE_NEWNS)
        volumes += open_sources(of_spawner)
        syscalls.setns(own, syscalls.CLONE_NEWNS)
        os.close(own)
        os.close(spawners)
    return sorted(volumes, key=lambda each: each[1].target.count("/"))


def _populate(volumes: list[tuple[int, MountSpec]], proc: int) -> None:
    """Copies the image's files into empty volumes. A start would not do that once they have other files."""
    if os.path.islink("/proc") or os.path.isfile("/proc"):
        os.unlink("/proc")
    os.makedirs("/proc", exist_ok=True)
    syscalls.attach_mount(proc, "/proc")
    for fd, mount in volumes:
        volume_population.populate(fd, mount.target, 0)
    # Through the node's /proc, a path could lead anywhere.
    syscalls.unmount("/proc")


def _attach(fd: int, mount: MountSpec) -> None:
    target = os.path.realpath(mount.target)
    if stat.S_ISDIR(os.fstat(fd).st_mode):
        os.makedirs(target, exist_ok=True)
    else:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        with contextlib.suppress(FileExistsError):
            os.close(os.open(target, os.O_CREAT | os.O_EXCL, 0o644))
    syscalls.attach_mount(fd, target)
    os.close(fd)
    # Otherwise the mounts inside it would propagate to the node.
    syscalls.mount("", target, flags=syscalls.MS_REC | syscalls.MS_PRIVATE)
    if mount.read_only:
        syscalls.mount_read_only(target)
