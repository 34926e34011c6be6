"""Linux system calls that Python's standard library lacks, through ctypes. Most raise OSError on failure.

Some are missing only in certain Pythons: os.unshare and os.setns before 3.12, and memfd_create and the pidfd
calls in builds for old Linux systems, such as those of the conda package manager.
"""

import ctypes
import errno
import os
import struct

from orchestra_agent.runtime.spawner.linux import mountinfo

CLONE_FS = 0x00000200
CLONE_NEWNS = 0x00020000
CLONE_NEWCGROUP = 0x02000000
CLONE_NEWUTS = 0x04000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWUSER = 0x10000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

MS_RDONLY = 0x1
MS_NOSUID = 0x2
MS_NODEV = 0x4
MS_NOEXEC = 0x8
MS_REMOUNT = 0x20
MS_BIND = 0x1000
MS_MOVE = 0x2000
MS_REC = 0x4000
MS_PRIVATE = 0x40000
MS_SLAVE = 0x80000
MS_SHARED = 0x100000
MS_STRICTATIME = 0x1000000
MS_NOSUID_NODEV_NOEXEC = MS_NOSUID | MS_NODEV | MS_NOEXEC
MNT_DETACH = 0x2

# Bits in a mask of capabilities.
CAP_NET_ADMIN = 1 << 12
CAP_SYS_ADMIN = 1 << 21
CAP_SYS_RESOURCE = 1 << 24

_NS_GET_USERNS = 0xB701
_MCL_CURRENT = 1
_MCL_ONFAULT = 4
_PR_SET_PDEATHSIG = 1
_PR_SET_DUMPABLE = 4
_PR_SET_KEEPCAPS = 8
_PR_SET_NAME = 15
_PR_SET_SECCOMP = 22
_PR_CAPBSET_DROP = 24
_PR_SET_CHILD_SUBREAPER = 36
_PR_SET_NO_NEW_PRIVS = 38
_PR_CAP_AMBIENT = 47
_PR_CAP_AMBIENT_RAISE = 2
_SECCOMP_MODE_FILTER = 2
_CAPABILITY_VERSION_3 = 0x20080522
# These have the same number on every architecture.
_SYS_OPEN_TREE = 428
_SYS_MOVE_MOUNT = 429
_SYS_MOUNT_SETATTR = 442
_SYS_PIDFD_SEND_SIGNAL = 424
_SYS_PIDFD_OPEN = 434
_SYS_LANDLOCK_CREATE_RULESET = 444
_SYS_LANDLOCK_ADD_RULE = 445
_SYS_LANDLOCK_RESTRICT_SELF = 446
_LANDLOCK_CREATE_RULESET_VERSION = 1
_LANDLOCK_RULE_PATH_BENEATH = 1
_SYS_PIDFD_GETFD = 438
# Maps prefixes of `uname -m` to the system call's numbers for (32-bit programs, 64-bit programs).
_SYS_BPF = {("x86_64", "i686"): (357, 321), ("aarch64", "arm"): (386, 280), ("riscv",): (280, 280)}
_SYS_KEYCTL = {("x86_64", "i686"): (288, 250), ("aarch64", "arm"): (311, 219), ("riscv",): (219, 219)}
_SYS_STATX = {("x86_64", "i686"): (383, 332), ("aarch64", "arm"): (397, 291), ("riscv",): (291, 291)}
_STATX_BTIME = 0x800
_SYS_SECCOMP = {("x86_64", "i686"): (354, 317), ("aarch64", "arm"): (383, 277), ("riscv",): (277, 277)}
_SECCOMP_SET_MODE_FILTER = 1
# SECCOMP_FILTER_FLAG_NEW_LISTENER, and SPEC_ALLOW, without which kernels before 5.16 slow the process down.
_SECCOMP_LISTENER_FLAGS = 8 | 4
_KEYCTL_JOIN_SESSION_KEYRING = 1
_BPF_PROG_LOAD = 5
_BPF_PROG_ATTACH = 8
_BPF_PROG_TYPE_CGROUP_DEVICE = 15
_BPF_CGROUP_DEVICE = 6
_BPF_F_ALLOW_MULTI = 2
_MFD_CLOEXEC = 1
_MFD_EXEC = 0x10
_AT_FDCWD = -100
_OPEN_TREE_CLONE = 1
_MOVE_MOUNT_F_EMPTY_PATH = 4
_AT_EMPTY_PATH = 0x1000
_AT_RECURSIVE = 0x8000
_MOUNT_ATTR_IDMAP = 0x100000

