"""Decides which devices a container that is not privileged may open, and makes its cgroup enforce that.

Hiding device files is not enough: with CAP_MKNOD a container can create a file for any disk of the node.
cgroup v1 takes the rules as text. cgroup v2 takes a BPF program, which runs at each open and mknod.

Source: the kernel's Documentation/admin-guide/cgroup-v1/devices.rst and linux/bpf.h; runc's AllowedDevices.
"""

from __future__ import annotations

import contextlib
import os
import stat
import struct
from collections.abc import Iterator, Sequence

from orchestra_agent.runtime.spawner.control_groups import cgroupfs
from orchestra_agent.runtime.spawner.linux import syscalls
from orchestra_agent.runtime.spawner.linux.devices import DEVICES

# This replaces `typing.TYPE_CHECKING`, to save the import of `typing`.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from orchestra_agent.runtime.spawner.protocol.request_parts import DeviceFile, MountRow

# (`b` for block or `c` for character, major, minor, letters of `rwm` for read, write and mknod).
Rule = tuple[str, int, int, str]
# Matches any major or minor number.
ANY = -1
DEFAULT: tuple[Rule, ...] = (
    # Any device file may be created. Opening it needs another rule.
    ("b", ANY, ANY, "m"),
    ("c", ANY, ANY, "m"),
    # The devices that every container has, such as /dev/null.
    *(("c", major, minor, "rwm") for major, minor in DEVICES.values()),
    # /dev/ptmx, the terminals in /dev/pts, and /dev/net/tun.
    ("c", 5, 2, "rwm"),
    ("c", 136, ANY, "rwm"),
    ("c", 10, 200, "rwm"),
)
# The major numbers of the memory devices, terminals and "misc" devices. Each covers unrelated devices,
# such as /dev/null and /dev/mem, so no rule may allow all of its minor numbers.
_SHARED_MAJORS = (1, 4, 5, 10)
# Parts of the paths at which CSI drivers publish block devices, and file systems.
_CSI_DEVICES = "/plugins/kubernetes.io/csi/volumeDevices/publish/"
_CSI_FOLDERS = "/volumes/kubernetes.io~csi/"

# The values of BPF_DEVCG_DEV_* and BPF_DEVCG_ACC_*.
_TYPES = {"b": 1, "c": 2}
_ACCESSES = {"m": 1, "r": 2, "w": 4}
# BPF opcodes.
_LOAD = 0x61
_SET = 0xB7
_COPY = 0xBF
_AND = 0x57
_SHIFT_RIGHT = 0x77
_JUMP_IF_NOT_EQUAL = 0x55
_JUMP_IF_ANY_BIT = 0x45
_EXIT = 0x95
# BPF registers, by what the program keeps in them.
_RESULT, _CONTEXT, _TYPE, _ACCESS, _MAJOR, _MINOR = range(6)


def rules_of(devices: Sequence[str], mounts: Sequence[MountRow], agent_proc: str) -> list[Rule]:
    """Returns the default rules, and rules for the device paths and the volume mounts of a container.

    `agent_proc` is the agent's directory in /proc, or "" if this process may not look at the agent's mounts.
    """
    rules = list(DEFAULT)
    for path in devices:
        rules += _rules_for(path, "rwm")
    for source, _target, read_only, volume, *_ in mounts:
        if agent_proc and _CSI_DEVICES in volume:
            # The driver's mount reaches the agent's mount namespace, but not always the spawner's.
            rules += _rules_for(f"{agent_proc}/root{source}", "rm" if read_only else "rwm")
        elif gives_devices(source, volume):
            rules += _rules_for(source, "rm" if read_only else "rwm")
    return list(dict.fromkeys(rules))


def rules_of_files(files: Sequence[DeviceFile]) -> Iterator[Rule]:
    """Yields the rules for the device files that a device plugin or a CDI spec gives to a container."""
    for file in files:
        if file["access"] and not stat.S_ISFIFO(file["mode"]):
            kind = "b" if stat.S_ISBLK(file["mode"]) else "c"
            # cgroup v1 reads at most three letters.
            access = "".join(letter for letter in "rwm" if letter in file["access"])
            yield kind, os.major(file["number"]), os.minor(file["number"]), access


def gives_devices(source: str, volume: str) -> bool:
    """Whether a volume mount is meant to give the container the devices at its source.

    `volume` is the volume's path on the node, and `source` is the path that is mounted: the same, or a
    subPath in it.

    - True for a volume below /dev, such as /dev/dri, but not for /dev/shm, nor if all of /dev is mounted.
    - True for a volume elsewhere whose path is not a directory, since it may be a device file.
    - False for a directory elsewhere, and for a subPath in it. A pod could create a device file for one of
      the node's disks there, and so gain access to that disk.
    """
    if _CSI_FOLDERS in volume:
        # Looking at this directory would block the spawner while the volume's server does not answer.
        return False
    is_device_volume = _is_in_dev(volume) and os.path.realpath(source) != "/dev"
    return is_device_volume or (source == volume and not os.path.isdir(source))


