"""Sets a container's user, groups, capabilities and seccomp filter, right before exec.

Users and groups are those of the container's own /etc/passwd and /etc/group. Source: credentials(7),
capabilities(7).
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Mapping, Sequence

from orchestra_agent.runtime.spawner import seccomp
from orchestra_agent.runtime.spawner import syscalls as sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_CAPABILITIES_MAX = 64
# Compiled default filters by (capabilities, whether for an image); nearly all containers have the same.
_filters: dict[tuple[int, bool], bytes] = {}
_FILTERS_MAX = 64
_FILE_BYTES_MAX = 16 << 20


def restrict(security: Mapping[str, Any], profile: bytes) -> None:
    """Becomes the user and drops other privileges. profile: a compiled seccomp filter. Raises: OSError."""
    mask = security["capabilities"]
    if security.get("is_batch"):
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    # Once it has the container's user, other processes there could read its descriptors until exec closes
    # them.
    sys.forbid_tracing()
    privileged = os.geteuid() == 0
    if profile and security["new_privileges"] and privileged:
        # Without no_new_privs installing a filter takes CAP_SYS_ADMIN: seccomp(2).
        sys.filter_system_calls(profile)
    if privileged:
        for capability in range(_CAPABILITIES_MAX):
            if not mask >> capability & 1 and not sys.drop_from_bounding_set(capability):
                break
    # Only root keeps capabilities through exec. But with no_new_privs a program gets its file's capabilities
    # only if the process had them before.
    keeps = privileged and security.get("of_image")
    if keeps:
        sys.keep_capabilities()
        _leave_keyring()
    is_ambient = privileged and bool(mask and security.get("is_ambient"))
    if is_ambient:
        sys.keep_capabilities()
    if (_become(security) == 0 and privileged) or keeps or is_ambient:
        sys.set_capabilities(mask, is_ambient=is_ambient)
    if not security["new_privileges"]:
        sys.forbid_new_privileges()
        if profile:
            sys.filter_system_calls(profile)


def _leave_keyring() -> None:
    """Keeps the agent's keys from a container that has no seccomp filter."""
    try:
        sys.leave_session_keyring()
    except OSError as error:
        # Where the kernel has no keyrings, or a filter denies them to the agent, the container has none.
        if error.errno not in (errno.ENOSYS, errno.EPERM):
            raise


def profile_of(security: Mapping[str, Any] | None, data: str) -> bytes:
    """The compiled seccomp filter of a container, empty for none.

    data: the agent's data directory, which has Localhost profiles. Raises: OSError.
    """
    wanted = security["seccomp"] if security else ""
    if not security or not wanted:
        return b""
    if wanted == "default":
        kind = (security["capabilities"], bool(security.get("of_image")))
        if kind not in _filters:
            if len(_filters) == _FILTERS_MAX:
                _filters.clear()
            _filters[kind] = seccomp.default_filter(os.uname().machine, *kind)
        return _filters[kind]
    # Imported when it is needed, to keep the spawner small. After an upgrade of the package a running spawner
    # imports the new file: `compiled` has to stay there, as it is.
    from orchestra_agent.runtime.spawner.seccomp_profiles import compiled

    return compiled(f"{data}/{wanted}")


def use_image_user(security: dict[str, Any]) -> None:
    """Sets the ids of the image's USER[:GROUP], which may be names. Raises: OSError.

    Where a volume hides the image's accounts it also sets the groups, because containerd reads the image's.
    """
    root = None
    if security.get("hides_accounts"):
        # This is the root without the mounts in it. Before Linux 5.2 the volume's files count.
        with contextlib.suppress(OSError):
            root = sys.clone_mount("/")
    try:
        _use_ids(security, root)
        if root is not None and security["user"] is not None:
            security["group"], security["groups"] = _all_groups(security, root)
            security["named_groups"] = False
    finally:
        if root is not None:
            os.close(root)


def _use_ids(security: dict[str, Any], root: int | None) -> None:
    user, _, group = security.get("image_user", "").partition(":")
    for key, name, path in (("user", user, "/etc/passwd"), ("group", group, "/etc/group")):
        if name and security[key] is None:
            known = (fields[2] for fields in _entries(path, root) if len(fields) > 2 and fields[0] == name)
            number = name if name.isdecimal() else next(known, "0" if name == "root" else "")
            if not number.isdecimal() or int(number) >= 1 << 31:
                raise OSError(
                    errno.EINVAL, f'the image runs as {key} "{name}", which its {path} does not have'
                )
            security[key] = int(number)


