"""What the agent and its joining program (join.py) tell each other."""

from enum import IntEnum
from typing import NamedTuple


class JoinOrder(NamedTuple):
    """joined_by: see State. only_own_master: it must run as root or as this user, on this machine."""

    data_dir: str
    name: str
    master: str
    join_string: str
    joined_by: str
    only_own_master: bool


class Outcome(IntEnum):
    """The program's exit code."""

    JOINED = 0
    # The cluster has no credentials.
    OPEN = 10
    # Trying again will not help.
    REFUSED = 11
    LATER = 12
