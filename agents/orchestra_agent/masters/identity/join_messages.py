"""What the agent and its joining program (join.py) tell each other."""

from enum import IntEnum
from typing import NamedTuple


class JoinOrder(NamedTuple):
    """The agent's order to the joining program: as which node to join, at which master, and with what."""

    data_dir: str
    name: str
    master: str
    join_string: str
    # The value to store as `State.joined_by`.
    joined_by: str
    # If set, the master must run on this machine, as root or as this user.
    only_own_master: bool


class Outcome(IntEnum):
    """The program's exit code."""

    JOINED = 0
    # The cluster has no credentials.
    OPEN = 10
    # Trying again will not help.
    REFUSED = 11
    LATER = 12