def _become(security: Mapping[str, Any]) -> int:
    """Sets user and groups; the user's id. An agent without root can run containers as its own user only."""
    user = security["user"]
    group = security["group"]
    asked = user is not None or group is not None
    groups = security["groups"]
    of_devices = _device_groups(security["devices"])
    if os.geteuid() != 0:
        if asked and (user not in (None, os.geteuid()) or group not in (None, os.getegid())):
            raise _not_root(user)
        return os.geteuid()
    if user is not None:
        group, groups = _all_groups(security)
    group = os.getegid() if group is None else group
    for fd in (0, 1, 2):
        # Programs open /dev/stderr by name, also after they have given up root themselves.
        if stat.S_ISFIFO(os.fstat(fd).st_mode):
            os.fchmod(fd, 0o666)
    try:
        if not security.get("keeps_groups"):
            os.setgroups(sorted({group, *groups, *of_devices}))
    except PermissionError:
        # A user namespace with one id has no other groups, and denies setgroups: user_namespaces(7).
        if _read("/proc/self/setgroups") != b"deny\n":
            raise
    try:
        os.setresgid(group, group, group)
        if user is not None:
            for fd in (0, 1, 2):
                if os.isatty(fd) or not stat.S_ISCHR(os.fstat(fd).st_mode):
                    os.fchown(fd, user, -1)
            os.setresuid(user, user, user)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # EINVAL: the user namespace has no such id.
        raise _not_root(user) from None
    return user or 0


def _not_root(user: int | None) -> PermissionError:
    return PermissionError(1, f"this node's agent is not root and cannot run containers as user {user}")


def _device_groups(paths: Sequence[str]) -> set[int]:
    """The groups that own the devices, such as `video`."""
    found = set()
    for path in paths:
        names = [f"{path}/{name}" for name in os.listdir(path)] if os.path.isdir(path) else [path]
        found |= {os.stat(name).st_gid for name in names}
    return found


def home_of(user: int) -> str:
    """The user's home directory; / for an unknown user, as in container engines."""
    return next((f[5] for f in _entries("/etc/passwd") if len(f) > 5 and f[2] == str(user) and f[5]), "/")


def _all_groups(security: Mapping[str, Any], root: int | None = None) -> tuple[int, list[int]]:
    """(the group of a container that has a user, its further groups). root: see `_read`."""
    primary, named = _groups_of(security["user"], security.get("image_user", "").partition(":")[0], root)
    group = primary if security["group"] is None else security["group"]
    return group, [*security["groups"], *(named if security["named_groups"] else ())]


def _groups_of(user: int, wanted_name: str, root: int | None) -> tuple[int, list[int]]:
    """(the user's primary group, 0 for an unknown user; the groups that list the user by name).

    wanted_name: which user is meant, if several have this id.
    """
    found = [fields for fields in _entries("/etc/passwd", root) if len(fields) > 3 and fields[2] == str(user)]
    if not found:
        return 0, []
    name, _, _, primary, *_ = next((fields for fields in found if fields[0] == wanted_name), found[0])
    groups = (fields for fields in _entries("/etc/group", root) if len(fields) > 3 and fields[2].isdecimal())
    named = [int(fields[2]) for fields in groups if name in fields[3].split(",")]
    return int(primary) if primary.isdecimal() else 0, named


def _entries(path: str, root: int | None = None) -> list[list[str]]:
    lines = (line.strip() for line in _read(path, root).decode(errors="replace").splitlines())
    return [line.split(":") for line in lines if not line.startswith("#")]


def _read(path: str, root: int | None = None) -> bytes:
    """A file's content, empty if there is none. root: an open directory that stands for `/`."""
    path = path if root is None else path.lstrip("/")
    try:
        # In an image it may be a pipe, or a link to /dev/zero.
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK, dir_fd=root), "rb", buffering=0) as file:
            return file.read(min(os.fstat(file.fileno()).st_size or 4096, _FILE_BYTES_MAX)) or b""
    except OSError:
        return b""
