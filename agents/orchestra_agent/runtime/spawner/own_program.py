"""Runs the spawner from a read-only mount of its interpreter.

Until its exec a container's process is a copy of the spawner, so an image can have it run /proc/self/exe: the
node's Python. Through that link root in the container could then change the file's mode, owner or content.
Source: CVE-2019-5736.
"""

import contextlib
import os
import sys

from orchestra_agent.runtime.spawner import syscalls

# Tells the next program of this process where the mount is.
_MOUNTED = "ORCHESTRA_SPAWNER_MOUNTED"


def protect(*, has_own_mounts: bool) -> None:
    """Starts this process anew from such a mount. Returns once that is done, or where it cannot be done.

    has_own_mounts: whether the process has its own mount namespace already.
    """
    if program := os.environ.pop(_MOUNTED, ""):
        # The running program keeps the mount alive, and containers need not see it.
        syscalls.unmount(program)
        return
    if os.statvfs("/proc/self/exe").f_flag & os.ST_RDONLY or not syscalls.is_host_root():
        return
    program = os.path.realpath(sys.executable)
    # Root in a container may be unable to mount. Then containers get no namespaces either.
    with contextlib.suppress(PermissionError):
        if not has_own_mounts:
            syscalls.unshare(syscalls.CLONE_NEWNS)
            syscalls.mount("", "/", "", syscalls.MS_SLAVE | syscalls.MS_REC)
        syscalls.mount(program, program, "", syscalls.MS_BIND)
        syscalls.mount_read_only(program)
        os.execve(sys.executable, sys.orig_argv, {**os.environ, _MOUNTED: program})


def protect_at_start(arguments: list[str]) -> None:
    """Calls `protect` for a new spawner with these arguments, before it has imported all of its code."""
    if arguments[1] == "start" and arguments[4] != "host":
        protect(has_own_mounts=False)
