"""The values of a pod's `status.phase`, and the annotation that restarts the containers of a running pod."""

from collections.abc import Mapping
from typing import Final

PHASES: Final = ("Pending", "Running", "Succeeded", "Failed", "Unknown")
# The terminal phases: all containers have terminated, and none will be restarted.
FINISHED: Final = ("Succeeded", "Failed")
# When this pod annotation gets a new value, such as the current time, the agent restarts all app containers
# and sidecars in place, as `docker restart` does. The key plus ".NAME" restarts one container.
RESTART_REQUESTED: Final = "orchestra.dev/restart-requested"


def requests_restart(before: Mapping[str, str], after: Mapping[str, str], container: str) -> bool:
    """Whether a change of a pod's annotations asks to restart this container. A removal does not."""
    keys = (RESTART_REQUESTED, f"{RESTART_REQUESTED}.{container}")
    return any(key in after and after[key] != before.get(key) for key in keys)
