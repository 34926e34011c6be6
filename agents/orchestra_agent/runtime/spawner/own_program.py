"""Makes the spawner, the process that starts containers, run from a read-only mount of its interpreter.

Until its exec, a container's process is a copy of the spawner, so an image can make it run /proc/self/exe,
which is the node's Python. Through that link, root in the container could then change the file's mode, owner
or content. Source: CVE-2019-5736.
"""

# Agents of version 0.5.0 call `protect_at_start` from this path, so neither may be moved or renamed.

import functools
import os
import sys

from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.linux import syscalls


@functools.cache
def path() -> str:
    """Returns the path of the interpreter's file, which is also the mount point."""
    return os.path.realpath(sys.executable)


def protect(*, has_own_mounts: bool) -> None:
    """Mounts the interpreter read-only, and executes this process's command line again from that mount.

    Returns if the interpreter is read-only already, or if this cannot be done. `has_own_mounts` says whether
    the process has its own mount namespace already.
    """
    program = path()
    # Root of the host (not only of a user namespace) can change any file. Root in an ordinary user's user
    # namespace can change only that user's files, such as a Python that uv installed.
    can_change = syscalls.is_host_root() or os.geteuid() == os.stat(program).st_uid == 0
    if os.statvfs(program).f_flag & os.ST_RDONLY or not can_change:
        return
    try:
        if not has_own_mounts:
            # Gives this process its own mount namespace.
            namespaces.enter_own()
        syscalls.mount(program, program, "", syscalls.MS_BIND)
        syscalls.mount_read_only(program)
        os.execv(sys.executable, sys.orig_argv)
    except OSError as error:
        # If the node itself is a container, root may be unable to mount. This must not be fatal: during an
        # upgrade the spawner already has containers, which would all end if it exited.
        print(f"cannot run from a read-only mount of {program}: {error}", file=sys.stderr, flush=True)


def protect_at_start(arguments: list[str]) -> None:
    """Calls `protect` for a new spawner, before the spawner imports the rest of its code.

    `arguments` is the spawner's command line, which `main.py` describes. Modes other than "start" belong to
    an upgrade. The runtime "host" runs containers without namespaces.
    """
    mode = arguments[1]
    if mode == "start":
        runtime = arguments[4]
        if runtime != "host":
            protect(has_own_mounts=False)
