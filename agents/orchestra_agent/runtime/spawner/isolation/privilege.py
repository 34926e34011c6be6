"""Sets a container's user, groups, capabilities and seccomp filter, right before exec.

Users and groups are those of the container's own /etc/passwd and /etc/group. The fields of a line are
name:password:uid:gid:comment:home:shell in the first, and name:password:gid:members in the second.

Source: credentials(7), capabilities(7).
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from collections.abc import Sequence

from orchestra_agent.runtime.spawner.isolation import seccomp
from orchestra_agent.runtime.spawner.linux import syscalls

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import SecuritySettings

# The number of bits in a mask of capabilities.
_CAPABILITIES_MAX = 64
# A cache of compiled default seccomp filters, by the values of `capabilities` and `of_image`. The filter for
# a container with an image denies more system calls.
_filters: dict[tuple[int, bool], bytes] = {}
_CACHED_FILTERS_MAX = 64
# The most bytes that are read of a container's /etc/passwd or /etc/group.
_FILE_BYTES_MAX = 16 << 20


def restrict(security: SecuritySettings, seccomp_filter: bytes) -> None:
    """Switches to the container's user, drops privileges and installs the filter, if any. Raises: OSError."""
    mask = security["capabilities"]
    if security["is_batch"]:
        os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))
    # Between the switch of user and exec, other processes of the container's user could open this process's
    # file descriptors through /proc. Clearing the "dumpable" attribute with prctl(2) prevents that.
    syscalls.forbid_tracing()
    is_root = os.geteuid() == 0
    if seccomp_filter and security["new_privileges"] and is_root:
        # Without no_new_privs, installing a filter takes CAP_SYS_ADMIN (see seccomp(2)). So it has to happen
        # before the capabilities are dropped.
        syscalls.filter_system_calls(seccomp_filter)
    if is_root:
        for capability in range(_CAPABILITIES_MAX):
            # The call returns False for a number beyond the last capability that the kernel knows.
            if not mask >> capability & 1 and not syscalls.drop_from_bounding_set(capability):
                break
    # Switching from root to another user clears the capabilities, unless `keep_capabilities`
    # (PR_SET_KEEPCAPS) is called first. An image's program may have file capabilities (setcap). Under
    # no_new_privs, it gets them at exec only if the process has them already, so they must survive the
    # switch. After exec, a non-root user has only those file capabilities, or the ambient capabilities.
    keeps_capabilities = is_root and security["of_image"]
    if keeps_capabilities:
        syscalls.keep_capabilities()
        # This is unrelated to capabilities, but applies to the same containers.
        _leave_keyring()
    is_ambient = is_root and bool(mask and security["is_ambient"])
    if is_ambient:
        syscalls.keep_capabilities()
    user = _switch_user(security)
    if (user == 0 and is_root) or keeps_capabilities or is_ambient:
        syscalls.set_capabilities(mask, is_ambient=is_ambient)
    if not security["new_privileges"]:
        syscalls.forbid_new_privileges()
        if seccomp_filter:
            syscalls.filter_system_calls(seccomp_filter)


def _leave_keyring() -> None:
    """Hides the agent's kernel keyring, which a container without a seccomp filter could read."""
    try:
        syscalls.leave_session_keyring()
    except OSError as error:
        # There is nothing to hide if the kernel has no keyrings, or if the agent itself runs under a seccomp
        # filter that denies them.
        if error.errno not in (errno.ENOSYS, errno.EPERM):
            raise


def profile_of(security: SecuritySettings | None, data_directory: str) -> bytes:
    """Returns a container's compiled seccomp filter, or b"" for none. Raises: OSError.

    Profiles of the type Localhost are below the agent's data directory.
    """
    if not security or not security["seccomp"]:
        return b""
    if security["seccomp"] == "default":
        key = (security["capabilities"], security["of_image"])
        if key not in _filters:
            if len(_filters) == _CACHED_FILTERS_MAX:
                _filters.clear()
            _filters[key] = seccomp.default_filter(os.uname().machine, *key)
        return _filters[key]
    # Imported late, to save the spawner's memory. After an upgrade on disk, a running spawner of the old
    # release imports the new release's module here. So the function `compiled` must keep its module, its name
    # and its signature.
    from orchestra_agent.runtime.spawner.seccomp_profiles import compiled

    return compiled(f"{data_directory}/{security['seccomp']}")


def use_image_user(security: SecuritySettings) -> None:
    """Fills in a missing user and group from the image's USER[:GROUP], which may be names. Raises: OSError.

    If a volume covers the image's /etc/passwd or /etc/group, it also fills in the supplementary groups now,
    from the image's own files, as containerd does.
    """
    root_fd = None
    if security["hides_accounts"]:
        # open_tree(2) clones the root mount without the volumes that are mounted in it. Before Linux 5.2 that
        # fails, and /etc/passwd and /etc/group are read with the volumes mounted over them.
        with contextlib.suppress(OSError):
            root_fd = syscalls.clone_mount("/")
    try:
        user_name, _, group_name = security["image_user"].partition(":")
        if user_name and security["user"] is None:
            security["user"] = _resolve_id("user", user_name, "/etc/passwd", root_fd)
        if group_name and security["group"] is None:
            security["group"] = _resolve_id("group", group_name, "/etc/group", root_fd)
        if security["group_names"]:
            named = (_resolve_id("group", name, "/etc/group", root_fd) for name in security["group_names"])
            security["groups"] = [*security["groups"], *named]
        if root_fd is not None and security["user"] is not None:
            security["group"], security["groups"] = _all_groups(security["user"], security, root_fd)
            # The groups that list the user in /etc/group are now in `groups`, and are not looked up again.
            security["named_groups"] = False
    finally:
        if root_fd is not None:
            os.close(root_fd)


