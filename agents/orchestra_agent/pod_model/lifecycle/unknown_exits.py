"""What to report for containers that ended while neither agent nor spawner ran."""

from typing import NamedTuple


class UnknownExit(NamedTuple):
    """The exit status to report in place of the unknown one."""

    code: int
    signal: int
    reason: str
    message: str


SPAWNER_LOST = UnknownExit(
    137,
    9,
    "ContainerStatusUnknown",
    "The container could not be located when the node's runtime was started again",
)
# Container engines report the same after a reboot.
REBOOTED = UnknownExit(255, 0, "Unknown", "The node was restarted")
