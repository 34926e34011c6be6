"""Generates the seccomp filter for RuntimeDefault, as BPF. It refuses what Docker and containerd refuse.

Most of these system calls are refused only if the container lacks a certain capability. Calls that create
namespaces need SYS_ADMIN, because in a new user namespace a process has every capability, and reaches much
more of the kernel.

Source: seccomp(2), the kernel's asm/unistd.h of each architecture, the container engines' default profile.
"""

from collections.abc import Callable

from orchestra_agent.runtime.spawner.linux import bpf

_SYS_ADMIN = 21
# Each entry is (the number of the capability that allows the calls, or -1 for none; the calls' numbers by
# architecture). The comment above it names the calls. The capabilities are DAC_READ_SEARCH 2, SYS_MODULE 16,
# SYS_RAWIO 17, SYS_CHROOT 18, SYS_PTRACE 19, SYS_PACCT 20, SYS_BOOT 22, SYS_NICE 23, SYS_TIME 25,
# SYS_TTY_CONFIG 26 and SYSLOG 34.
_REFUSED: tuple[tuple[int, dict[str, tuple[int, ...]]], ...] = (
    # uselib userfaultfd nfsservctl lookup_dcookie io_uring_* add_key request_key keyctl _sysctl sysfs ustat
    (-1, {
        "x86_64": (134, 136, 139, 156, 180, 212, 248, 249, 250, 323, 425, 426, 427),
        "i386": (62, 86, 113, 135, 149, 166, 169, 253, 286, 287, 288, 374, 425, 426, 427),
        "aarch64": (18, 42, 217, 218, 219, 282, 425, 426, 427),
        "arm": (62, 86, 135, 149, 169, 249, 309, 310, 311, 388, 425, 426, 427),
    }),
    # mount umount2 pivot_root unshare setns fsopen fsmount fsconfig fspick move_mount open_tree mount_setattr
    # swapon swapoff quotactl quotactl_fd bpf perf_event_open fanotify_init sethostname setdomainname
    (_SYS_ADMIN, {
        "x86_64": (
            155, 165, 166, 167, 168, 170, 171, 179, 272, 298, 300, 308, 321, 428, 429, 430, 431, 432, 433,
            442, 443,
        ),
        "i386": (
            21, 22, 52, 74, 87, 115, 121, 131, 217, 310, 336, 338, 346, 357, 428, 429, 430, 431, 432, 433,
            442, 443,
        ),
        "aarch64": (
            39, 40, 41, 60, 97, 161, 162, 224, 225, 241, 262, 268, 280, 428, 429, 430, 431, 432, 433, 442,
            443,
        ),
        "arm": (
            21, 52, 74, 87, 115, 121, 131, 218, 337, 364, 367, 375, 386, 428, 429, 430, 431, 432, 433, 442,
            443,
        ),
    }),
    # reboot kexec_load kexec_file_load
    (22, {"x86_64": (169, 246, 320), "i386": (88, 283), "aarch64": (104, 142, 294), "arm": (88, 347, 401)}),
    # init_module finit_module delete_module create_module
    (16, {
        "x86_64": (174, 175, 176, 313), "i386": (127, 128, 129, 350), "aarch64": (105, 106, 273),
        "arm": (128, 129, 379),
    }),
    # settimeofday stime clock_settime clock_settime64
    (25, {"x86_64": (164, 227), "i386": (25, 79, 264, 404), "aarch64": (112, 170), "arm": (79, 262, 404)}),
    # iopl ioperm
    (17, {"x86_64": (172, 173), "i386": (101, 110), "aarch64": (), "arm": ()}),
    # acct
    (20, {"x86_64": (163,), "i386": (51,), "aarch64": (89,), "arm": (51,)}),
    # vhangup
    (26, {"x86_64": (153,), "i386": (111,), "aarch64": (58,), "arm": (111,)}),
    # open_by_handle_at
    (2, {"x86_64": (304,), "i386": (342,), "aarch64": (265,), "arm": (371,)}),
    # syslog
    (34, {"x86_64": (103,), "i386": (103,), "aarch64": (116,), "arm": (103,)}),
)  # fmt: skip
# Calls that containerd's profile refuses. This table applies, in addition to _REFUSED, only to containers
# that have an image. A call that is in both tables is refused if either entry refuses it.
_REFUSED_TO_IMAGES: tuple[tuple[int, dict[str, tuple[int, ...]]], ...] = (
    # pivot_root swapon swapoff kexec_load kexec_file_load migrate_pages move_pages, and unimplemented calls
    (-1, {
        "x86_64": (155, 167, 168, 174, 177, 178, 181, 182, 183, 184, 185, 236, 246, 256, 279, 320),
        "i386": (87, 115, 217, 283, 294, 317), "aarch64": (41, 104, 224, 225, 238, 239, 294),
        "arm": (87, 115, 218, 344, 347, 400, 401),
    }),
    # chroot
    (18, {"x86_64": (161,), "i386": (61,), "aarch64": (51,), "arm": (61,)}),
    # kcmp pidfd_getfd process_madvise
    (19, {
        "x86_64": (312, 438, 440), "i386": (349, 438, 440), "aarch64": (272, 438, 440),
        "arm": (378, 438, 440),
    }),
    # mbind get_mempolicy set_mempolicy set_mempolicy_home_node
    (23, {
        "x86_64": (237, 238, 239, 450), "i386": (274, 275, 276, 450), "aarch64": (235, 236, 237, 450),
        "arm": (319, 320, 321, 450),
    }),
)  # fmt: skip
# The number of personality(2).
_PERSONALITY = {"x86_64": 135, "i386": 136, "aarch64": 92, "arm": 136}
# (AUDIT_ARCH_*, the number of clone, the number of socket). clone3 is 435 everywhere.
_ARCHITECTURES = {
    "x86_64": (0xC000003E, 56, 41),
    "i386": (0x40000003, 120, 359),
    "aarch64": (0xC00000B7, 220, 198),
    "arm": (0x40000028, 120, 281),
}
# The architectures whose programs each machine runs. A 64-bit kernel also runs 32-bit programs.
_ARCHITECTURES_BY_MACHINE = {
    "x86_64": ("x86_64", "i386"), "i686": ("i386",), "aarch64": ("aarch64", "arm"),
    "armv8l": ("aarch64", "arm"), "armv7l": ("arm",), "armv6l": ("arm",),
}  # fmt: skip
# Refused calls that are also allowed by a capability other than the one in _REFUSED. In order: bpf by BPF
# (39), perf_event_open by PERFMON (38), and syslog and lookup_dcookie by SYS_ADMIN.
_ALSO_ALLOWED = (
    (39, {"x86_64": 321, "i386": 357, "aarch64": 280, "arm": 386}),
    (38, {"x86_64": 298, "i386": 336, "aarch64": 241, "arm": 364}),
    (_SYS_ADMIN, {"x86_64": 103, "i386": 103, "aarch64": 116, "arm": 103}),
    (_SYS_ADMIN, {"x86_64": 212, "i386": 253, "aarch64": 18, "arm": 249}),
)
_CLONE3 = 435
_IO_URING_SETUP = 425
# On i386, socketcall(2) with this first argument is socket(2).
_SOCKETCALL = 102
_SYS_SOCKET = 1
_AF_UNIX = 1
# On x86_64, the calls from this number on belong to the x32 ABI, and are all refused.
_X32 = 0x40000000
# CLONE_NEWNS | NEWCGROUP | NEWUTS | NEWIPC | NEWUSER | NEWPID | NEWNET
_NEW_NAMESPACES = 0x7E020000
_EPERM = 1
_ENOSYS = 38
# Offsets in struct seccomp_data: the call's number, the architecture, the low half of the first argument.
_NUMBER = 0
_ARCHITECTURE = 4
_FIRST_ARGUMENT = 16