_libc = ctypes.CDLL(None, use_errno=True)
_libc.mount.argtypes = (
    ctypes.c_char_p,
    ctypes.c_char_p,
    ctypes.c_char_p,
    ctypes.c_ulong,
    ctypes.c_char_p,
)
_libc.umount2.argtypes = (ctypes.c_char_p, ctypes.c_int)
_libc.prctl.argtypes = (ctypes.c_int, ctypes.c_ulong, ctypes.c_ulong, ctypes.c_ulong, ctypes.c_ulong)
_libc.ptrace.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)
_libc.pivot_root.argtypes = (ctypes.c_char_p, ctypes.c_char_p)
_libc.sethostname.argtypes = (ctypes.c_char_p, ctypes.c_size_t)
_libc.capget.argtypes = (ctypes.c_char_p, ctypes.c_char_p)
_libc.capset.argtypes = (ctypes.c_char_p, ctypes.c_char_p)

# The buffer that capget(2) fills. It is created at import time, to keep that work out of a container's start.
_capabilities = ctypes.create_string_buffer(24)


def _check(result: int, what: str) -> None:
    """Raises OSError for the current errno if `result` is negative."""
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def is_host_root() -> bool:
    """Whether this process is root in the initial user namespace, which root in a system container is not.

    Use it for what has no namespace, such as device files, trusted.* attributes and the kernel's limits.
    """
    if os.geteuid() != 0:
        return False
    with open("/proc/self/uid_map", "rb") as ranges:
        return ranges.read().split() == [b"0", b"0", b"4294967295"]


def owns_namespace(kind: str, capabilities: int = CAP_SYS_ADMIN) -> bool:
    """Whether this process is root, with `capabilities`, over its namespace /proc/self/ns/KIND."""
    if is_host_root():
        return True
    if os.geteuid() != 0 or effective_capabilities() & capabilities != capabilities:
        return False
    namespace = os.open(f"/proc/self/ns/{kind}", os.O_RDONLY | os.O_CLOEXEC)
    # This fails if the owner is a user namespace above this process's. Source: ioctl_ns(2).
    owner = _libc.ioctl(namespace, _NS_GET_USERNS)
    os.close(namespace)
    if owner < 0:
        return False
    os.close(owner)
    return True


def owns_mounts() -> bool:
    """Whether the agent may mount on the machine, and its spawner can reach those mounts through /proc."""
    # Unless the spawner owns the PID namespace, it makes its own, in which the agent is not visible.
    return owns_namespace("mnt") and owns_namespace("pid")


def effective_capabilities() -> int:
    """Returns the mask of the capabilities 0 to 31 that this thread has in its user namespace."""
    sets = ctypes.create_string_buffer(24)
    _check(_libc.capget(struct.pack("<Ii", _CAPABILITY_VERSION_3, 0), sets), "capget")
    return int.from_bytes(sets.raw[:4], "little")


def advise(start: int, length: int, advice: int) -> None:
    """Calls madvise(2). Errors are ignored, because advice is optional."""
    _libc.madvise(ctypes.c_void_p(start), ctypes.c_size_t(length), advice)


def lock_used_pages() -> None:
    """Keeps the pages that this process uses in memory, if its privileges and limits allow that."""
    _libc.mlockall(_MCL_CURRENT | _MCL_ONFAULT)


