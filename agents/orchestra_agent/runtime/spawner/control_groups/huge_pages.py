"""Finds the machine's pools of huge pages, and limits a cgroup's share of them, with cgroup v2.

Source: the kernel's Documentation/admin-guide/{mm/hugetlbpage,cgroup-v2}.
"""

import contextlib
import os
from collections.abc import Iterable, Mapping

from orchestra_agent.runtime.spawner.control_groups import cgroupfs

POOLS = "/sys/kernel/mm/hugepages"
# The units in the names of the controller's files, such as hugetlb.2MB.max.
_UNITS = ((1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB"))


def pools() -> dict[int, int]:
    """Returns the bytes in each pool that is not empty, by the bytes of one page."""
    try:
        names = os.listdir(POOLS)
    except OSError:
        # The kernel has no huge pages.
        return {}
    found = {}
    for name in names:
        page_bytes = int(name.removeprefix("hugepages-").removesuffix("kB")) * 1024
        if pages := cgroupfs.read_number(f"{POOLS}/{name}/nr_hugepages"):
            found[page_bytes] = pages * page_bytes
    return found


def limit(ancestors: Iterable[str], group: str, limits: Mapping[int, int]) -> None:
    """Limits the cgroup with the directory `group` to a number of bytes for each page size. Raises: OSError.

    The controller is first enabled in `ancestors`, from the top down. Where that is not allowed, as for an
    agent without root, nothing is limited.
    """
    for ancestor in ancestors:
        with contextlib.suppress(OSError):
            cgroupfs.write(f"{ancestor}/cgroup.subtree_control", "+hugetlb")
    for page_bytes, amount in limits.items():
        size = next(f"{page_bytes // unit}{name}" for unit, name in _UNITS if page_bytes >= unit)
        # With the limit on reservations, mmap(2) fails, and a program can fall back to ordinary pages. With
        # the other limit alone, the program would get SIGBUS when it touches the memory.
        cgroupfs.write_if_exists(f"{group}/hugetlb.{size}.rsvd.max", str(amount))
        cgroupfs.write_if_exists(f"{group}/hugetlb.{size}.max", str(amount))
