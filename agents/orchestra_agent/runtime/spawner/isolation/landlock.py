"""Restricts a process's access to files with Landlock, which needs neither namespaces nor privileges.

Source: landlock(7).
"""

from __future__ import annotations

import os
import stat

from orchestra_agent.runtime.spawner.isolation import seccomp
from orchestra_agent.runtime.spawner.linux import syscalls

TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import LandlockRules

# The first versions of Landlock that control truncate(2), signals and abstract sockets, and named sockets.
_VERSION_MIN = 3
_VERSION_OF_SCOPES = 6
_VERSION_OF_SOCKETS = 9
# The values of LANDLOCK_ACCESS_FS_*.
_EXECUTE = 1 << 0
_WRITE_FILE = 1 << 1
_READ_FILE = 1 << 2
_READ_DIR = 1 << 3
_MAKE_DEVICES = 1 << 6 | 1 << 11
_TRUNCATE = 1 << 14
_RESOLVE_UNIX = 1 << 16
_OF_VERSION_MIN = (1 << 15) - 1
_OF_FILES = _EXECUTE | _WRITE_FILE | _READ_FILE | _TRUNCATE | _RESOLVE_UNIX
_READ = _EXECUTE | _READ_FILE | _READ_DIR
# The values of LANDLOCK_SCOPE_*.
_ABSTRACT_SOCKETS = 1 << 0
_SIGNALS = 1 << 1


def why_unusable(version: int, machine: str) -> str:
    """Returns why Landlock cannot confine containers, or "". `version` is 0 for a kernel without it."""
    if not version:
        return "Landlock is not enabled in its kernel"
    if version < _VERSION_MIN:
        return "Landlock needs Linux 6.2 or newer"
    if version < _VERSION_OF_SOCKETS and not seccomp.unix_socket_filter(machine):
        return f"Landlock needs a newer kernel on {machine}"
    return ""


def restrict(rules: LandlockRules, version: int, *, is_command: bool) -> None:
    """Denies this process and its children every file that the rules do not name. Raises: OSError.

    Each call makes a domain of its own. A command may send signals out of its domain, so that a hook can stop
    its container's program.
    """
    handled = _OF_VERSION_MIN | (_RESOLVE_UNIX if version >= _VERSION_OF_SOCKETS else 0)
    scopes = _ABSTRACT_SOCKETS | (0 if is_command else _SIGNALS)
    terminals = [os.ttyname(fd) for fd in (0, 1, 2) if os.isatty(fd)]
    ruleset = syscalls.landlock_ruleset(handled, scopes if version >= _VERSION_OF_SCOPES else 0)
    try:
        for paths, access in (
            (rules["listed"], _READ_DIR),
            (rules["readable"], _READ),
            (rules["read_only_volumes"], _READ | _RESOLVE_UNIX),
            ((*rules["writable"], *terminals), ~_MAKE_DEVICES),
        ):
            for path in paths:
                denied = _RESOLVE_UNIX if path in rules["without_sockets"] else 0
                _allow(ruleset, path, access & handled & ~denied)
        syscalls.forbid_new_privileges()
        syscalls.landlock_restrict(ruleset)
    finally:
        os.close(ruleset)
    if version < _VERSION_OF_SOCKETS:
        # Otherwise the spawner, or the user's systemd, would run any command for this process.
        syscalls.filter_system_calls(seccomp.unix_socket_filter(os.uname().machine))


def _allow(ruleset: int, path: str, access: int) -> None:
    try:
        fd = os.open(path, os.O_PATH | os.O_CLOEXEC)
    except OSError:
        # What cannot be opened stays denied.
        return
    try:
        if not stat.S_ISDIR(os.fstat(fd).st_mode):
            access &= _OF_FILES
        # The container may have replaced a part of a volume by a symlink.
        if access and os.readlink(f"/proc/self/fd/{fd}") == path:
            syscalls.landlock_allow(ruleset, fd, access)
    finally:
        os.close(fd)