def resident_pages(start: int, length: int) -> bytes:
    """Calls mincore(2). Returns a byte for each page, which is 0 unless the page is in memory."""
    residency = ctypes.create_string_buffer(length // os.sysconf("SC_PAGE_SIZE"))
    _libc.mincore(ctypes.c_void_p(start), ctypes.c_size_t(length), residency)
    return residency.raw


def pidfd_open(pid: int) -> int:
    """Returns a file descriptor of a process, which becomes readable when the process has ended."""
    fd: int = _libc.syscall(_SYS_PIDFD_OPEN, ctypes.c_long(pid), ctypes.c_long(0))
    _check(fd, "pidfd_open")
    return fd


def duplicate_from(pid: int, fd: int) -> int:
    """Returns a duplicate of another process's file descriptor. That takes the right to trace the process."""
    pidfd = pidfd_open(pid)
    try:
        duplicate: int = _libc.syscall(_SYS_PIDFD_GETFD, *map(ctypes.c_long, (pidfd, fd, 0)))
        _check(duplicate, "pidfd_getfd")
    finally:
        os.close(pidfd)
    return duplicate


def pidfd_send_signal(fd: int, signal: int) -> None:
    """Signals a process by its pidfd. Unlike kill, it never reaches a later process with the same pid."""
    arguments = ctypes.c_long(fd), ctypes.c_long(signal), None, ctypes.c_long(0)
    _check(_libc.syscall(_SYS_PIDFD_SEND_SIGNAL, *arguments), "pidfd_send_signal")


def memfd_create(name: str, *, executable: bool = False) -> int:
    """Returns the descriptor of a new file in memory, which is closed on exec."""
    fd: int = _libc.memfd_create(name.encode(), _MFD_CLOEXEC | (_MFD_EXEC if executable else 0))
    if fd < 0 and executable and ctypes.get_errno() == errno.EINVAL:
        # Before Linux 6.3, the flag does not exist, and every such file is executable.
        return memfd_create(name)
    _check(fd, "memfd_create")
    return fd


def unshare(flags: int) -> None:
    """Moves the caller (for CLONE_NEWPID: its next children) into new namespaces."""
    _check(_libc.unshare(flags), "unshare")


def setns(fd: int, namespace_type: int) -> None:
    """Enters the namespace behind an open /proc/<pid>/ns file. The type is a CLONE_NEW* constant."""
    _check(_libc.setns(fd, namespace_type), "setns")


def mount(source: str, target: str, filesystem: str = "", flags: int = 0, data: str = "") -> None:
    """Calls mount(2). Paths need not be valid UTF-8."""
    _check(
        _libc.mount(
            os.fsencode(source),
            os.fsencode(target),
            filesystem.encode() or None,
            flags,
            data.encode() or None,
        ),
        f"mount {target}",
    )


def clone_mount(mount_point: str, *, recursive: bool = False) -> int:
    """Calls open_tree(2). Returns a detached copy of a mount, which can be attached in any mount namespace.

    With `recursive`, the copy includes the mounts below it. Needs Linux 5.2.
    """
    cwd = ctypes.c_long(_AT_FDCWD)
    path = ctypes.c_char_p(os.fsencode(mount_point))
    flags = _OPEN_TREE_CLONE | os.O_CLOEXEC | (_AT_RECURSIVE if recursive else 0)
    fd: int = _libc.syscall(_SYS_OPEN_TREE, cwd, path, ctypes.c_long(flags))
    _check(fd, f"open_tree {mount_point}")
    return fd


def attach_mount(fd: int, mount_point: str) -> None:
    """Calls move_mount(2) to attach a mount that `clone_mount` has returned."""
    cwd = ctypes.c_long(_AT_FDCWD)
    path = ctypes.c_char_p(os.fsencode(mount_point))
    flags = _MOVE_MOUNT_F_EMPTY_PATH
    arguments = ctypes.c_long(fd), ctypes.c_char_p(b""), cwd, path, ctypes.c_long(flags)
    _check(_libc.syscall(_SYS_MOVE_MOUNT, *arguments), f"move_mount {mount_point}")


def map_ids(fd: int, user_namespace: int) -> None:
    """Turns `fd`, from `clone_mount`, into an ID-mapped mount. See mount_setattr(2).

    `user_namespace` is a file descriptor. Processes in that namespace then see each file with the owner that
    it has on the disk, such as uid 1000. The mounts below `fd` are included only if all of them support it.
    """
    attributes = struct.pack("QQQQ", _MOUNT_ATTR_IDMAP, 0, 0, user_namespace)
    for flags in (_AT_EMPTY_PATH | _AT_RECURSIVE, _AT_EMPTY_PATH):
        arguments = ctypes.c_long(fd), b"", ctypes.c_long(flags), attributes, ctypes.c_size_t(32)
        if not _libc.syscall(_SYS_MOUNT_SETATTR, *arguments):
            return
    _check(-1, "mount_setattr")


def unmount(target: str) -> None:
    """Detaches a mount. Processes that use it keep it until they end."""
    _check(_libc.umount2(os.fsencode(target), MNT_DETACH), f"unmount {target}")


def pivot_root(new: str, old: str) -> None:
    """Makes `new` the root of this mount namespace."""
    _check(_libc.pivot_root(os.fsencode(new), os.fsencode(old)), "pivot_root")


def set_hostname(name: str) -> None:
    """Sets the UTS namespace's host name."""
    raw = name.encode()
    _check(_libc.sethostname(raw, len(raw)), "sethostname")


def set_domain_name(name: str) -> None:
    """Sets the UTS namespace's NIS domain name."""
    raw = name.encode()
    _check(_libc.setdomainname(raw, ctypes.c_size_t(len(raw))), "setdomainname")


def sync_file_system(fd: int) -> None:
    """Calls syncfs(2), which writes all changes of the file system that has this open file to its disk."""
    _check(_libc.syncfs(fd), "syncfs")


def birth_time_ns(path: str) -> int:
    """Returns when a file was created, or 0 if that is unknown. Source: statx(2)."""
    status = ctypes.create_string_buffer(256)
    arguments = ctypes.c_long(_AT_FDCWD), os.fsencode(path), ctypes.c_long(0), ctypes.c_long(_STATX_BTIME)
    if _libc.syscall(_syscall_number("statx", _SYS_STATX), *arguments, status) < 0:
        return 0
    mask, seconds, nanoseconds = struct.unpack_from("=I76xqI", status)
    return int(seconds * 1_000_000_000 + nanoseconds) if mask & _STATX_BTIME else 0


def set_file_user(user: int, group: int) -> tuple[int, int]:
    """Calls setfsuid(2) and setfsgid(2), and returns the old ids.

    A change from root to another user disables the capabilities that override file permissions.
    """
    group_before = _libc.setfsgid(group)
    return _libc.setfsuid(user), group_before


def become_subreaper() -> None:
    """Makes orphaned descendants children of this process instead of init."""
    _check(_libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0), "prctl")


