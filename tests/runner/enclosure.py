"""Runs a function in a forked process that has network, PID and mount namespaces of its own.

Whatever the function leaves behind (processes, ports, routes, nftables rules, mounts, named network namespaces)
is in those namespaces. The kernel removes it when the function returns or the test run dies, however it dies.
An ordinary user gets the namespaces inside a user namespace, as the same user and without capabilities.
Source: pid_namespaces(7), user_namespaces(7).
"""

import os
import signal
import sys
import traceback
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path
from typing import NoReturn

from orchestra_agent.network.kernel import netns
from orchestra_agent.runtime.spawner.linux import syscalls

_NAMED_NETWORKS = "/run/netns"


def start(work: Callable[[], None], *, namespaces: bool) -> int:
    """Forks a process that runs `work`, and returns its pid, which is also the id of its process group.

    The process has a session of its own, and with it a fair share of the processor: Linux' autogroups divide
    the processor between sessions, and each master, agent and container has one. Source: sched(7).
    """

    def enclose() -> int:
        os.setsid()
        if not namespaces:
            syscalls.set_parent_death_signal(signal.SIGKILL)
            return _run(work)
        _unshare()
        syscalls.set_parent_death_signal(signal.SIGKILL)
        # Only the children of this process are in the new PID namespace.
        return _reap_until(_fork(lambda: _be_init(work)))

    return _fork(enclose)


@cache
def has_namespaces() -> bool:
    """Tries whether this user may make the namespaces. Containers and some distributions forbid it."""

    def attempt() -> int:
        sys.stderr = open(os.devnull, "w")  # noqa: SIM115 - it lasts as long as this process
        return _reap_until(start(lambda: None, namespaces=True))

    return os.waitpid(_fork(attempt), 0)[1] == 0


def _unshare() -> None:
    user, group = os.geteuid(), os.getegid()
    if user != 0:
        syscalls.unshare(syscalls.CLONE_NEWUSER)
        maps = {"setgroups": "deny", "uid_map": f"{user} {user} 1", "gid_map": f"{group} {group} 1"}
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    syscalls.unshare(syscalls.CLONE_NEWNS | syscalls.CLONE_NEWPID)


def _be_init(work: Callable[[], None]) -> int:
    """Runs as PID 1 of the namespace: prepares it, starts `work`, and reaps orphans until `work` ends."""
    syscalls.set_parent_death_signal(signal.SIGKILL)
    syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
    syscalls.mount("proc", "/proc", "proc", syscalls.MS_NOSUID | syscalls.MS_NODEV | syscalls.MS_NOEXEC)
    # Containers count their processes from 1 too, and tests must be able to tell the two apart.
    with suppress(OSError):
        Path("/proc/sys/kernel/ns_last_pid").write_text("1000")
    # The stack is never closed: this process stays in the new network until it exits.
    stay = ExitStack()
    stay.enter_context(netns.entered(None))
    if os.geteuid() == 0:
        os.makedirs(_NAMED_NETWORKS, exist_ok=True)
        syscalls.mount("netns", _NAMED_NETWORKS, "tmpfs")
    else:
        syscalls.set_capabilities(0)
    os._exit(_reap_until(_fork(lambda: _run(work))))


def _run(work: Callable[[], None]) -> int:
    work()
    return 0


def _reap_until(pid: int) -> int:
    """Reaps children until `pid` has ended, and returns its status as a shell would. Ctrl-C is for `pid`."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    while True:
        ended, status = os.wait()
        if ended == pid:
            code = os.waitstatus_to_exitcode(status)
            return code if code >= 0 else 128 - code


def _fork(main: Callable[[], int]) -> int:
    return os.fork() or _exit_with(main)


def _exit_with(main: Callable[[], int]) -> NoReturn:
    """Ends a forked process without letting it return into the code of its parent."""
    code = 1
    try:
        code = main()
    except Exception:  # noqa: BLE001 - it is printed, and the exit status tells the parent
        traceback.print_exc()
    finally:
        os._exit(code)
