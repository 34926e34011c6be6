"""Tunes this process's memory: unmaps rarely used code, avoids huge pages, and copies shared pages early.

Pages of programs and libraries are mapped from files. A page that was never written to can be unmapped, and
the next use maps it again, mostly from the page cache. For the node agent and its spawner (the process that
runs containers), which are idle nearly always, such pages are a third of their resident memory.
"""

import os
import re

from orchestra_agent.runtime.spawner.linux import syscalls

# Values for madvise(2), which `syscalls.advise` calls.
_MADV_DONTNEED = 4
_MADV_NOHUGEPAGE = 15
_MADV_POPULATE_WRITE = 23


def _clean_mappings() -> list[tuple[int, int]]:
    """Returns (start, length) of each read-only file mapping in which this process has changed no page."""
    mappings = []
    start = length = 0
    with open("/proc/self/smaps", "rb") as lines:
        for line in lines:
            word, _, rest = line.partition(b" ")
            if not word.endswith(b":"):
                # A new mapping: `start-end permissions offset device inode path`.
                fields = rest.split()
                begin, _, end = word.partition(b"-")
                start = int(begin, 16)
                # The inode of an anonymous mapping is 0.
                is_read_only_file = fields[0][:2] == b"r-" and fields[3] != b"0"
                length = int(end, 16) - start if is_read_only_file else 0
            elif word == b"Anonymous:" and length and rest.split()[0] == b"0":
                mappings.append((start, length))
    return mappings


def release_code_pages() -> None:
    """Unmaps the pages of unchanged read-only file mappings until their next use. Takes about 1 ms."""
    for start, length in _clean_mappings():
        syscalls.advise(start, length, _MADV_DONTNEED)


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
        # `resident_pages` returns the result of mincore(2): a byte for each page, 0 unless it is in memory.
        for run in re.finditer(rb"[^\0]+", syscalls.resident_pages(start, length)):
            syscalls.advise(start + run.start() * page, len(run[0]) * page, _MADV_POPULATE_WRITE)
