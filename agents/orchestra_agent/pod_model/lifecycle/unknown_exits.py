"""The exit statuses that a node reports for containers whose real exit was never observed.

If the spawner dies or the node reboots, the containers end and their exit statuses are lost.
"""

from typing import NamedTuple


class UnknownExit(NamedTuple):
    """The exit status to report in place of a lost one."""

    code: int
    signal: int
    reason: str
    message: str


# The spawner has died, and the containers were killed with it: 137 is the exit code after signal 9, SIGKILL.
SPAWNER_LOST = UnknownExit(
    137,
    9,
    "ContainerStatusUnknown",
    "The container could not be located when the node's runtime was started again",
)
# The node has rebooted. Exit code 255 and the reason "Unknown" are what container runtimes report for that.
REBOOTED = UnknownExit(255, 0, "Unknown", "The node was restarted")
