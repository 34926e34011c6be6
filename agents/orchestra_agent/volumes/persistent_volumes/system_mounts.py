"""Mounts NFS exports and block devices for pods, with the system's `mount` and `mkfs` programs.

The mounts are made in the spawner's mount namespace, and disappear with that namespace. The caller chooses
mount points outside the pods' directories. The agent deletes a pod's directory recursively, and would
otherwise risk deleting the data on the NFS server or the device.
"""

import os
import signal
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

from orchestra.pb import core
from orchestra_agent.node import user_ids
from orchestra_agent.volumes.failures import VolumeFailure

_MOUNT_SECONDS = 30
_FORMAT_SECONDS = 900
# A device counts as blank if this many bytes at both ends are zero. File systems, RAID and LUKS put their
# signatures there.
_BLANK_BYTES = 4 << 20
# Two pods that share a PersistentVolumeClaim may start at the same time, and must not both format its device.
_FORMATTING = threading.Lock()


def nfs_arguments(source: core.NFSVolumeSource, options: Sequence[str]) -> list[str]:
    """Returns the arguments of `mount` for an NFS export, without the mount point."""
    server = (
        f"[{source.server}]" if ":" in source.server and not source.server.startswith("[") else source.server
    )
    # `mount` must not retry: the agent does that itself, and reports the error between attempts.
    options = ["retry=0", *options, *(["ro"] if source.readOnly else [])]
    return mount_arguments("nfs", f"{server}:{source.path}", options)


def mount_arguments(fs_type: str, source: str, options: Sequence[str]) -> list[str]:
    """Returns the arguments of `mount` for any file system, without the mount point.

    If `fs_type` is "", `mount` detects the type of the file system on the device.
    """
    return ["-t", fs_type or "auto", "-o", ",".join(["nodev", *options]), "--source", source]


def format_if_blank(device: Path, fs_type: str) -> bool:
    """Makes a file system on a device if the device is blank. Returns whether it did.

    Raises: VolumeFailure, OSError.
    """
    if not fs_type.isalnum():
        raise VolumeFailure(f'fsType "{fs_type}" is not the name of a file system')
    with _FORMATTING:
        if is_blank := _is_blank(device):
            _run([f"mkfs.{fs_type}", str(device)], _FORMAT_SECONDS)
    return is_blank


def _is_blank(device: Path) -> bool:
    with device.open("rb") as opened:
        head = opened.read(_BLANK_BYTES)
        opened.seek(max(0, opened.seek(0, os.SEEK_END) - _BLANK_BYTES))
        return not head.strip(b"\0") and not opened.read().strip(b"\0")


class SystemMounts:
    """Mounts file systems in the spawner's mount namespace.

    The agent runs outside that namespace, and reaches its `/some/path` as `{spawner_root}/some/path`.
    `namespace` is the path under /proc by which `nsenter --mount` enters it, or "" if the spawner has no
    mount namespace of its own. The methods block, and raise VolumeFailure and OSError.
    """

    def __init__(self, spawner_root: str, namespace: str) -> None:
        if not namespace or user_ids.host_uid() != 0:
            raise VolumeFailure("only an agent that runs as root, with namespaces, mounts NFS and devices")
        self._root = spawner_root
        self._enter = ["nsenter", f"--mount={namespace}", "--"]

    def mount(self, arguments: Sequence[str], point: Path) -> None:
        """Mounts a file system at `point`, unless something is already mounted there."""
        inside = Path(f"{self._root}{point}")
        inside.mkdir(parents=True, exist_ok=True)
        if inside.is_mount():
            return
        try:
            _run([*self._enter, "mount", *arguments, "--target", str(point)], _MOUNT_SECONDS)
        except VolumeFailure as error:
            if not user_ids.is_container_root():
                raise
            raise VolumeFailure(
                f"{error} (an unprivileged container may not mount NFS or devices: mount it on the "
                "container's host, pass the folder into the container, and use a hostPath)"
            ) from None


def _run(command: Sequence[str], seconds: int) -> None:
    """Runs a program for a volume, with a timeout of `seconds`. Raises: VolumeFailure."""
    try:
        process = subprocess.Popen(
            command,
            env={"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
    except FileNotFoundError:
        raise VolumeFailure(f"this node has no program {command[0]}") from None
    with process:
        try:
            _, stderr = process.communicate(timeout=seconds)
        except subprocess.TimeoutExpired:
            # The whole process group is killed, because `mount` leaves the work to a helper program.
            os.killpg(process.pid, signal.SIGKILL)
            raise VolumeFailure(f"its server or device did not answer in {seconds} s") from None
    if process.returncode:
        message = " ".join(stderr.decode(errors="replace").split())
        raise VolumeFailure(message or f"{command[0]} ended with code {process.returncode}")
