"""Confines a container's program with an AppArmor profile. Source: aa_change_onexec(2)."""

import errno
import os

# Since Linux 5.8, each security module has a directory of its own. Older kernels have only the second file.
_FILES = ("/proc/self/attr/apparmor/exec", "/proc/self/attr/exec")


def confine_next_program(profile: str) -> None:
    """Makes the kernel apply the profile at this process's next exec. Raises: OSError.

    Call it while the process still sees the node's /proc, before it enters the container's file system.
    There, a mount could cover the file in /proc to which this function writes.
    """
    fd = os.open(next(filter(os.path.exists, _FILES), _FILES[0]), os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, f"exec {profile}".encode())
    except FileNotFoundError:
        raise OSError(errno.ENOENT, f"apparmor profile not found {profile}: load it on the node") from None
    finally:
        os.close(fd)