def _is_in_dev(path: str) -> bool:
    real = f"{os.path.realpath(path)}/"
    return real.startswith("/dev/") and not real.startswith("/dev/shm/")


def _rules_for(path: str, disk_access: str) -> Iterator[Rule]:
    """Yields rules for a device, or for a directory of devices. Block devices get `disk_access`."""
    below = [f"{folder}/{name}" for folder, _, names in os.walk(path) for name in names]
    for each in (path, *below):
        try:
            status = os.stat(each, follow_symlinks=each == path)
        except OSError:
            # The device was unplugged. If that matters, mounting it will report the error.
            continue
        major = os.major(status.st_rdev)
        minor = os.minor(status.st_rdev)
        if stat.S_ISBLK(status.st_mode):
            yield "b", major, minor, disk_access
        elif stat.S_ISCHR(status.st_mode):
            # For a directory, allow every minor number, because more devices may be plugged in later.
            yield "c", major, minor if each == path or major in _SHARED_MAJORS else ANY, "rwm"


def write_v1_rules(group: str, rules: Sequence[Rule]) -> None:
    """Makes a cgroup v1 deny all devices except those in the rules. Raises: OSError."""
    cgroupfs.write(f"{group}/devices.deny", "a")
    fd = os.open(f"{group}/devices.allow", os.O_WRONLY | os.O_CLOEXEC)
    try:
        for kind, *numbers, access in rules:
            device = ":".join("*" if number == ANY else str(number) for number in numbers)
            # If this node is itself a container, its own cgroup may deny the device. The kernel then refuses
            # the rule, and the device stays denied.
            with contextlib.suppress(PermissionError):
                os.write(fd, f"{kind} {device} {access}".encode())
    finally:
        os.close(fd)


def ensure_v1_cgroup(group: str, rules: Sequence[Rule]) -> None:
    """Creates a cgroup v1 with these rules. Does nothing if it exists and already restricts devices.

    All containers that need only the DEFAULT rules can join one cgroup of the devices controller, and each
    start of such a container calls this for that cgroup. Raises: OSError.
    """
    listed = cgroupfs.read(f"{group}/devices.list")
    # The list of a cgroup that allows everything is `a *:* rwm`.
    if not listed or listed.startswith("a"):
        cgroupfs.make(group)
        write_v1_rules(group, rules)


def attach_program(group: str, rules: Sequence[Rule]) -> None:
    """Makes a cgroup v2 deny all devices except those in the rules. Raises: OSError."""
    fd = os.open(group, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        syscalls.filter_devices(fd, _program(rules))
    finally:
        os.close(fd)


def _instruction(code: int, register: int = 0, value: int = 0, *, source: int = 0, offset: int = 0) -> bytes:
    return struct.pack("<BBhi", code, source << 4 | register, offset, value)


def _program(rules: Sequence[Rule]) -> bytes:
    """Returns a BPF program that yields 1 if a rule allows the access in a bpf_cgroup_dev_ctx, or else 0."""
    # The struct's first field has the device type in its low 16 bits, and the kind of access above them.
    instructions = [
        _instruction(_LOAD, _TYPE, source=_CONTEXT),
        _instruction(_COPY, _ACCESS, source=_TYPE),
        _instruction(_AND, _TYPE, 0xFFFF),
        _instruction(_SHIFT_RIGHT, _ACCESS, 16),
        _instruction(_LOAD, _MAJOR, source=_CONTEXT, offset=4),
        _instruction(_LOAD, _MINOR, source=_CONTEXT, offset=8),
    ]
    for kind, major, minor, access in rules:
        denied_accesses = sum(bit for letter, bit in _ACCESSES.items() if letter not in access)
        checks = [(_JUMP_IF_NOT_EQUAL, _TYPE, _TYPES[kind])]
        if denied_accesses:
            checks.append((_JUMP_IF_ANY_BIT, _ACCESS, denied_accesses))
        if major != ANY:
            checks.append((_JUMP_IF_NOT_EQUAL, _MAJOR, major))
        if minor != ANY:
            checks.append((_JUMP_IF_NOT_EQUAL, _MINOR, minor))
        # A check that fails jumps to the next rule.
        instructions += [
            _instruction(*check, offset=len(checks) - index + 1) for index, check in enumerate(checks)
        ]
        instructions += [_instruction(_SET, _RESULT, 1), _instruction(_EXIT)]
    return b"".join([*instructions, _instruction(_SET, _RESULT, 0), _instruction(_EXIT)])
