"""The conditions in which an agent reports about reboots. An agent that may not reboot reports neither."""

from typing import Final

from orchestra.pb import core

# This condition is False after the reboot command has failed. Its message then begins with the reboot's id.
CAN_REBOOT: Final = "CanReboot"
REBOOT_REQUIRED: Final = "RebootRequired"
REBOOT_CONDITIONS: Final = (CAN_REBOOT, REBOOT_REQUIRED)


def why_unable(node: core.Node) -> str:
    """Why the node's agent takes no order to reboot; "" if it does."""
    if any(each.type == CAN_REBOOT for each in node.status.conditions):
        return ""
    return "its agent may not reboot the machine: run it as systemd's unit, or with --reboot-command"


def needs_reboot(node: core.Node) -> bool:
    """Whether the node's package manager asks for a reboot."""
    return any((each.type, each.status) == (REBOOT_REQUIRED, "True") for each in node.status.conditions)


def failure_message(reboot_id: str, why: str) -> str:
    """Builds the message of the condition CanReboot for a failed reboot, which `failure_of` reads back."""
    return f"reboot {reboot_id}: {why}"


def failure_of(node: core.Node, reboot_id: str) -> str:
    """How the agent's command failed for this reboot; "" if it did not."""
    prefix = failure_message(reboot_id, "")
    messages = (each.message for each in node.status.conditions if each.type == CAN_REBOOT)
    return next((each.removeprefix(prefix) for each in messages if each.startswith(prefix)), "")
