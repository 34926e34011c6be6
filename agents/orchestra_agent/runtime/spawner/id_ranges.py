"""Gives each pod with a user namespace 65,536 ids of the node that nobody else has.

The ranges lie above what useradd, SSSD and systemd-nspawn give out, and below 2**31, where ids turn negative
in some programs. Source: systemd's "Users, Groups, UIDs and GIDs on systemd Systems".
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from collections.abc import Iterable, Iterator

SIZE = 1 << 16
FIRST = 0x7800_0000
COUNT = 2046
# Each range in use has a lock on one byte here, so that the spawners of a machine take different ones.
_LOCKS = "/run/orchestra-user-ids.lock"
_F_OFD_SETLK = 37
_ACCOUNTS = ("/etc/passwd", "/etc/group")
_DELEGATED = ("/etc/subuid", "/etc/subgid")


def claim(pod: str, record: str) -> tuple[int, int]:
    """(the first id of a free range, a descriptor that holds it until it is closed). Raises: OSError.

    record: a file of the pod that names its range, so that a later spawner gives it the same one.
    """
    recorded = _read(record).strip()
    # Pods begin their search at different places: a new one seldom takes the range of one that is to resume.
    start = (int(recorded) - FIRST) // SIZE if recorded.isdigit() else int.from_bytes(pod.encode(), "big")
    taken = taken_ranges(b"\n".join(map(_read, _ACCOUNTS)), b"\n".join(map(_read, _DELEGATED)))
    lock = os.open(_LOCKS, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        for index in ((start + step) % COUNT for step in range(COUNT)):
            if index not in taken and _try_lock(lock, index):
                with open(record, "w") as file:
                    file.write(f"{FIRST + index * SIZE}\n")
                return FIRST + index * SIZE, lock
        last = FIRST + COUNT * SIZE - 1
        raise OSError(errno.EUSERS, f"other pods, users and /etc/subuid have all ids from {FIRST} to {last}")
    except OSError:
        os.close(lock)
        raise


def taken_ranges(accounts: bytes, delegated: bytes) -> set[int]:
    """The numbers of the ranges that have an id of the node.

    accounts: the lines of passwd(5) and group(5). delegated: those of subuid(5) and subgid(5).
    """
    spans = [(each, 1) for line in accounts.splitlines() for each in _numbers(line.split(b":")[2:4])]
    for line in delegated.splitlines():
        found = list(_numbers(line.split(b":")[1:3]))
        if len(found) == 2:
            spans.append((found[0], found[1]))
    taken: set[int] = set()
    for first, count in spans:
        if count:
            taken.update(
                range(max(0, (first - FIRST) // SIZE), min(COUNT, (first + count - 1 - FIRST) // SIZE + 1))
            )
    return taken


def _numbers(fields: Iterable[bytes]) -> Iterator[int]:
    return (int(each) for each in fields if each.strip().isdigit() and len(each) < 32)


def _try_lock(fd: int, index: int) -> bool:
    try:
        fcntl.fcntl(fd, _F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, index, 1, 0))
    except BlockingIOError:
        return False
    return True


def _read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError:
        return b""