# A verdict is the BPF code that decides a call. These three return SECCOMP_RET_ALLOW or SECCOMP_RET_ERRNO.
_ALLOWED = bpf.instruction(bpf.RETURN, 0x7FFF0000)
_REFUSED_CALL = bpf.instruction(bpf.RETURN, 0x00050000 | _EPERM)
_NO_SUCH_CALL = bpf.instruction(bpf.RETURN, 0x00050000 | _ENOSYS)
# The verdict for clone: refuses it if its flags ask for a new namespace.
_NO_NAMESPACES = (
    bpf.instruction(bpf.LOAD, _FIRST_ARGUMENT)
    + bpf.instruction(bpf.ANY_BIT, _NEW_NAMESPACES, yes=0, no=1)
    + _REFUSED_CALL
    + _ALLOWED
)
# Sockets of this family connect a virtual machine with its hypervisor. No network namespace confines them, so
# a container could use them to reach services outside of its own network.
_AF_VSOCK = 40
# Sockets of this family give access to the kernel's ciphers.
_AF_ALG = 38
# The allowed arguments of personality(2): PER_LINUX and PER_LINUX32, each also with the flag UNAME26, and the
# value that only reads the current setting.
_PERSONALITIES = (0, 0x8, 0x20000, 0x20008, 0xFFFFFFFF)


def _match_first_argument(values: tuple[int, ...], verdict: bytes, otherwise: bytes) -> bytes:
    """Returns instructions that run `verdict` if a call's first argument is one of the values."""
    tests = (bpf.instruction(bpf.EQUAL, value, yes=len(values) - index) for index, value in enumerate(values))
    return bpf.instruction(bpf.LOAD, _FIRST_ARGUMENT) + b"".join(tests) + otherwise + verdict


