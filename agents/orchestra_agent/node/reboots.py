"""The node's side of coordinated reboots: reports the need for a reboot, and reboots on request.

Kubernetes has no such feature. The agent reports through the Node conditions CanReboot and RebootRequired. A
controller decides when to reboot.
"""

import asyncio
import os
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.objects.nodes.reboot_conditions import CAN_REBOOT, REBOOT_REQUIRED, failure_message
from orchestra.objects.times import time_from_ns
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core

log = get_logger("agent")

# Debian's and Ubuntu's packages create this file when an update needs a reboot.
_REBOOT_REQUIRED_FILE: Final = Path("/run/reboot-required")
# The end of a line in /proc/self/cgroup if the agent runs as its systemd unit.
_UNIT_CGROUP_SUFFIX: Final = ":/system.slice/orchestra-agent.service"
_POLL_SECONDS: Final = 60.0
_COMMAND_TIMEOUT_SECONDS: Final = 600.0


def default_command() -> tuple[str, ...]:
    """Returns the command that reboots the machine, or () unless the agent runs as its own systemd unit.

    The agent counts as that unit if its parent is PID 1 and it is in the unit's cgroup.
    """
    groups = Path("/proc/self/cgroup")
    lines = groups.read_text(errors="replace").split("\n") if os.getppid() == 1 and groups.exists() else []
    return ("systemctl", "reboot") if any(line.endswith(_UNIT_CGROUP_SUFFIX) for line in lines) else ()


class Rebooter:
    """Runs the reboot command on the master's request, and provides the Node's conditions about rebooting.

    `command` is empty if this agent may not reboot. `boot_id` is the kernel's id of the current boot.
    `changed` is called when the result of `conditions` has changed. `required` is the file whose existence
    means that a reboot is required.
    """

    def __init__(
        self,
        command: Sequence[str],
        boot_id: str,
        changed: Callable[[], None],
        required: Path = _REBOOT_REQUIRED_FILE,
    ) -> None:
        self._command = command
        self._boot_id = boot_id
        self._changed = changed
        self._required_file = required
        self._is_required = required.exists()
        self._requested = asyncio.Event()
        # The id of the last accepted request.
        self._id = ""
        # The message about the last failure of the command, or "".
        self._failure = ""

    def conditions(self, now_ns: int) -> list[core.NodeCondition]:
        """Returns the conditions CanReboot and RebootRequired, or none if the agent may not reboot."""
        if not self._command:
            return []
        can_reboot = ("True", "HasCommand", "the agent may reboot its machine")
        if self._failure:
            can_reboot = ("False", "CommandFailed", self._failure)
        reboot_required = ("False", "NotAskedFor", f"{self._required_file} does not exist")
        if self._is_required:
            reboot_required = ("True", "AskedFor", f"{self._required_file} exists")
        now = time_from_ns(now_ns)
        return [
            core.NodeCondition(
                type=type_,
                status=status,
                reason=reason,
                message=message,
                lastHeartbeatTime=now,
                lastTransitionTime=now,
            )
            for type_, (status, reason, message) in (
                (CAN_REBOOT, can_reboot),
                (REBOOT_REQUIRED, reboot_required),
            )
        ]

    def take(self, request: wire.Reboot) -> None:
        """Accepts the master's request to reboot, for which `run` then runs the command.

        The master repeats a request until the machine is back. So each request counts only once, and only
        during the boot whose id it names.
        """
        if request.boot_id == self._boot_id and request.id != self._id:
            self._id = request.id
            self._requested.set()

    async def run(self) -> None:
        """Runs requested reboots and polls whether a reboot is required, until it is cancelled.

        Start it only if the agent has a reboot command.
        """
        while True:
            await wait_until_set(self._requested, _POLL_SECONDS)
            before = self._failure, self._is_required
            if self._requested.is_set():
                self._requested.clear()
                reboot_id = self._id
                why = await self._run_command()
                # The message includes the request's id, so that the controller knows which reboot has failed.
                self._failure = failure_message(reboot_id, why) if why else ""
            self._is_required = self._required_file.exists()
            if (self._failure, self._is_required) != before:
                self._changed()

    async def _run_command(self) -> str:
        """Runs the reboot command, and returns why it failed, or "". Its output goes to the agent's log."""
        program = self._command[0]
        log.info("rebooting the machine", program=program)
        try:
            process = await asyncio.create_subprocess_exec(*self._command, stdin=asyncio.subprocess.DEVNULL)
        except OSError as error:
            return f"cannot run {program}: {error.strerror}"
        try:
            async with asyncio.timeout(_COMMAND_TIMEOUT_SECONDS):
                code = await process.wait()
        except TimeoutError:
            process.kill()
            await process.wait()
            return f"{program} has not ended within {_COMMAND_TIMEOUT_SECONDS:g} seconds"
        # A negative code means a signal. That is no failure, since the shutdown itself may kill the command.
        return f"{program} ended with status {code}: see the agent's log" if code > 0 else ""
