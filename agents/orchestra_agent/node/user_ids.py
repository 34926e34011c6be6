"""The user ids that an agent can use: the machine's, or the ids of its user namespace."""

import os
from typing import Final

from orchestra.base.records import dataclass


@dataclass
class OwnIds:
    """The ids of this process, which `user_namespace.enter` changes."""

    # The user on the machine, while this process is root of the namespace; otherwise 0.
    user: int = 0
    # How many ids the namespace has, from 0 on.
    count: int = 0
    # The namespace's maps. Files that were made under other maps have other owners.
    maps: str = ""
    # Why an ordinary user's agent has not entered one.
    why_not: str = ""


own: Final = OwnIds()


def machine_user() -> int:
    """Returns the id that this process has on the machine: 0 only for the real root."""
    return own.user or os.geteuid()
