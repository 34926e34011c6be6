"""Runs a command of this machine as root under the kernel of `machine.py`, which has cgroup v2.

The guest sees this machine's files read-only. It has an empty disk for temporary files, and no network.
"""

import compileall
import os
import shlex
import signal
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from scripts.harness.tour import expect
from scripts.installer.programs import ROOT, TOOLS
from scripts.virtual import image
from scripts.virtual.machine import start_kernel

# The guest's process 1. As under systemd, the command is not in the root cgroup, and mounts are shared.
_INIT = """#!/bin/bash -e
export {variables}
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t cgroup2 none /sys/fs/cgroup
for folder in /dev/shm /run /var/log; do mount --mkdir -t tmpfs memory $folder; done
mount --mkdir -t devpts pts /dev/pts
mount --mkdir -o noinit_itable /dev/ubda $TMPDIR
mount --make-rshared /
chmod 1777 $TMPDIR
mkdir $HOME
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin; ln -s fd/1 /dev/stdout; ln -s fd/2 /dev/stderr
ip link set lo up
hostname guest
echo +cpu +cpuset +io +memory +pids >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/session
echo $$ >/sys/fs/cgroup/session/cgroup.procs
stty -onlcr
dmesg --console-level crit
cd {directory}
set +e
({wake_disks}) &
{command} </dev/null
echo $? | dd of=/dev/ubdb conv=fsync status=none
echo o >/proc/sysrq-trigger
sleep infinity
"""


def run_in_guest(command: Sequence[str], folder: Path) -> int:
    """Returns the command's exit status. `folder` is an empty one for the guest's disk. Raises: Failed."""
    # The guest cannot keep bytecode, so each of its processes would compile the product again.
    for package in ("orchestra", "agents"):
        compileall.compile_dir(ROOT / package, quiet=1)
    variables = {
        "PATH": os.environ["PATH"],
        "LANG": "C.UTF-8",
        "TMPDIR": "/run/disk",
        "HOME": "/run/disk/home",
        "ORCHESTRA_TOOLS": str(TOOLS),
    }
    script = _INIT.format(
        variables=shlex.join(f"{name}={value}" for name, value in variables.items()),
        wake_disks=image.WAKE_DISKS,
        directory=shlex.quote(os.getcwd()),
        command=shlex.join(command),
    )
    (folder / "init").write_text(script)
    (folder / "init").chmod(0o755)
    image.run("mke2fs", "-q", "-t", "ext4", "-E", "lazy_journal_init=1", str(folder / "disk"), "20G")
    # The exit status comes back on a disk of its own.
    (folder / "status").write_bytes(bytes(4096))
    disks = [f"ubd0={folder}/disk", f"ubd1={folder}/status"]
    root = ["root=/dev/root", "rootfstype=hostfs", "ro", f"init={folder}/init"]
    with start_kernel(folder, "3G", [*disks, *root]) as kernel:
        try:
            kernel.wait()
        finally:
            with suppress(ProcessLookupError):
                os.killpg(kernel.pid, signal.SIGKILL)
    status = (folder / "status").read_text().rstrip("\0")
    expect(status, "the kernel has ended before the command")
    return int(status)
