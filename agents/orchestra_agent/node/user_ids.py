"""The agent's user id on the host, and the ids that it can use in its user namespace.

A rootless agent enters a user namespace in which it is root. So `os.geteuid()` does not show whether the
agent has real root privileges; `host_uid` does.
"""

import os
from dataclasses import dataclass
from typing import Final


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


def host_uid() -> int:
    """Returns this process's uid on the host. It is 0 only for the real root."""
    return agent_namespace.user or os.geteuid()
