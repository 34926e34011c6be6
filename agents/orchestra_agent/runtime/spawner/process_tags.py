"""Finds every process of a container, even after setsid or a double fork.

Each container has a tag: the node's random number and a counter. The tag is stored in the resource limit
RLIMIT_LOCKS, which the kernel ignores since Linux 2.4.25, which fork and exec pass on, and which any process
may lower. So what a dead spawner left is told from everything else on the machine.

The hard limit holds the node's part, the soft limit the counter. Both stay below 2^31 - 1, which some 32-bit
kernels take for `unlimited`. Containers that 0.3.0 started have the whole tag as both limits.

Source: getrlimit(2), RLIMIT_LOCKS; the kernel's asm/resource.h, RLIM_INFINITY.
"""

import os
import resource
import signal
from collections.abc import Iterator

from orchestra_agent.runtime.spawner import syscalls

RLIMIT_LOCKS = 10
COUNTER_BITS = 22
_COUNTS = 1 << COUNTER_BITS
_NODE_BITS = 40
# How many hard limits there are above every soft one.
_NODE_MARKS = (1 << 31) - 2 - _COUNTS


def new_node_tag() -> int:
    """A random node part that this process may set: below its own hard limit."""
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    top = 1 << _NODE_BITS
    if hard != resource.RLIM_INFINITY:
        top = min(top, hard - _COUNTS)
    return 1 + int.from_bytes(os.urandom(8), "big") % max(1, top - 1)


def _node_mark(node_tag: int) -> int:
    return _COUNTS + node_tag % _NODE_MARKS


def limits_of(tag: int) -> tuple[int, int]:
    """The soft and hard limit that stand for a tag."""
    return tag % _COUNTS, _node_mark(tag >> COUNTER_BITS)


def mark_of(tag: int) -> int:
    """A tag as `tagged` reports it: the hard limit and the soft one in one number."""
    counter, node = limits_of(tag)
    return node << COUNTER_BITS | counter


def mark_from(soft: int, hard: int) -> int:
    """The mark of a process with these limits, 0 for a process without a tag."""
    if soft == hard > _COUNTS:
        return mark_of(hard)
    return hard << COUNTER_BITS | soft if 0 <= soft < _COUNTS <= hard < _COUNTS + _NODE_MARKS else 0


def set_tag(tag: int) -> None:
    """Tags this process and everything that it will start."""
    resource.setrlimit(RLIMIT_LOCKS, limits_of(tag))


def mark_spawner(node_tag: int) -> None:
    """Marks this process as the node's spawner, by the soft limit alone, which children may raise."""
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (_node_mark(node_tag), hard))


def tag_as_relay(is_relay: bool) -> None:
    """Marks an agent, by the soft limit alone, or takes the mark off its child.

    An agent opens connections for others: port-forward, node ports, probes. A master on the same machine must
    not take those for its owner's, and trusts no process with a tag.
    """
    hard = resource.getrlimit(RLIMIT_LOCKS)[1]
    resource.setrlimit(RLIMIT_LOCKS, (0 if is_relay else hard, hard))


def spawners(node_tag: int) -> list[int]:
    """The node's spawner, and its children that are no container yet."""
    mark = _node_mark(node_tag)
    found = []
    for name in os.listdir("/proc"):
        if name.isdigit() and (limits := _limits(int(name)))[0] == mark != limits[1] and _alive(int(name)):
            found.append(int(name))
    return found


def _limits(pid: int) -> tuple[int, int]:
    """A process's soft and hard limit; -1 for unlimited, and for a process that has ended."""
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


def _alive(pid: int) -> bool:
    """Whether a process exists and is no zombie."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            state = stat.read(512).rpartition(b")")[2].split()[0]
    except (OSError, IndexError):
        return False
    return state not in (b"Z", b"X")


def tagged() -> Iterator[tuple[int, int]]:
    """(pid, mark) of every living process with a tag."""
    for name in os.listdir("/proc"):
        if name.isdigit():
            pid = int(name)
            mark = mark_from(*_limits(pid))
            if mark and _alive(pid):
                yield pid, mark


def members(tag: int) -> list[int]:
    """The living processes of one container."""
    wanted = mark_of(tag)
    return [pid for pid, mark in tagged() if mark == wanted]


def leftovers(node_tag: int) -> list[int]:
    """The living processes of every container of one node."""
    node = _node_mark(node_tag)
    return [pid for pid, mark in tagged() if mark >> COUNTER_BITS == node]


def kill(pid: int, tag: int, number: int = signal.SIGKILL) -> None:
    """Signals a process if it still has the tag or its node's part: the pid may have been reused."""
    try:
        fd = syscalls.pidfd_open(pid)
    except OSError:
        return
    try:
        limits, node = _limits(pid), _node_mark(tag)
        mark = mark_from(*limits)
        if mark == mark_of(tag) or node in (mark >> COUNTER_BITS, limits[0]):
            syscalls.pidfd_send_signal(fd, number)
    except OSError:
        pass
    finally:
        os.close(fd)


def usage(pid: int) -> tuple[int, int, int]:
    """(cpu milliseconds, resident bytes, 1) of one process; zeros if it has ended."""
    try:
        with open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
    except OSError:
        return 0, 0, 0
    # With the time of the children that it has waited for, which may never have been seen alive.
    ticks = sum(map(int, fields[11:15]))
    return ticks * 1000 // os.sysconf("SC_CLK_TCK"), int(fields[21]) * os.sysconf("SC_PAGE_SIZE"), 1


def session_of(pid: int) -> int:
    """The id of a process's session, 0 if the process has ended."""
    try:
        return os.getsid(pid)
    except OSError:
        return 0


def program_of(pid: int) -> str:
    """The short name of a process's program, "" if it has ended."""
    try:
        with open(f"/proc/{pid}/comm", "rb") as name:
            return name.read().decode(errors="replace").strip()
    except OSError:
        return ""


def signal_session(session: int, tag: int, number: int) -> bool:
    """Signals a command in a container, and what it started: one session. Whether any process was left."""
    found_any = False
    for pid in members(tag):
        if session_of(pid) == session:
            found_any = True
            kill(pid, tag, number)
    return found_any
