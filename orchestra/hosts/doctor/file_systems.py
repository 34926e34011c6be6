"""Checks whether the file system of an agent's data directory suits images, writable layers and volumes."""

import shlex
from collections.abc import Iterator
from typing import Final

from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.objects.findings.finding import Finding

_WITHOUT_UNIX_FILES: Final = frozenset(("vfat", "msdos", "exfat"))
# overlayfs refuses a writable layer on these.
_WITHOUT_WRITABLE_LAYERS: Final = frozenset(("overlay", "nfs", "nfs4", "cifs", "ecryptfs"))
_ZFS_WITH_WRITABLE_LAYERS: Final = (2, 2)
_MOVE: Final = "put the agent's --data-dir on ext4, XFS or Btrfs"


def file_system_findings(facts: MachineFacts, data_dir: str) -> Iterator[Finding]:
    """Yields what the agent cannot do on the file system that holds `data_dir`."""
    disk = facts.disks.get(data_dir)
    if disk is None:
        return
    for name in disk.options & _WITHOUT_UNIX_FILES:
        problem = (
            f"{data_dir} is on {name}, which cannot hold the links, owners and sockets that an agent needs"
        )
        yield Finding(problem, _MOVE, is_fatal=True)
    remedies = dict.fromkeys(disk.options & _WITHOUT_WRITABLE_LAYERS, _MOVE)
    if "overlay" in remedies:
        remedies["overlay"] += ", or in a container on a volume"
    if "zfs" in disk.options and () < facts.zfs_version < _ZFS_WITH_WRITABLE_LAYERS:
        remedies["zfs"] = f"upgrade to OpenZFS 2.2, or {_MOVE}"
    for name, remedy in remedies.items():
        problem = f"{data_dir} is on {name}, so what containers write outside of volumes is kept in memory"
        yield Finding(problem, remedy, is_fatal=False)
    if "noexec" in disk.options:
        problem = f"{data_dir} is on a disk that is mounted with noexec, so programs in volumes may not run"
        remedy = f"run `mount -o remount,exec {shlex.quote(disk.mount)}`, and remove noexec from /etc/fstab"
        yield Finding(problem, remedy, is_fatal=False)
