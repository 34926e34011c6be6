"""The Node conditions CanReboot and RebootRequired, for node reboots that the control plane coordinates.

The agent writes the conditions. An agent is allowed to reboot its machine if it runs as a systemd service or
has the flag --reboot-command. Any other agent reports neither condition. Each request to reboot has an id, so
that its failure is not confused with that of an earlier request.
"""

from typing import Final

from orchestra.pb import core

# This condition is False after the reboot command has failed. Its message then begins with the reboot's id.
CAN_REBOOT: Final = "CanReboot"
REBOOT_REQUIRED: Final = "RebootRequired"
REBOOT_CONDITIONS: Final = (CAN_REBOOT, REBOOT_REQUIRED)


def why_cannot_reboot(node: core.Node) -> str:
    """Returns why the node's agent cannot be told to reboot, or "" if it can."""
    # The status does not matter: False only means that an earlier reboot has failed.
    if any(each.type == CAN_REBOOT for each in node.status.conditions):
        return ""
    return "its agent may not reboot the machine: run it as systemd's unit, or with --reboot-command"


def needs_reboot(node: core.Node) -> bool:
    """Whether the node's package manager asks for a reboot."""
    return any((each.type, each.status) == (REBOOT_REQUIRED, "True") for each in node.status.conditions)


def failure_message(reboot_id: str, why: str) -> str:
    """Builds the message of the condition CanReboot for a failed reboot. `reboot_failure` parses it."""
    return f"reboot {reboot_id}: {why}"


def reboot_failure(node: core.Node, reboot_id: str) -> str:
    """Returns why the agent's reboot command failed for the reboot with this id, or "" if it did not fail."""
    prefix = failure_message(reboot_id, "")
    messages = (each.message for each in node.status.conditions if each.type == CAN_REBOOT)
    return next((each.removeprefix(prefix) for each in messages if each.startswith(prefix)), "")
