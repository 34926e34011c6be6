"""Which resource limits this node can enforce, and how to enable the others."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra_agent.runtime.contract import ControlGroups, ResourceLimits

# The kernel command line of a Raspberry Pi: newer systems, then older ones.
_COMMAND_LINES: Final = ("/boot/firmware/cmdline.txt", "/boot/cmdline.txt")
_PARAMETERS: Final = "cgroup_enable=memory cgroup_memory=1"


def remedy(lacking: Sequence[str], controllers: str, command_line: str, file: str) -> str:
    """How to enable a memory controller that the kernel has disabled; "" if it is not disabled.

    controllers: /proc/cgroups. command_line: /proc/cmdline. file: where to edit the command line, if known.
    """
    listed = {fields[0]: fields[3] for line in controllers.splitlines() if len(fields := line.split()) == 4}
    disabled = any(
        word.startswith("cgroup_disable=") and "memory" in word.partition("=")[2].split(",")
        for word in command_line.split()
    )
    # Newer kernels do not list disabled controllers.
    off = listed["memory"] == "0" if "memory" in listed else disabled or bool(file)
    if "memory" not in lacking or not off:
        return ""
    where = f"the line in {file}" if file else "the kernel's command line"
    return f"the kernel's memory controller is disabled: add {_PARAMETERS} to {where}, and reboot"


def why_not_enforced(groups: ControlGroups) -> str:
    """Why this node does not enforce some limits, and how to fix it."""
    file = next((path for path in _COMMAND_LINES if Path(path).exists()), "")
    controllers = _read("/proc/cgroups")
    command_line = _read("/proc/cmdline")
    return remedy(groups.missing_controllers, controllers, command_line, file) or groups.missing


def _read(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""


def condition(groups: ControlGroups, why: str, now_ns: int) -> core.NodeCondition:
    """The LimitsEnforced condition. why: see `why_not_enforced`."""
    now = time_from_ns(now_ns)
    found = core.NodeCondition(type="LimitsEnforced", lastHeartbeatTime=now, lastTransitionTime=now)
    if groups.missing_controllers:
        found.status = "False"
        found.reason = "MissingControllers" if groups.version else "NoControlGroups"
        found.message = f"the kernel enforces no limits of {', '.join(groups.missing_controllers)}: {why}"
        if "memory" in groups.missing_controllers:
            found.message += (
                "; the node measures memory instead, so a container can pass its limit for a moment"
            )
    else:
        found.status = "True"
        found.reason = "ControlGroupsInUse"
        found.message = "control groups hold pods to their limits"
    return found


def not_enforced(limits: ResourceLimits, lacking: Sequence[str]) -> list[str]:
    """The names of a container's limits that this node does not enforce. The spawner holds memory."""
    return ["cpu"] if limits.cpu_limit and "cpu" in lacking else []