def _resolve_id(kind: str, name: str, path: str, root_fd: int | None) -> int:
    """Returns the id for the name or number of a user or a group. `path` is the file to look it up in."""
    matches = (fields[2] for fields in _entries(path, root_fd) if len(fields) > 2 and fields[0] == name)
    number = name if name.isdecimal() else next(matches, "0" if name == "root" else "")
    if not number.isdecimal() or int(number) >= 1 << 31:
        raise OSError(errno.EINVAL, f'the image\'s {path} has no {kind} "{name}"')
    return int(number)


def _switch_user(security: SecuritySettings) -> int:
    """Sets the user and the groups, and returns the uid. Only root can change them."""
    user = security["user"]
    group = security["group"]
    groups = security["groups"]
    device_groups = _device_groups(security["devices"])
    if os.geteuid() != 0:
        if user not in (None, os.geteuid()) or group not in (None, os.getegid()):
            raise _not_root(user)
        return os.geteuid()
    if user is not None:
        group, groups = _all_groups(user, security)
    group = os.getegid() if group is None else group
    for fd in (0, 1, 2):
        # Opening /dev/stdout or /dev/stderr reopens the pipe, which checks its permissions. Allow all users,
        # because the container's program may switch to yet another user.
        if stat.S_ISFIFO(os.fstat(fd).st_mode):
            os.fchmod(fd, 0o666)
    try:
        if not security["keeps_groups"]:
            os.setgroups(sorted({group, *groups, *device_groups}))
    except PermissionError:
        # An unprivileged user namespace that maps only one uid and gid denies setgroups: user_namespaces(7).
        if _read("/proc/self/setgroups") != b"deny\n":
            raise
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        raise _unmapped(f"group {max(group, *groups, 0)}") from None
    try:
        os.setresgid(group, group, group)
        if user is not None:
            # Makes the user the owner of stdin, stdout and stderr, except for a device such as /dev/null.
            for fd in (0, 1, 2):
                if os.isatty(fd) or not stat.S_ISCHR(os.fstat(fd).st_mode):
                    os.fchown(fd, user, -1)
            os.setresuid(user, user, user)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        # EINVAL means that the user namespace has no such id.
        has_one_id = _read("/proc/self/uid_map").split()[2:] == [b"1"]
        raise (_not_root(user) if has_one_id else _unmapped(f"user {user} or group {group}")) from None
    return user or 0


def _not_root(user: int | None) -> PermissionError:
    return PermissionError(
        errno.EPERM, f"this node's agent is not root and cannot run containers as user {user}"
    )


def _unmapped(ids: str) -> PermissionError:
    return PermissionError(
        errno.EPERM,
        f"this node has no {ids}: use a lower id, or give the node more ids (rootless: /etc/subuid and "
        "/etc/subgid; Proxmox: lxc.idmap; Incus: security.idmap.size)",
    )


def _device_groups(paths: Sequence[str]) -> set[int]:
    """Returns the groups that own the devices, such as `video`."""
    groups = set()
    for path in paths:
        names = [f"{path}/{name}" for name in os.listdir(path)] if os.path.isdir(path) else [path]
        groups |= {os.stat(name).st_gid for name in names}
    return groups


def home_of(user: int) -> str:
    """Returns the user's home directory, or / for an unknown user, as container engines do."""
    for fields in _entries("/etc/passwd"):
        if len(fields) > 5 and fields[2] == str(user) and fields[5]:
            return fields[5]
    return "/"


def _all_groups(user: int, security: SecuritySettings, root_fd: int | None = None) -> tuple[int, list[int]]:
    """Returns a container's primary and supplementary groups. For `root_fd` see `_read`."""
    primary, named = _groups_of(user, security["image_user"].partition(":")[0], root_fd)
    group = primary if security["group"] is None else security["group"]
    return group, [*security["groups"], *(named if security["named_groups"] else ())]


def _groups_of(user: int, wanted_name: str, root_fd: int | None) -> tuple[int, list[int]]:
    """Returns the user's primary group (0 for an unknown user), and the groups that list the user by name.

    `wanted_name` selects the user if several have this id.
    """
    passwd_entries = _entries("/etc/passwd", root_fd)
    users = [fields for fields in passwd_entries if len(fields) > 3 and fields[2] == str(user)]
    if not users:
        return 0, []
    name, _, _, primary, *_ = next((fields for fields in users if fields[0] == wanted_name), users[0])
    group_entries = _entries("/etc/group", root_fd)
    groups = (fields for fields in group_entries if len(fields) > 3 and fields[2].isdecimal())
    named = [int(fields[2]) for fields in groups if name in fields[3].split(",")]
    return int(primary) if primary.isdecimal() else 0, named


def _entries(path: str, root_fd: int | None = None) -> list[list[str]]:
    """Returns the fields of each line of a file like /etc/passwd."""
    lines = (line.strip() for line in _read(path, root_fd).decode(errors="replace").splitlines())
    return [line.split(":") for line in lines if not line.startswith("#")]


def _read(path: str, root_fd: int | None = None) -> bytes:
    """Returns a file's content, or b"" on any error. `root_fd` is an open directory that stands for `/`."""
    path = path if root_fd is None else path.lstrip("/")
    try:
        # In an image, the file may be a pipe, or a symlink to /dev/zero.
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK, dir_fd=root_fd), "rb", buffering=0) as file:
            return file.read(min(os.fstat(file.fileno()).st_size or 4096, _FILE_BYTES_MAX)) or b""
    except OSError:
        return b""
