"""Keeps huge pages out of this process's memory, and copies the pages that it shares since a fork."""

import os
import re

from orchestra_agent.runtime.spawner.linux import syscalls

# Values for madvise(2).
_MADV_NOHUGEPAGE = 15
_MADV_POPULATE_WRITE = 23


def _writable_mappings() -> list[tuple[int, int]]:
    """Returns (start, length) of each private, writable mapping."""
    with open("/proc/self/maps", "rb") as file:
        ranges = [line.partition(b" ")[0].split(b"-") for line in file if b" rw-p " in line]
    return [(int(start, 16), int(end, 16) - int(start, 16)) for start, end in ranges]


def avoid_huge_pages() -> None:
    """Keeps the kernel from backing the memory that is mapped so far with transparent huge pages.

    Where they are enabled for all programs, as on Debian, the kernel would fill unused and freed pages again.
    """
    # prctl(PR_SET_THP_DISABLE) would also cover later mappings, but containers would inherit it.
    for start, length in _writable_mappings():
        syscalls.advise(start, length, _MADV_NOHUGEPAGE)


def copy_shared_pages() -> None:
    """Copies the pages that are shared since a fork, so that page faults do not delay a container's start.

    The spawner can fork a container's process before it is needed. Parent and child then share each page
    until one of them writes to it, which causes a page fault and a copy. Updating a reference count is such a
    write, so Python may touch any page. This function therefore copies every writable page that is in memory.
    Both processes call it, but only while idle. Before Linux 5.14 it does nothing.
    """
    page = os.sysconf("SC_PAGE_SIZE")
    for start, length in _writable_mappings():
        # Only runs of resident pages are copied: pages that were never used must not begin to take memory.
        for run in re.finditer(rb"[^\0]+", syscalls.resident_pages(start, length)):
            syscalls.advise(start + run.start() * page, len(run[0]) * page, _MADV_POPULATE_WRITE)
