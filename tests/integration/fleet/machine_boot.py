"""Process 1 of a test machine: mounts its files and becomes its init.

Arguments: the machine's folder, then MOUNT_POINT=GROUP for each of its control groups.
"""

import os
import stat
import sys

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.syscalls import MS_BIND, MS_RDONLY, MS_REMOUNT

DEVICES = {"null": (1, 3), "zero": (1, 5), "full": (1, 7), "random": (1, 8), "urandom": (1, 9), "tty": (5, 0)}
LINKS = {"ptmx": "pts/ptmx", "fd": "/proc/self/fd", "stdin": "fd/0", "stdout": "fd/1", "stderr": "fd/2"}


def mount(kind: str, place: str, options: str = "", flags: int = 0) -> None:
    os.makedirs(place, exist_ok=True)
    syscalls.mount(kind, place, kind, flags, options)


def bind(source: str, place: str, flags: int = 0) -> None:
    syscalls.mount(source, place, "", MS_BIND)
    syscalls.mount("", place, "", MS_BIND | MS_REMOUNT | flags)


def mount_devices() -> None:
    mount("tmpfs", "root/dev", "mode=755")
    for name, numbers in DEVICES.items():
        os.mknod(f"root/dev/{name}", stat.S_IFCHR, os.makedev(*numbers))
        os.chmod(f"root/dev/{name}", 0o666)
    # For wireguard-go.
    os.mkdir("root/dev/net")
    os.mknod("root/dev/net/tun", stat.S_IFCHR | 0o600, os.makedev(10, 200))
    for name, target in LINKS.items():
        os.symlink(target, f"root/dev/{name}")
    mount("devpts", "root/dev/pts", "newinstance,ptmxmode=666")
    mount("tmpfs", "root/dev/shm")


def mount_kernel() -> None:
    """Of the kernel's settings only the network's are the machine's own. The others are read-only."""
    mount("proc", "root/proc")
    bind("root/proc/sys", "root/proc/sys", MS_RDONLY)
    bind("root/proc/sys/net", "root/proc/sys/net")
    if os.path.exists("root/proc/sysrq-trigger"):
        bind("root/proc/sysrq-trigger", "root/proc/sysrq-trigger", MS_RDONLY)
    bind("boot_id", "root/proc/sys/kernel/random/boot_id", MS_RDONLY)
    mount("sysfs", "root/sys", flags=MS_RDONLY)


def mount_groups(groups: list[str]) -> None:
    mount("tmpfs", "root/sys/fs/cgroup", "mode=755")
    for each in groups:
        point, _, group = each.partition("=")
        os.makedirs(f"root{point}", exist_ok=True)
        bind(group, f"root{point}")


def main(folder: str, *groups: str) -> None:
    # The test process knows this one by its number in the real /proc.
    print(os.readlink("/proc/self"), flush=True)
    os.umask(0o022)
    os.chdir(folder)
    # Without "volatile", each power-off would sync the whole real disk.
    mount("overlay", "root", "lowerdir=/,upperdir=upper,workdir=work,index=off,volatile")
    # An overlay can hold neither the writable layers of pods nor the whiteouts of images.
    bind("var", "root/var")
    mount("tmpfs", "root/run", "mode=755")
    checkout = os.path.realpath(f"{__file__}/../../../..")
    if not os.path.exists(f"root{checkout}/tests"):
        os.makedirs(f"root{checkout}", exist_ok=True)
        bind(checkout, f"root{checkout}", MS_RDONLY)
    # During `./scripts/test --coverage`, the product writes its coverage here. The overlay would keep it to itself.
    hits = f"{checkout}/build/coverage/hits"
    if os.path.exists(hits):
        bind(hits, f"root{hits}")
    mount_devices()
    mount_kernel()
    mount_groups(list(groups))
    os.chdir("root")
    syscalls.pivot_root(".", ".")
    syscalls.unmount(".")
    os.chdir("/")
    os.execlp("env", "env", "--default-signal", "/usr/sbin/init")


if __name__ == "__main__":
    main(*sys.argv[1:])
