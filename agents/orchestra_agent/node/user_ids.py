"""The agent's user id on the host, and the ids that it can use in its user namespace.

A rootless agent enters a user namespace in which it is root. So `os.geteuid()` does not show whether the
agent has real root privileges; `host_uid` does.
"""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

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
    """Returns this process's uid on the host. It is 0 only for the real root."""
    return agent_namespace.user or os.geteuid()
