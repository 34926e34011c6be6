"""Runs the spawner from a read-only mount of its interpreter.

Until its exec a container's process is a copy of the spawner, so an image can have it run /proc/self/exe: the
node's Python. Through that link root in the container could then change the file's mode, owner or content.
Source: CVE-2019-5736.
"""

import functools
import os
import sys

from orchestra_agent.runtime.spawner import namespaces, syscalls


@functools.cache
def path() -> str:
    """The interpreter's file, where the mount is."""
    return os.path.realpath(sys.executable)


def protect(*, has_own_mounts: bool) -> None:
    """Starts this process anew from such a mount. Returns once that is done, or where it cannot be done.

    has_own_mounts: whether the process has its own mount namespace already.
    """
    program = path()
    # Root of an ordinary user's namespace can change only that user's files, such as a Python of uv.
    can_change = syscalls.is_host_root() or os.geteuid() == os.stat(program).st_uid == 0
    if os.statvfs(program).f_flag & os.ST_RDONLY or not can_change:
        return
    try:
        if not has_own_mounts:
            namespaces.enter_own()
        syscalls.mount(program, program, "", syscalls.MS_BIND)
        syscalls.mount_read_only(program)
        os.execv(sys.executable, sys.orig_argv)
    except OSError as error:
        # Root in a container may be unable to mount. In an upgrade, an exit would end every container.
        print(f"cannot run from a read-only mount of {program}: {error}", file=sys.stderr, flush=True)


def protect_at_start(arguments: list[str]) -> None:
    """Calls `protect` for a new spawner with these arguments, before it has imported all of its code."""
    if arguments[1] == "start" and arguments[4] != "host":
        protect(has_own_mounts=False)
