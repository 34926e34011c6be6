"""Makes the spawner run from a read-only mount of its interpreter.

Until its exec, a container's process is a copy of the spawner, so its /proc/self/exe is the node's Python. An
image can make the process run that file, for example with the entrypoint `#!/proc/self/exe`. Through that
link, root in the container could then change the file's mode, owner or content. Source: CVE-2019-5736.
"""

# Do not move or rename this module or `protect_at_start`. The last release's agent may still be running
# after this version is installed, and it uses both names when it starts a spawner.

import functools
import os
import sys

from orchestra_agent.runtime.spawner.isolation import namespaces
from orchestra_agent.runtime.spawner.linux import syscalls

# What stat(2) reports for an owner that the user namespace does not map.
_UNMAPPED_UID = 65534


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
    # Whether root in a container could change the file. In a user namespace, it can if the owner is mapped.
    can_change = syscalls.is_host_root() or (os.geteuid() == 0 and os.stat(program).st_uid != _UNMAPPED_UID)
    if os.statvfs(program).f_flag & os.ST_RDONLY or not can_change:
        return
    try:
        if not has_own_mounts:
            namespaces.enter_own()
        syscalls.mount(program, program, "", syscalls.MS_BIND)
        syscalls.mount_read_only(program)
        os.execv(sys.executable, sys.orig_argv)
    except OSError as error:
        # If the node itself is a container, root may be unable to mount. This must not be fatal: an
        # upgraded spawner also calls this function, and its running containers would end if it exited.
        print(f"cannot run from a read-only mount of {program}: {error}", file=sys.stderr, flush=True)


def protect_at_start(arguments: list[str]) -> None:
    """Calls `protect` for a new spawner, before the spawner imports the rest of its code.

    `arguments` is the spawner's command line, which has its mode and its container runtime. The mode is
    "start" for a new spawner. The other modes belong to the upgrade of a running spawner, for which `main.py`
    calls `protect`. The runtime "host" is not protected: it runs containers as plain processes, without Linux
    namespaces.
    """
    mode = arguments[1]
    if mode == "start":
        runtime = arguments[4]
        if runtime != "host":
            protect(has_own_mounts=False)
