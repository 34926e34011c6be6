"""Mounts a machine's files, makes its namespaces, and runs its systemd as their process 1.

Arguments: the machine's folder, the host's ID of its root, then MOUNT_POINT=GROUP for each of its v1 cgroups.
It starts in a mount namespace of its own. It prints the ID of process 1, which then waits for a line,
so that the caller can plug in the network. It ends when the machine has shut down.
"""

import os
import signal
import sys
from pathlib import Path

from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.syscalls import MS_BIND, MS_REC
from tests.integration.fleet.machine_boot import bind, mount, mount_devices, mount_kernel

ID_COUNT = 65536
_NAMESPACES = (
    syscalls.CLONE_NEWNS
    | syscalls.CLONE_NEWPID
    | syscalls.CLONE_NEWNET
    | syscalls.CLONE_NEWUTS
    | syscalls.CLONE_NEWIPC
    | syscalls.CLONE_NEWCGROUP
)


def _become_root_of_user_namespace(first_id: int) -> None:
    # Only a process outside the namespace may map other IDs than its own.
    holder = os.fork()
    if holder == 0:
        syscalls.unshare(syscalls.CLONE_NEWUSER)
        signal.raise_signal(signal.SIGSTOP)
    os.waitpid(holder, os.WUNTRACED)
    try:
        for name in ("uid_map", "gid_map"):
            Path(f"/proc/{holder}/{name}").write_text(f"0 {first_id} {ID_COUNT}")
        namespace = os.open(f"/proc/{holder}/ns/user", os.O_RDONLY)
    finally:
        os.kill(holder, signal.SIGKILL)
        os.waitpid(holder, 0)
    syscalls.setns(namespace, syscalls.CLONE_NEWUSER)
    os.setgroups([])
    os.setgid(0)
    os.setuid(0)


def _become_init(groups: dict[str, str], manager: str) -> None:
    syscalls.set_parent_death_signal(signal.SIGKILL)
    sys.stdin.readline()
    # A user namespace may not pivot into a mount that it has inherited.
    syscalls.mount("root", "root", "", MS_BIND | MS_REC)
    mount("tmpfs", "root/run", "mode=755")
    mount_kernel()
    mount("cgroup2", "root/sys/fs/cgroup")
    # systemd 258 runs only on cgroup v2. The host's v1 controllers go where it does not look.
    for point in groups:
        place = f"root/run/cgroup-v1/{Path(point).name}"
        os.makedirs(place)
        bind(f"groups/{Path(point).name}", place)
    os.chdir("root")
    syscalls.pivot_root(".", ".")
    syscalls.unmount(".")
    os.chdir("/")
    os.dup2(os.open(os.devnull, os.O_RDONLY), sys.stdin.fileno())
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    os.execve("/sbin/init", ["/sbin/init"], {"container": manager})


def main(folder: str, first_id: int, groups: dict[str, str]) -> None:
    """Returns when the machine has shut down."""
    os.umask(0o022)
    os.chdir(folder)
    mount_devices()
    for point, group in groups.items():
        os.makedirs(f"groups/{Path(point).name}", exist_ok=True)
        bind(group, f"groups/{Path(point).name}")
    if first_id:
        for path in (Path("root/dev"), *Path("root/dev").rglob("*")):
            os.lchown(path, first_id, first_id)
        _become_root_of_user_namespace(first_id)
    syscalls.set_parent_death_signal(signal.SIGKILL)
    syscalls.unshare(_NAMESPACES)
    init = os.fork()
    if init == 0:
        _become_init(groups, "lxc" if first_id else "other")
    print(init, flush=True)
    os.waitpid(init, 0)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), dict(each.split("=", 1) for each in sys.argv[3:]))