def set_parent_death_signal(signal: int) -> None:
    """Makes the kernel send `signal` to this process when its parent dies."""
    _check(_libc.prctl(_PR_SET_PDEATHSIG, signal, 0, 0, 0), "prctl")


def forbid_tracing() -> None:
    """Until the next exec, lets only processes with CAP_SYS_PTRACE trace this one or read its memory."""
    _check(_libc.prctl(_PR_SET_DUMPABLE, 0, 0, 0, 0), "prctl")


def ptrace(request: int, pid: int, data: int) -> None:
    """Calls ptrace(2), for requests that take no address."""
    _check(_libc.ptrace(request, pid, None, data), "ptrace")


def leave_session_keyring() -> None:
    """Gives this process a session keyring of its own, in place of the one with its parent's keys."""
    join = ctypes.c_long(_KEYCTL_JOIN_SESSION_KEYRING)
    _check(_libc.syscall(_syscall_number("keyctl", _SYS_KEYCTL), join, None), "keyctl")


def set_process_name(name: str) -> None:
    """Sets the short name that ps shows for this process, cut to 15 bytes."""
    text = ctypes.create_string_buffer(name.encode()[:15] + b"\0")
    _check(_libc.prctl(_PR_SET_NAME, ctypes.addressof(text), 0, 0, 0), "prctl")


def mount_read_only(target: str) -> None:
    """Makes the mount at `target` and every mount below it read-only. Other flags stay."""
    restrict_mounts(target, target=target, flag=MS_RDONLY)


