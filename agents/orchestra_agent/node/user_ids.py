"""The agent's user on its machine, the ids that it can use, and what it may configure there.

A rootless agent enters a user namespace in which it is root. So `os.geteuid()` does not show whether root has
started the agent; `host_uid` does. If the machine is a system container, even its root lacks some ids and
privileges. So ask for the one that is needed: `has_uid`, `owns_network`, or a check in `syscalls`.
"""

import os
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from orchestra_agent.runtime.spawner.linux import syscalls

# A process cannot leave its user namespace. So an agent that starts itself again with execve(2) passes on its
# uid on the host in this environment variable.
HOST_UID_VARIABLE: Final = "ORCHESTRA_HOST_UID"


@dataclass
class AgentUserNamespace:
    """The user namespace of a rootless agent. It is filled in at start-up.

    The defaults describe an agent that has not entered a user namespace.
    """

    # The agent's uid on the host, which is mapped to root in the namespace.
    user: int = 0
    # The number of ids that the namespace maps, starting at 0.
    count: int = 0
    # The namespace's uid and gid maps. If they have changed since an image was unpacked, its files appear to
    # have the wrong owners, so the agent discards that image.
    maps: str = ""
    # The reason why a rootless agent could not enter a user namespace, or "".
    why_not: str = ""


agent_namespace: Final = AgentUserNamespace()


def record_namespace(uid_on_host: int) -> None:
    """Fills in `agent_namespace`, once this process is in the user namespace."""
    id_maps = [Path("/proc/self", name).read_text().split() for name in ("uid_map", "gid_map")]
    agent_namespace.user = uid_on_host
    agent_namespace.maps = "\n".join(" ".join(fields) for fields in id_maps)
    # Every third field is a range's size.
    agent_namespace.count = min(sum(map(int, fields[2::3])) for fields in id_maps)


def resume_after_exec() -> None:
    """Records the user namespace that this process has entered in an earlier run of the agent, if any."""
    if uid := os.environ.pop(HOST_UID_VARIABLE, ""):
        record_namespace(int(uid))


def host_uid() -> int:
    """Returns this process's uid on its machine, which may be a system container."""
    return agent_namespace.user or os.geteuid()


def host_gid() -> int:
    """Returns this process's gid on its machine. The first range of a namespace's gid map has it."""
    return int(agent_namespace.maps.splitlines()[1].split()[1]) if agent_namespace.maps else os.getegid()


def is_container_root() -> bool:
    """Whether the agent was started as root of a user namespace, as in a system container."""
    return host_uid() == 0 and not syscalls.is_host_root()


def owns_network() -> bool:
    """Whether the agent may configure the machine's devices, routes and nftables."""
    return syscalls.owns_namespace("net", syscalls.CAP_NET_ADMIN | syscalls.CAP_SYS_ADMIN)


def parse_id_map(text: str) -> list[range]:
    """Returns the ids that exist inside a user namespace, given its uid_map or gid_map."""
    lines = (map(int, line.split()) for line in text.splitlines())
    return [range(first, first + count) for first, _, count in lines]


@cache
def _mapped_ids(file_name: str) -> list[range]:
    """Must not be called before a rootless agent has entered its user namespace."""
    return parse_id_map(Path("/proc/self", file_name).read_text())


def has_uid(uid: int) -> bool:
    """Whether a uid exists in the agent's user namespace."""
    return any(uid in each for each in _mapped_ids("uid_map"))


def has_gid(gid: int) -> bool:
    """Whether a gid exists in the agent's user namespace."""
    return any(gid in each for each in _mapped_ids("gid_map"))


def highest_gid() -> int:
    """Returns the highest gid that exists in the agent's user namespace."""
    return max(each.stop for each in _mapped_ids("gid_map")) - 1
