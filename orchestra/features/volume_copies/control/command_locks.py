"""Runs one copy command at a time on each volume's folder, for the controllers that copy volumes.

A node locks a volume's home folder while a command runs, and fails a second command after a few seconds. Both
controllers that send commands share one `CommandLocks`. So a move or a replication waits while the volume is
copied into a VolumeSnapshot or a clone, and the other way round.
"""

import asyncio
import contextlib
from weakref import WeakValueDictionary

from orchestra.features.volume_copies.control.plans.model import Commands
from orchestra.features.volume_copies.control.volume_copies import RunCommands
from orchestra.pb.copies_v1_pb2 import CopyResult


class CommandLocks:
    """Wraps the function that has the nodes' agents run copy commands."""

    def __init__(self, run_commands: RunCommands) -> None:
        self._run_commands = run_commands
        # By the names of the node and the volume. A lock exists only while it is held or awaited.
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    async def run(self, commands: Commands) -> CopyResult:
        """Runs the commands once no others use their folders. Raises: ApiError."""
        async with contextlib.AsyncExitStack() as held:
            # The fixed order prevents deadlocks.
            for key in sorted({(node, command.volume) for node, command in commands}):
                await held.enter_async_context(self._locks.setdefault(key, asyncio.Lock()))
            return await self._run_commands(commands)
