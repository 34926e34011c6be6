"""The values of a pod's `status.phase`."""

from typing import Final

PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
# The terminal phases: all containers have terminated, and none will be restarted.
FINISHED: Final = ("Succeeded", "Failed")
