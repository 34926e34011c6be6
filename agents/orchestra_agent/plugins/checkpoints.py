"""Saves the state of device plugins or of DRA drivers in a file, for the next start of the agent."""

import asyncio
import os
from pathlib import Path
from typing import Generic, TypeVar

from google.protobuf import json_format
from google.protobuf.message import Message

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.base.system.portability import sync_data, sync_directory
from orchestra_agent.plugins.contract import DeviceFailure

log = get_logger("agent.plugins")

StateT = TypeVar("StateT", bound=Message)


class Checkpoint(Generic[StateT]):
    """A message, `state`, and its file. The constructor reads the file into the empty message, and blocks."""

    def __init__(self, path: Path, state: StateT) -> None:
        self.state = state
        self._path = path
        self._writing = asyncio.Lock()
        try:
            json_format.Parse(path.read_bytes(), state, ignore_unknown_fields=True)
        except FileNotFoundError:
            pass
        except (OSError, ValueError, json_format.ParseError) as error:
            state.Clear()
            log.error(
                "a checkpoint is damaged: delete the node's pods that have devices", file=path, why=error
            )
        self._saved = json_format.MessageToJson(state, sort_keys=True)

    async def save(self) -> None:
        """Returns once the current state is on the disk. Raises: DeviceFailure."""
        async with self._writing:
            text = json_format.MessageToJson(self.state, sort_keys=True)
            if text == self._saved:
                return
            try:
                await in_thread(self._write, text)
            except OSError as error:
                raise DeviceFailure(f"cannot save {self._path}: {error.strerror}") from None

    async def try_to_save(self) -> None:
        """Saves a change whose loss does no harm, and only logs a failure. The next save includes it."""
        try:
            await self.save()
        except DeviceFailure as error:
            log.warning("a checkpoint is out of date", why=error)

    def _write(self, text: str) -> None:
        temporary = self._path.with_suffix(".new")
        with open(temporary, "w", opener=lambda path, flags: os.open(path, flags, 0o600)) as file:
            file.write(text)
            file.flush()
            sync_data(file.fileno())
        temporary.replace(self._path)
        sync_directory(self._path.parent)
        self._saved = text
