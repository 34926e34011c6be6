"""Which devices a container that is not privileged may open, and how a control group holds it to that.

A device is its number, wherever its file is: with MKNOD a container can make a file for any disk of the node.
Version 1 takes the rules as text. Version 2 takes a BPF program, which runs at each open and mknod.

Source: the kernel's Documentation/admin-guide/cgroup-v1/devices.rst and linux/bpf.h; runc's AllowedDevices.
"""

from __future__ import annotations

import contextlib
import os
import stat
import struct
from collections.abc import Iterator, Mapping, Sequence

from orchestra_agent.runtime.spawner import cgroupfs, syscalls
from orchestra_agent.runtime.spawner.devices import DEVICES

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# (`b` for block or `c` for character, major, minor, letters of `rwm` for read, write and mknod).
Rule = tuple[str, int, int, str]
ANY = -1
DEFAULT: tuple[Rule, ...] = (
    ("b", ANY, ANY, "m"),
    ("c", ANY, ANY, "m"),
    *(("c", major, minor, "rwm") for major, minor in DEVICES.values()),
    # /dev/ptmx, the terminals in /dev/pts, and /dev/net/tun.
    ("c", 5, 2, "rwm"),
    ("c", 136, ANY, "rwm"),
    ("c", 10, 200, "rwm"),
)
# Unrelated drivers share these major numbers: memory, terminals, and "misc".
_SHARED_MAJORS = (1, 4, 5, 10)

_TYPES = {"b": 1, "c": 2}
_ACCESSES = {"m": 1, "r": 2, "w": 4}
_LOAD, _SET, _COPY, _AND, _SHIFT_RIGHT, _UNLESS_EQUAL, _IF_ANY_BIT, _EXIT = (
    0x61, 0xB7, 0xBF, 0x57, 0x77, 0x55, 0x45, 0x95,
)  # fmt: skip
# Registers.
_RESULT, _CONTEXT, _TYPE, _ACCESS, _MAJOR, _MINOR = range(6)


def rules_of(request: Mapping[str, Any]) -> list[Rule]:
    """The default rules, and rules for the devices that a container's annotation and volumes give it."""
    rules = list(DEFAULT)
    for path in request["security"]["devices"]:
        rules += _rules_for(path, "rwm")
    for source, _, read_only, volume, *_ in request.get("mounts", ()):
        if gives_devices(source, volume):
            rules += _rules_for(source, "rm" if read_only else "rwm")
    return list(dict.fromkeys(rules))


def gives_devices(source: str, volume: str) -> bool:
    """Whether devices at a mount's source are meant for the container. A pod may have made any others."""
    is_of_dev = _is_in_dev(volume) and os.path.realpath(source) != "/dev"
    return is_of_dev or (source == volume and not os.path.isdir(source))


def _is_in_dev(path: str) -> bool:
    real = f"{os.path.realpath(path)}/"
    return real.startswith("/dev/") and not real.startswith("/dev/shm/")


def _rules_for(path: str, disk_access: str) -> Iterator[Rule]:
    """Rules for a device, or for a directory of them. disk_access: what it may do with block devices."""
    below = [f"{folder}/{name}" for folder, _, names in os.walk(path) for name in names]
    for each in (path, *below):
        try:
            found = os.stat(each, follow_symlinks=each == path)
        except OSError:
            # It was unplugged. The mount reports that, if it matters.
            continue
        major = os.major(found.st_rdev)
        minor = os.minor(found.st_rdev)
        if stat.S_ISBLK(found.st_mode):
            yield "b", major, minor, disk_access
        elif stat.S_ISCHR(found.st_mode):
            # What is plugged in later appears in the directory, with another minor number.
            yield "c", major, minor if each == path or major in _SHARED_MAJORS else ANY, "rwm"


def write_list(group: str, rules: Sequence[Rule]) -> None:
    """Denies all other devices to a group of version 1. Raises: OSError."""
    cgroupfs.write(f"{group}/devices.deny", "a")
    fd = os.open(f"{group}/devices.allow", os.O_WRONLY | os.O_CLOEXEC)
    try:
        for kind, *numbers, access in rules:
            device = ":".join("*" if number == ANY else str(number) for number in numbers)
            # An agent in a container cannot allow what is denied to itself.
            with contextlib.suppress(PermissionError):
                os.write(fd, f"{kind} {device} {access}".encode())
    finally:
        os.close(fd)


def make_once(group: str, rules: Sequence[Rule]) -> None:
    """Makes a group of version 1 with these rules, unless it has rules already. Raises: OSError."""
    listed = cgroupfs.read(f"{group}/devices.list")
    # The list of a group that allows everything is `a *:* rwm`.
    if not listed or listed.startswith("a"):
        cgroupfs.make(group)
        write_list(group, rules)


def attach_program(group: str, rules: Sequence[Rule]) -> None:
    """Denies all other devices to a group of version 2. Raises: OSError."""
    fd = os.open(group, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        syscalls.filter_devices(fd, _program(rules))
    finally:
        os.close(fd)


def _step(code: int, register: int = 0, value: int = 0, *, source: int = 0, offset: int = 0) -> bytes:
    return struct.pack("<BBhi", code, source << 4 | register, offset, value)


def _program(rules: Sequence[Rule]) -> bytes:
    """Instructions that return 1 if a rule allows the access in a struct bpf_cgroup_dev_ctx, else 0."""
    steps = [
        _step(_LOAD, _TYPE, source=_CONTEXT),
        _step(_COPY, _ACCESS, source=_TYPE),
        _step(_AND, _TYPE, 0xFFFF),
        _step(_SHIFT_RIGHT, _ACCESS, 16),
        _step(_LOAD, _MAJOR, source=_CONTEXT, offset=4),
        _step(_LOAD, _MINOR, source=_CONTEXT, offset=8),
    ]
    for kind, major, minor, access in rules:
        denied = sum(bit for letter, bit in _ACCESSES.items() if letter not in access)
        checks = [
            (_UNLESS_EQUAL, _TYPE, _TYPES[kind]),
            *[(_IF_ANY_BIT, _ACCESS, denied)] * bool(denied),
            *[(_UNLESS_EQUAL, _MAJOR, major)] * (major != ANY),
            *[(_UNLESS_EQUAL, _MINOR, minor)] * (minor != ANY),
        ]
        # A check that fails jumps to the next rule.
        steps += [_step(*check, offset=len(checks) - index + 1) for index, check in enumerate(checks)]
        steps += [_step(_SET, _RESULT, 1), _step(_EXIT)]
    return b"".join([*steps, _step(_SET, _RESULT, 0), _step(_EXIT)])