def restrict_mounts(opened: str, target: str, flag: int) -> None:
    """Adds flags such as MS_RDONLY to the mount at `target` and to all mounts below it.

    `opened` and `target` must lead to the same mount. `opened` is passed to mount_setattr(2), and may be
    /proc/self/fd/N. If that call fails, as before Linux 5.12, the mounts are remounted one by one. They are
    then found in /proc/self/mountinfo, so `target` must be the real path.
    """
    if not _set_attributes(opened, add=flag, clear=0, flags=_AT_RECURSIVE):
        for mount_point in (each.point for each in mountinfo.read()):
            if mount_point == target or mount_point.startswith(target.rstrip("/") + "/"):
                change_mount(mount_point, add=flag)


def change_mount(mount_point: str, *, add: int = 0, clear: int = 0) -> None:
    """Sets and clears MS_RDONLY, MS_NOSUID, MS_NODEV or MS_NOEXEC of one mount. Other flags stay."""
    if not _set_attributes(mount_point, add, clear, flags=0):
        # A remount clears the flags that it does not name.
        kept = os.statvfs(mount_point).f_flag & (MS_RDONLY | MS_NOSUID | MS_NODEV | MS_NOEXEC) & ~clear
        mount("", mount_point, "", MS_BIND | MS_REMOUNT | add | kept)


def _set_attributes(mount_point: str, add: int, clear: int, flags: int) -> bool:
    """Calls mount_setattr(2), and returns whether it has succeeded. `flags` is 0 or _AT_RECURSIVE."""
    # The four MS_* flags of `change_mount` have the same values as this call's MOUNT_ATTR_* flags.
    attributes = struct.pack("QQQQ", add, clear, 0, 0)
    path = ctypes.c_char_p(os.fsencode(mount_point))
    arguments = ctypes.c_long(_AT_FDCWD), path, flags, attributes, ctypes.c_size_t(32)
    return not _libc.syscall(_SYS_MOUNT_SETATTR, *arguments)


def drop_from_bounding_set(capability: int) -> bool:
    """Denies a capability to all programs that this process will run. Returns False for an unknown one."""
    if _libc.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0) < 0:
        if ctypes.get_errno() == errno.EINVAL:
            return False
        _check(-1, "prctl")
    return True


def keep_capabilities() -> None:
    """Lets this process keep its permitted capabilities when it changes its user, until it runs a program."""
    _check(_libc.prctl(_PR_SET_KEEPCAPS, 1, 0, 0, 0), "prctl")


def set_capabilities(mask: int, *, is_ambient: bool = False) -> None:
    """Sets the permitted and effective capabilities. `is_ambient` makes them ambient too."""
    header = struct.pack("<Ii", _CAPABILITY_VERSION_3, 0)
    _check(_libc.capget(header, _capabilities), "capget")
    # The kernel uses (effective, permitted, inheritable) for the capabilities 0 to 31, and then the same for
    # 32 to 63. capset fails for a capability that is not currently permitted, so those are left out.
    _, permitted_low, _, _, permitted_high, _ = struct.unpack("<6I", _capabilities.raw)
    mask &= permitted_low | permitted_high << 32
    low = mask & 0xFFFFFFFF
    high = mask >> 32
    sets = struct.pack("<6I", low, low, low if is_ambient else 0, high, high, high if is_ambient else 0)
    _check(_libc.capset(header, sets), "capset")
    if is_ambient:
        for capability in range(mask.bit_length()):
            if mask >> capability & 1:
                _check(_libc.prctl(_PR_CAP_AMBIENT, _PR_CAP_AMBIENT_RAISE, capability, 0, 0), "prctl")


def forbid_new_privileges() -> None:
    """Makes set-uid bits and file capabilities ineffective for every program that this process will run."""
    _check(_libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), "prctl")


