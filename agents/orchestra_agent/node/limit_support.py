"""Reports which resource limits this node cannot enforce for lack of cgroup controllers, and how to fix that.

The results appear in Orchestra's own Node condition LimitsEnforced, and in Events of the affected pods.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from orchestra.objects.times import time_from_ns
from orchestra.pb import core
from orchestra_agent.runtime.contract import ControlGroups, ResourceLimits

# The file with the kernel command line on a Raspberry Pi: first on newer systems, then on older ones.
_COMMAND_LINE_FILES: Final = ("/boot/firmware/cmdline.txt", "/boot/cmdline.txt")
_KERNEL_PARAMETERS: Final = "cgroup_enable=memory cgroup_memory=1"


def remedy(missing_controllers: Sequence[str], proc_cgroups: str, command_line: str, boot_file: str) -> str:
    """Returns advice on enabling the memory controller if the kernel has it disabled, and otherwise "".

    `missing_controllers` are the controllers that this node cannot use. `proc_cgroups` and `command_line` are
    the texts of /proc/cgroups and /proc/cmdline. `boot_file` is the path of a Raspberry Pi's cmdline.txt, and
    "" on other machines.
    """
    # The columns are: name, hierarchy, number of cgroups, enabled.
    rows = [line.split() for line in proc_cgroups.splitlines()]
    enabled = {row[0]: row[3] for row in rows if len(row) == 4}
    is_disabled_by_flag = any(
        word.startswith("cgroup_disable=") and "memory" in word.partition("=")[2].split(",")
        for word in command_line.split()
    )
    is_raspberry_pi = bool(boot_file)
    # Newer kernels omit disabled controllers from /proc/cgroups. If "memory" is absent, it counts as disabled
    # if the command line says so, or on a Raspberry Pi, where that is the default.
    is_disabled = enabled["memory"] == "0" if "memory" in enabled else is_disabled_by_flag or is_raspberry_pi
    if "memory" not in missing_controllers or not is_disabled:
        return ""
    where = f"the line in {boot_file}" if boot_file else "the kernel's command line"
    return f"the kernel's memory controller is disabled: add {_KERNEL_PARAMETERS} to {where}, and reboot"


def why_not_enforced(groups: ControlGroups) -> str:
    """Returns why this node does not enforce some limits, and how to fix it."""
    boot_file = next((path for path in _COMMAND_LINE_FILES if Path(path).exists()), "")
    proc_cgroups = _read("/proc/cgroups")
    command_line = _read("/proc/cmdline")
    runtime_explanation = groups.missing
    return remedy(groups.missing_controllers, proc_cgroups, command_line, boot_file) or runtime_explanation


def _read(path: str) -> str:
    try:
        return Path(path).read_text(errors="replace")
    except OSError:
        return ""


def condition(groups: ControlGroups, why: str, now_ns: int) -> core.NodeCondition:
    """Returns the Node condition LimitsEnforced. `why` is the result of `why_not_enforced`."""
    now = time_from_ns(now_ns)
    found = core.NodeCondition(type="LimitsEnforced", lastHeartbeatTime=now, lastTransitionTime=now)
    if groups.missing_controllers:
        found.status = "False"
        # The cgroup version is 0 on a node without cgroups.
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


def not_enforced(limits: ResourceLimits, missing_controllers: Sequence[str]) -> list[str]:
    """Returns the names of a container's limits that this node does not enforce.

    Memory is never among them: without its controller, the container runtime enforces the limit itself, by
    measuring the container's usage periodically.
    """
    limited = {"cpu": limits.cpu_limit, "pids": limits.pids}
    return [name for name, limit in limited.items() if limit and name in missing_controllers]
