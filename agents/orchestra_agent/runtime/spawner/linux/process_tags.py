"""Finds every process of a container without cgroups, even after setsid or a double fork.

Each container has a "tag", which consists of the "node tag" (a random number for the node) and a counter that
numbers the node's containers. It is stored in the resource limit RLIMIT_LOCKS, which the kernel ignores since
Linux 2.4.25, which fork and exec pass on, and which any process may lower. So a container's processes can be
found even after a crash of the spawner.

- The soft limit is the counter.
- The hard limit is `node_hash`, a 31-bit hash of the node tag. The full node tag may not fit in a limit.

The hash cannot be reversed, so a tag cannot be read back from a process. Processes are compared by the
hash of their tag instead, which is `node_hash << COUNTER_BITS | counter`.

Source: getrlimit(2), RLIMIT_LOCKS; the kernel's asm/resource.h, RLIM_INFINITY.
"""

import os
import resource
import signal
from collections.abc import Iterator

from orchestra_agent.runtime.spawner.linux import syscalls

RLIMIT_LOCKS = 10
# A tag is `node_tag << COUNTER_BITS | counter`.
COUNTER_BITS = 22
_COUNTER_RANGE = 1 << COUNTER_BITS
_NODE_TAG_BITS = 40
# The number of node hashes. They lie above every counter, because a hard limit cannot be below the soft one,
# and below 2^31 - 1, which some 32-bit kernels take for `unlimited`.
_NODE_HASH_COUNT = (1 << 31) - 2 - _COUNTER_RANGE


def new_node_tag() -> int:
    """Returns a random node tag whose node hash can be set without raising this process's hard limit."""
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    top = 1 << _NODE_TAG_BITS
    if hard != resource.RLIM_INFINITY:
        top = min(top, hard - _COUNTER_RANGE)
    return 1 + int.from_bytes(os.urandom(8), "big") % max(1, top - 1)


def _node_hash(node_tag: int) -> int:
    return _COUNTER_RANGE + node_tag % _NODE_HASH_COUNT


def limits_of(tag: int) -> tuple[int, int]:
    """Returns the soft and the hard limit that store a tag."""
    return tag % _COUNTER_RANGE, _node_hash(tag >> COUNTER_BITS)


def hash_of(tag: int) -> int:
    """Returns the hash that `tagged_processes` reports for a process with this tag."""
    counter, node_hash = limits_of(tag)
    return node_hash << COUNTER_BITS | counter


def hash_from(soft: int, hard: int) -> int:
    """Returns the hash of a process with these limits, or 0 for a process without a tag."""
    if soft == hard > _COUNTER_RANGE:
        # A container that has outlived upgrades may have the whole tag in both limits.
        return hash_of(hard)
    is_tag = 0 <= soft < _COUNTER_RANGE <= hard < _COUNTER_RANGE + _NODE_HASH_COUNT
    return hard << COUNTER_BITS | soft if is_tag else 0


def set_tag(tag: int) -> None:
    """Tags this process and everything that it will start."""
    resource.setrlimit(RLIMIT_LOCKS, limits_of(tag))


def mark_spawner(node_tag: int) -> None:
    """Identifies this process as the node's spawner, by putting the node hash in its soft limit only."""
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (_node_hash(node_tag), hard))


def mark_netd(node_tag: int) -> None:
    """Identifies this process as a netd of the node, with the mark of the next node tag's spawner."""
    mark_spawner(node_tag + 1)


def tag_as_relay(is_relay: bool) -> None:
    """Makes an API server on this machine require credentials from this process, or undoes that.

    This is a second use of RLIMIT_LOCKS, unrelated to the tags of containers. A master trusts the processes
    of root and of its own Unix user unless their soft limit is lowered, and one of 0.7.0 does so over TCP
    too. A process that relays the connections of other programs, as for port-forward, must not pass that
    trust on. So it calls this with True, which sets the soft limit to 0. A child process inherits the 0, and
    can call this with False to be trusted again.
    """
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (0 if is_relay else hard, hard))