def _rules(architecture: str, capabilities: int, of_image: bool) -> bytes:
    """Returns the instructions for one architecture. `of_image` says whether the container runs an image."""
    _, clone_number, socket_number = _ARCHITECTURES[architecture]
    refused = (*_REFUSED, *_REFUSED_TO_IMAGES) if of_image else _REFUSED
    # The verdict for each system call that is not simply allowed, by its number.
    verdicts = {
        number: _REFUSED_CALL
        for capability, numbers_by_architecture in refused
        if capability < 0 or not capabilities >> capability & 1
        for number in numbers_by_architecture[architecture]
    }
    for capability, numbers in _ALSO_ALLOWED:
        if capabilities >> capability & 1:
            verdicts.pop(numbers[architecture], None)
    families = (_AF_VSOCK, _AF_ALG) if of_image else (_AF_VSOCK,)
    verdicts[socket_number] = _match_first_argument(families, _REFUSED_CALL, _ALLOWED)
    if of_image:
        verdicts[_PERSONALITY[architecture]] = _match_first_argument(_PERSONALITIES, _ALLOWED, _REFUSED_CALL)
    if not capabilities >> _SYS_ADMIN & 1:
        verdicts[clone_number] = _NO_NAMESPACES
        # clone3 passes its flags in memory, which a filter cannot read. On ENOSYS the C library uses clone.
        verdicts[_CLONE3] = _NO_SUCH_CALL
    return _decide(architecture, verdicts)


def _decide(architecture: str, verdicts: dict[int, bytes]) -> bytes:
    """Returns instructions that run each call's verdict, and allow the calls that have none."""
    if architecture == "x86_64":
        verdicts[_X32] = _REFUSED_CALL
    # Neighbouring numbers with the same verdict are merged into ranges, each as (first number, verdict).
    ranges = [(0, _ALLOWED)]
    for number in sorted(verdicts):
        for start, verdict in ((number, verdicts[number]), (number + 1, verdicts.get(number + 1, _ALLOWED))):
            if start > _X32:
                # The range that starts at _X32 must stay the last, so that it covers all x32 calls.
                break
            if ranges[-1][0] == start:
                ranges.pop()
            if not ranges or ranges[-1][1] != verdict:
                ranges.append((start, verdict))
    return bpf.instruction(bpf.LOAD, _NUMBER) + _search(ranges)


def _search(ranges: list[tuple[int, bytes]]) -> bytes:
    """Returns BPF code that finds a call's range by binary search, and then runs that range's verdict."""
    if len(ranges) == 1:
        return ranges[0][1]
    middle = len(ranges) // 2
    below = _search(ranges[:middle])
    skip_below = bpf.instruction(
        bpf.AT_LEAST, ranges[middle][0], yes=len(below) // bpf.INSTRUCTION_BYTES, no=0
    )
    return skip_below + below + _search(ranges[middle:])


def default_filter(machine: str, capabilities: int, of_image: bool = False) -> bytes:
    """Returns the filter for a container with this mask of capabilities, or b"" for an unknown machine.

    `machine` is as uname(2) names it. `of_image` says whether the container runs an image.
    """
    return _filter(machine, lambda architecture: _rules(architecture, capabilities, of_image))


def unix_socket_filter(machine: str) -> bytes:
    """Returns a filter that refuses Unix sockets, except those of socketpair(2). See `default_filter`."""
    return _filter(machine, _unix_socket_rules)


def _unix_socket_rules(architecture: str) -> bytes:
    socket_number = _ARCHITECTURES[architecture][2]
    verdicts = {socket_number: _match_first_argument((_AF_UNIX,), _REFUSED_CALL, _ALLOWED)}
    # These create sockets too.
    verdicts[_IO_URING_SETUP] = _REFUSED_CALL
    if architecture == "i386":
        verdicts[_SOCKETCALL] = _match_first_argument((_SYS_SOCKET,), _REFUSED_CALL, _ALLOWED)
    return _decide(architecture, verdicts)


def _filter(machine: str, rules_of: Callable[[str], bytes]) -> bytes:
    if machine not in _ARCHITECTURES_BY_MACHINE:
        return b""
    program = bpf.instruction(bpf.LOAD, _ARCHITECTURE)
    for architecture in _ARCHITECTURES_BY_MACHINE[machine]:
        rules = rules_of(architecture)
        audit_arch, *_ = _ARCHITECTURES[architecture]
        skip_rules = bpf.instruction(bpf.JUMP, len(rules) // bpf.INSTRUCTION_BYTES)
        program += bpf.instruction(bpf.EQUAL, audit_arch, yes=1, no=0) + skip_rules + rules
    return program + _REFUSED_CALL
