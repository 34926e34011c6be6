"""The pause program, an idle PID 1 for a container's PID namespace. It resembles Kubernetes' /pause.

It only waits. It ignores SIGCHLD, so the kernel reaps orphans in the namespace; and when it is killed, the
kernel kills everything else there. It dies with its parent, the spawner. This module generates it as a static
ELF file of a few hundred bytes, because a shell or an interpreter would take megabytes for each container.

A container with CAP_SYS_PTRACE could take over the pause process. To keep the host's files out of reach, the
program first chroots into /proc/self/fdinfo, and drops every capability. That directory is empty, because the
process has no open files.
"""

import os
import signal
import struct
from collections.abc import Callable

NAME = "orchestra-pause"

# The machine code for each architecture is assembled from assembly/pause_*.s. It does the following:
#
#     chdir("/proc/self/fdinfo"); chroot("."); capset(none);
#     prctl(PR_SET_NO_NEW_PRIVS, 1); prctl(PR_SET_DUMPABLE, 0); prctl(PR_SET_PDEATHSIG, SIGKILL);
#     rt_sigaction(SIGCHLD, {SIG_IGN}, 0, 8);
#     for (;;) pause();
_X86_64 = (
    "488d3d990000006a50580f05488d3d9f000000b8a10000000f05488d3d77000000488d35580000006a7e580f056a265f6a015e31"
    "d24531d24531c0b89d0000000f056a045f31f6b89d0000000f056a015f6a095eb89d0000000f056a115f488d351300000031d26a"
    "08415a6a0d580f056a22580f05ebf990010000000000000000000000000000000000000000000000000000000000000022050820"
    "000000002f70726f632f73656c662f6664696e666f002e00"
)
_AARCH64 = (
    "00060010280680d2010000d420060050680680d2010000d40005001021040010680b80d2010000d4c00480d2210080d2020080d2"
    "030080d2040080d2e81480d2010000d4800080d2010080d2010000d4200080d2210180d2010000d4200280d2c1010010020080d2"
    "030180d2c81080d2010000d4000080d2010080d2020080d2030080d2040080d2280980d2010000d4f9ffff171f2003d501000000"
    "0000000000000000000000000000000000000000000000000000000022050820000000002f70726f632f73656c662f6664696e66"
    "6f002e00"
)
_ARM = (
    "9c008fe20c70a0e3000000efa2008fe23d70a0e3000000ef7c008fe260108fe2b970a0e3000000ef2600a0e30110a0e30020a0e3"
    "0030a0e30040a0e3ac70a0e3000000ef0400a0e30010a0e3000000ef0100a0e30910a0e3000000ef1100a0e318108fe20020a0e3"
    "0830a0e3ae70a0e3000000ef1d70a0e3000000effcffffea01000000000000000000000000000000000000000000000000000000"
    "22050820000000002f70726f632f73656c662f6664696e666f002e00"
)
# By CPU architecture (`uname -m`).
_CODE = {"x86_64": _X86_64, "aarch64": _AARCH64, "armv7l": _ARM, "armv6l": _ARM}
# By CPU architecture: (e_machine, whether it has 64 bits, e_flags). Source: elf(5).
_MACHINES = {
    "x86_64": (62, True, 0),
    "aarch64": (183, True, 0),
    "armv7l": (40, False, 0x05000000),
    "armv6l": (40, False, 0x05000000),
}
# The address at which the file is loaded, and its segment's permissions (PF_R | PF_X).
_ADDRESS = 0x400000
_READ_AND_EXECUTE = 5


def program(machine: str) -> bytes:
    """Returns the executable file for a CPU architecture (`uname -m`), or b"" if there is none."""
    return static_executable(machine, bytes.fromhex(_CODE[machine])) if machine in _CODE else b""


def static_executable(machine: str, code: bytes) -> bytes:
    """Returns an ELF file that runs this machine code from its first byte."""
    elf_machine, is_64_bit, flags = _MACHINES[machine]
    head_size, segment_size = (64, 56) if is_64_bit else (52, 32)
    start = head_size + segment_size
    size = start + len(code)
    # The ELF header (little-endian, type ET_EXEC), then one PT_LOAD segment that maps the whole file.
    identity = b"\x7fELF" + bytes([2 if is_64_bit else 1, 1, 1]) + bytes(9)
    head = struct.pack(
        "<HHIQQQIHHHHHH" if is_64_bit else "<HHIIIIIHHHHHH",
        # e_type, e_machine, e_version, e_entry, e_phoff, e_shoff, e_flags, e_ehsize, e_phentsize, e_phnum,
        # and three zeros for the absent section headers.
        2, elf_machine, 1, _ADDRESS + start, head_size, 0, flags, head_size, segment_size, 1, 0, 0, 0,
    )  # fmt: skip
    # The program header: Elf64_Phdr or Elf32_Phdr in elf(5), which differ in the position of p_flags.
    segment = (
        struct.pack("<IIQQQQQQ", 1, _READ_AND_EXECUTE, 0, _ADDRESS, _ADDRESS, size, size, 0x1000)
        if is_64_bit
        else struct.pack("<IIIIIIII", 1, 0, _ADDRESS, _ADDRESS, size, size, _READ_AND_EXECUTE, 0x1000)
    )
    return identity + head + segment + code


def write(path: str) -> str:
    """Writes the program to a file. Returns the path, or "" if there is no program for this machine."""
    content = program(os.uname().machine)
    if not content:
        return ""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o755)
    try:
        os.write(fd, content)
    finally:
        os.close(fd)
    return path


def start(path: str, fallback: Callable[[], None]) -> int:
    """Starts the program at `path` as a child of this process, and returns its pid. Raises: OSError.

    If the path is "", because there is no program for this machine, a forked child calls `fallback`. That
    function must never return: it takes the program's place as an idle PID 1, such as by executing `sleep`.
    """
    if path:
        # A container could write to any descriptor that the pause process has open.
        close = [(os.POSIX_SPAWN_CLOSE, fd) for fd in (0, 1, 2)]
        # Python ignores SIGPIPE, and the child would inherit that.
        reset = (signal.SIGPIPE,)
        try:
            return os.posix_spawn(
                path, [NAME], {}, file_actions=close, setsigmask=(), setsigdef=reset, setsid=True
            )
        except NotImplementedError:
            # Some builds of Python, such as conda's, do not support `setsid=True`. A new process group is
            # enough: a signal to the spawner's group then misses the pause process, and vice versa.
            return os.posix_spawn(
                path, [NAME], {}, file_actions=close, setsigmask=(), setsigdef=reset, setpgroup=0
            )
    pid = os.fork()
    if pid == 0:
        fallback()
    return pid