def filter_system_calls(program: bytes) -> None:
    """Installs a seccomp filter: classic BPF instructions of 8 bytes each."""
    head = struct.pack("@HP", len(program) // 8, _address(program))
    _check(_libc.prctl(_PR_SET_SECCOMP, _SECCOMP_MODE_FILTER, _address(head), 0, 0), "seccomp")


def landlock_version() -> int:
    """Returns the version of the kernel's Landlock interface, or 0 if it has none."""
    flags = ctypes.c_long(_LANDLOCK_CREATE_RULESET_VERSION)
    version: int = _libc.syscall(_SYS_LANDLOCK_CREATE_RULESET, None, ctypes.c_size_t(0), flags)
    return max(version, 0)


def landlock_ruleset(file_access: int, scopes: int) -> int:
    """Returns the descriptor of a ruleset that denies these kinds of access, unless a rule allows them."""
    attributes = struct.pack("=QQQ", file_access, 0, scopes)
    size = ctypes.c_size_t(len(attributes))
    fd: int = _libc.syscall(_SYS_LANDLOCK_CREATE_RULESET, attributes, size, ctypes.c_long(0))
    _check(fd, "landlock_create_ruleset")
    return fd


def landlock_allow(ruleset: int, fd: int, access: int) -> None:
    """Adds a rule for an open file, or for the tree of an open directory."""
    arguments = ctypes.c_long(_LANDLOCK_RULE_PATH_BENEATH), struct.pack("=Qi", access, fd), ctypes.c_long(0)
    _check(_libc.syscall(_SYS_LANDLOCK_ADD_RULE, ctypes.c_long(ruleset), *arguments), "landlock_add_rule")


def landlock_restrict(ruleset: int) -> None:
    """Enforces a ruleset on this thread and its later children."""
    result = _libc.syscall(_SYS_LANDLOCK_RESTRICT_SELF, ctypes.c_long(ruleset), ctypes.c_long(0))
    _check(result, "landlock_restrict_self")


def intercept_system_calls(program: bytes) -> int:
    """Installs a seccomp filter, and returns the descriptor that receives its notifications."""
    head = struct.pack("@HP", len(program) // 8, _address(program))
    arguments = ctypes.c_long(_SECCOMP_SET_MODE_FILTER), ctypes.c_long(_SECCOMP_LISTENER_FLAGS), head
    fd: int = _libc.syscall(_syscall_number("seccomp", _SYS_SECCOMP), *arguments)
    _check(fd, "seccomp")
    return fd


def has_packet_filter(socket_fd: int) -> bool:
    """Whether a socket has a classic BPF filter."""
    # SO_GET_FILTER of SOL_SOCKET, with the length 0, reports the number of instructions.
    length = ctypes.c_int(0)
    return not _libc.getsockopt(socket_fd, 1, 26, None, ctypes.byref(length)) and length.value > 0


def filter_devices(cgroup_fd: int, program: bytes) -> None:
    """Attaches a BPF program of the type CGROUP_DEVICE to a cgroup. Earlier programs stay in force."""
    # Each bpf(2) command takes its own member of union bpf_attr. BPF_PROG_LOAD requires a licence string, and
    # accepts an empty one.
    licence = b"\0"
    load = struct.pack(
        "=IIQQ", _BPF_PROG_TYPE_CGROUP_DEVICE, len(program) // 8, *map(_address, (program, licence))
    )
    fd = _bpf(_BPF_PROG_LOAD, load)
    try:
        _bpf(_BPF_PROG_ATTACH, struct.pack("=IIII", cgroup_fd, fd, _BPF_CGROUP_DEVICE, _BPF_F_ALLOW_MULTI))
    finally:
        os.close(fd)


def _syscall_number(name: str, numbers: dict[tuple[str, ...], tuple[int, int]]) -> int:
    """Returns the number of a system call for this machine and this Python."""
    # A 64-bit kernel may run a 32-bit Python, which has other numbers.
    machine = os.uname().machine
    is_64_bit = struct.calcsize("P") == 8
    for prefixes, (number_32, number_64) in numbers.items():
        if machine.startswith(prefixes):
            return number_64 if is_64_bit else number_32
    raise OSError(errno.ENOSYS, f"{name}: its number on {machine} is unknown")


def _bpf(command: int, attributes: bytes) -> int:
    number = _syscall_number("bpf", _SYS_BPF)
    result: int = _libc.syscall(number, ctypes.c_long(command), attributes, ctypes.c_size_t(len(attributes)))
    _check(result, "bpf")
    return result


def _address(data: bytes) -> int:
    """Returns the address of the bytes. The caller must keep a reference to them while it is in use."""
    return ctypes.cast(ctypes.c_char_p(data), ctypes.c_void_p).value or 0