def spawners(node_tag: int) -> list[int]:
    """Returns the pids of the node's spawner, and of its forked children that have yet to call `set_tag`."""
    node_hash = _node_hash(node_tag)
    pids = []
    for name in os.listdir("/proc"):
        if name.isdigit():
            pid = int(name)
            soft, hard = _limits(pid)
            if soft == node_hash and hard != node_hash and is_alive(pid):
                pids.append(pid)
    return pids


def netds(node_tag: int) -> list[int]:
    """Returns the pids of the node's netd processes, including retired ones."""
    return spawners(node_tag + 1)


def _limits(pid: int) -> tuple[int, int]:
    """Returns a process's soft and hard limit; -1 for unlimited, and for a process that has ended."""
    try:
        return resource.prlimit(pid, RLIMIT_LOCKS)
    except PermissionError:
        # Another user's process; its limits file is readable by all.
        try:
            with open(f"/proc/{pid}/limits", "rb") as limits:
                for line in limits:
                    if line.startswith(b"Max file locks"):
                        soft, hard = (int(word) if word.isdigit() else -1 for word in line.split()[3:5])
                        return soft, hard
        except OSError:
            pass
    except OSError:
        pass
    return -1, -1


def is_alive(pid: int) -> bool:
    """Whether a process exists and is no zombie."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            state = stat.read(512).rpartition(b")")[2].split()[0]
    except (OSError, IndexError):
        return False
    return state not in (b"Z", b"X")


def tagged_processes() -> Iterator[tuple[int, int]]:
    """Yields (pid, hash) of every running process that has a tag."""
    for name in os.listdir("/proc"):
        if name.isdigit():
            pid = int(name)
            tag_hash = hash_from(*_limits(pid))
            if tag_hash and is_alive(pid):
                yield pid, tag_hash


def members(tag: int) -> list[int]:
    """Returns the pids of the running processes of one container."""
    wanted = hash_of(tag)
    return [pid for pid, tag_hash in tagged_processes() if tag_hash == wanted]


def leftovers(node_tag: int) -> list[int]:
    """Returns the pids of the running processes of all containers of one node."""
    node_hash = _node_hash(node_tag)
    return [pid for pid, tag_hash in tagged_processes() if tag_hash >> COUNTER_BITS == node_hash]


def kill(pid: int, tag: int, signal_number: int = signal.SIGKILL) -> None:
    """Signals a process after checking that its pid has not been reused.

    `tag` is a container's tag, or a node tag, which matches the node's containers, spawner and netd.
    """
    try:
        fd = syscalls.pidfd_open(pid)
    except OSError:
        return
    try:
        soft, hard = _limits(pid)
        tag_hash = hash_from(soft, hard)
        is_of_node = tag_hash >> COUNTER_BITS == _node_hash(tag)
        if tag_hash == hash_of(tag) or is_of_node or soft in (_node_hash(tag), _node_hash(tag + 1)):
            syscalls.pidfd_send_signal(fd, signal_number)
    except OSError:
        pass
    finally:
        os.close(fd)


def usage(pid: int) -> tuple[int, int, int]:
    """Returns (CPU milliseconds, resident bytes, 1) for a process, or zeros if it has ended.

    The last item lets a caller count processes by summing the results.
    """
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
    except OSError:
        return 0, 0, 0
    # utime, stime, cutime and cstime. The last two cover reaped children, including those that began and
    # ended between two measurements.
    ticks = sum(map(int, fields[11:15]))
    resident_pages = int(fields[21])
    return ticks * 1000 // os.sysconf("SC_CLK_TCK"), resident_pages * os.sysconf("SC_PAGE_SIZE"), 1


def session_of(pid: int) -> int:
    """Returns the id of a process's Unix session (see setsid(2)), or 0 if the process has ended."""
    try:
        return os.getsid(pid)
    except OSError:
        return 0


def program_of(pid: int) -> str:
    """Returns the short name of a process's program, or "" if it has ended."""
    try:
        with open(f"/proc/{pid}/comm", "rb") as name:
            return name.read().decode(errors="replace").strip()
    except OSError:
        return ""


def signal_session(session: int, tag: int, signal_number: int) -> bool:
    """Signals the processes of one session in a container. Returns whether there were any."""
    found_any = False
    for pid in members(tag):
        if session_of(pid) == session:
            found_any = True
            kill(pid, tag, signal_number)
    return found_any
