"""Allocates each pod with `hostUsers: false` a range of 65,536 uids and gids that is unused on the node.

The ranges lie above the ids that useradd, SSSD and systemd-nspawn give out, and below 2**31, where ids turn
negative in some programs. Source: systemd's "Users, Groups, UIDs and GIDs on systemd Systems".
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct
from collections.abc import Iterable, Iterator

# The ids in one range, the first id of the first range, and the number of ranges.
SIZE = 1 << 16
FIRST = 0x7800_0000
COUNT = 2046
# Each range in use has a lock on the byte of this file at the range's index. One machine may run several
# Orchestra nodes, and the locks keep them from taking the same range.
_LOCK_FILE = "/run/orchestra-user-ids.lock"
# The fcntl command for a non-blocking lock that belongs to an open file description, not to a process.
_F_OFD_SETLK = 37
_ACCOUNT_FILES = ("/etc/passwd", "/etc/group")
_SUBORDINATE_ID_FILES = ("/etc/subuid", "/etc/subgid")


def reserve(pod: str, record: str) -> tuple[int, int]:
    """Reserves a free range. Returns its first id, and a file descriptor. Closing that frees the range.

    `pod` is the pod's metadata.uid. The range is written to the file `record`, so that the pod gets the same
    range after a restart of this process. Raises: OSError.
    """
    recorded = _read(record).strip()
    # A pod with a record tries its old range first. A restart of this process releases its locks, so a new
    # pod could take that range first. To make this unlikely, a new pod starts at an index derived from `pod`.
    start = (int(recorded) - FIRST) // SIZE if recorded.isdigit() else int.from_bytes(pod.encode(), "big")
    taken = taken_ranges(
        b"\n".join(map(_read, _ACCOUNT_FILES)), b"\n".join(map(_read, _SUBORDINATE_ID_FILES))
    )
    lock = os.open(_LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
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


def taken_ranges(accounts: bytes, subordinate_ids: bytes) -> set[int]:
    """Returns the indexes of the ranges that contain an id that the node uses.

    `accounts` has the lines of passwd(5) and group(5), and `subordinate_ids` those of subuid(5) and
    subgid(5).
    """
    # Each span is (first id, number of ids). The lines are NAME:PASSWORD:UID:GID:... in passwd,
    # NAME:PASSWORD:GID:MEMBERS in group, and NAME:FIRST:COUNT in subuid and subgid.
    spans = [(each, 1) for line in accounts.splitlines() for each in _numbers(line.split(b":")[2:4])]
    for line in subordinate_ids.splitlines():
        numbers = list(_numbers(line.split(b":")[1:3]))
        if len(numbers) == 2:
            spans.append((numbers[0], numbers[1]))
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
        # A struct flock that locks the byte at `index`: type, whence, start, length and pid.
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
