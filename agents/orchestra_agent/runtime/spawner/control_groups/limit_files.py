"""Writes a cgroup's CPU request, CPU limit and memory limit, whose files differ between cgroup v1 and v2.

In each function, `path` is the cgroup's directory, and `version` is 1 or 2. `is_node` means the parent cgroup
of all of a node's pods.
"""

import contextlib
import errno

from orchestra_agent.runtime.spawner.control_groups import cgroupfs

# The period of the CPU quota, and the kernel's smallest quota.
_PERIOD_US = 100_000
_QUOTA_US_MIN = 1000
# The range of cpu.shares.
_SHARES_MIN = 2
_SHARES_MAX = 262_144
# The default cpu.shares (v1), and the default and the largest cpu.weight (v2).
_SHARES_DEFAULT = 1024
_WEIGHT_DEFAULT = 100
_WEIGHT_MAX = 10_000
# How much more memory is freed than a lower limit needs, because the container keeps running meanwhile.
_RECLAIM_MARGIN_BYTES = 1 << 20


def shares_of(cpu_millis: int) -> int:
    """Converts a CPU request to cpu.shares. Source: Kubernetes' MilliCPUToShares."""
    return min(_SHARES_MAX, max(_SHARES_MIN, cpu_millis * 1024 // 1000))


def weight_of(shares: int) -> int:
    """Converts cpu.shares to cpu.weight (1 to 10,000). Source: Kubernetes' KEP 2254."""
    return 1 + (shares - _SHARES_MIN) * 9999 // (_SHARES_MAX - _SHARES_MIN)


def node_weight_of(shares: int) -> int:
    """Converts cpu.shares to the cpu.weight of the node's cgroup, so that one core has the default weight.

    That cgroup competes with the machine's services, which have the default weight. By `weight_of`, all pods
    of a machine with two cores would together get less CPU time than one busy service.
    """
    return min(_WEIGHT_MAX, max(1, shares * _WEIGHT_DEFAULT // _SHARES_DEFAULT))


def set_cpu_request(path: str, version: int, millis: int, *, is_node: bool) -> None:
    """Sets a cgroup's share of a busy CPU, from a request in thousandths of a core. Raises: OSError."""
    shares = shares_of(millis)
    if version == 2:
        weight = node_weight_of(shares) if is_node else weight_of(shares)
        cgroupfs.write_if_exists(f"{path}/cpu.weight", str(weight))
    else:
        cgroupfs.write_if_exists(f"{path}/cpu.shares", str(shares))


def set_cpu_shares(path: str, version: int, shares: int) -> None:
    """Sets a cgroup's share of a busy CPU in Docker's unit, in which 1024 is usual. Raises: OSError."""
    if version == 2:
        cgroupfs.write_if_exists(f"{path}/cpu.weight", str(node_weight_of(shares)))
    else:
        cgroupfs.write_if_exists(f"{path}/cpu.shares", str(shares))


def set_cpu_limit(path: str, version: int, millis: int) -> None:
    """Limits a cgroup's CPU time, in thousandths of a core. 0 means no limit. Raises: OSError."""
    quota = millis * _PERIOD_US // 1000
    quota = max(_QUOTA_US_MIN, quota) if quota else 0
    if version == 2:
        cgroupfs.write_if_exists(f"{path}/cpu.max", f"{quota or 'max'} {_PERIOD_US}")
    else:
        cgroupfs.write_if_exists(f"{path}/cpu.cfs_quota_us", str(quota or -1))


def set_memory(path: str, version: int, limit: int, *, is_node: bool, swap: int = 0) -> None:
    """Limits a cgroup's memory, in bytes. 0 means no limit.

    A pod may exceed its limit by `swap` bytes of swap, or with -1 by any amount. The node's cgroup may swap.
    Raises: OSError, with EBUSY when more memory is in use than the new limit.
    """
    if version == 2:
        # Only a lowered limit is checked against the usage. A caller that changes only the CPU limit also
        # passes the current memory limit, and that must not fail.
        before = cgroupfs.read_number(f"{path}/memory.max")
        is_lowered = limit and (not before or limit < before)
        if is_lowered and not _reclaim_down_to(path, limit):
            # The kernel would accept the limit, and kill processes at once.
            raise OSError(errno.EBUSY, "more memory is in use")
        cgroupfs.write_if_exists(f"{path}/memory.max", str(limit or "max"))
        if not is_node:
            cgroupfs.write_if_exists(f"{path}/memory.swap.max", str(swap) if limit and swap >= 0 else "max")
        return
    with_swap = f"{path}/memory.memsw.limit_in_bytes"
    memory = f"{path}/memory.limit_in_bytes"
    # The limit of memory plus swap must never be below that of memory, which dictates the order.
    is_raised = not limit or limit > cgroupfs.read_number(memory)
    values = {memory: limit or -1, with_swap: limit + swap if limit and swap >= 0 else -1}
    for file in (with_swap, memory) if is_raised else (memory, with_swap):
        if not is_node or file == memory:
            cgroupfs.write_if_exists(file, str(values[file]))


def _reclaim_down_to(path: str, limit: int) -> bool:
    """Returns whether a cgroup v2 uses at most `limit` bytes, after dropping cached files if that is enough.

    cgroup v1 does this by itself when its limit is lowered. Otherwise a container that has once read a large
    file could never be given a lower limit.
    """
    excess = cgroupfs.read_number(f"{path}/memory.current") - limit
    if excess <= 0:
        return True
    cached = sum(
        cgroupfs.read_field(f"{path}/memory.stat", name) for name in ("inactive_file", "active_file")
    )
    if excess > cached:
        return False
    # Linux has this file since 5.19. The write fails if the kernel frees less than it was asked to.
    with contextlib.suppress(OSError):
        cgroupfs.write(f"{path}/memory.reclaim", str(excess + _RECLAIM_MARGIN_BYTES))
    return cgroupfs.read_number(f"{path}/memory.current") <= limit
