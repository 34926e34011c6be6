"""Writes a task into a claim's PersistentVolume and watches it, for the commands that copy volumes.

The leading master does the work, so a task goes on when the command ends.
"""

import asyncio
import secrets
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.base.errors import Conflict, OrchestraError
from orchestra.base.records import dataclass
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import until
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Copies, Task, read_copies, title, write_copies
from orchestra.pb import storage

T = TypeVar("T")

_TRIES: Final = 10
_STAGES: Final = {
    record.ASKED: "waiting for the leading master",
    record.COPYING: "copying while the pods run",
    record.STOPPING: "stopping the pods",
    record.INSTALLING: "putting the copy in place",
}


def progress_of(task: Task) -> str:
    """Says what a task is doing, or what it waits for."""
    return f"{title(task)}: {f'waiting, {task.problem}' if task.problem else _STAGES.get(task.stage)}"


@dataclass(frozen=True)
class Claim:
    """A claim whose volume a command works on. Its methods raise OrchestraError."""

    session: Session
    namespace: str
    name: str

    async def volume(self) -> storage.PersistentVolume:
        """Returns the claim's volume, which must be one that Orchestra has made."""
        client = self.session.client
        claim = await client.get(PERSISTENT_VOLUME_CLAIM, self.namespace, self.name)
        if claim.spec.volumeName:
            volume: storage.PersistentVolume = await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
            if not volumes.node_of(volume):
                raise OrchestraError(
                    f'claim "{self.name}" has the volume "{volume.metadata.name}", which Orchestra has not '
                    f"made: it copies only those of classes with the provisioner {volumes.PROVISIONER}"
                )
            if volumes.are_bound(claim, volume):
                return volume
        raise OrchestraError(f'claim "{self.name}" has no volume yet: it gets one with its first pod')

    async def change(self, change: Callable[[Copies], T]) -> tuple[str, T]:
        """Lets `change` edit the volume's record. Returns the volume's name, and the result of `change`."""
        for _ in range(_TRIES):
            volume = await self.volume()
            result = change(copies := read_copies(volume))
            write_copies(volume, copies)
            try:
                await self.session.client.update(volume)
            except Conflict:
                continue
            return volume.metadata.name, result
        raise OrchestraError(f'the volume of claim "{self.name}" keeps changing: try again')

    async def ask(self, verb: str, node: str = "", name: str = "") -> tuple[str, Task]:
        """Requests a task, unless the same one is under way. Returns the volume's name and the task."""
        asked = Task(secrets.token_hex(4), verb, node, name, getattr(self.session.options, "force", False))

        def change(copies: Copies) -> Task:
            task = copies.task = copies.task or asked
            if (task.verb, task.node, task.name) != (verb, node or task.node, name):
                raise OrchestraError(
                    f'claim "{self.name}" is busy with the {title(task)}: '
                    f"wait, or run orchestra volume cancel {self.name}"
                )
            return task

        return await self.change(change)

    async def follow(self, volume: str, task: Task, *, quietly: bool = False) -> record.Ended:
        """Prints a task's stages, and returns how it has ended."""
        session = self.session
        said = set()

        def has_ended(found: storage.PersistentVolume | None) -> bool:
            if found is None or volumes.is_to_erase(found):
                raise OrchestraError(f'the volume of claim "{self.name}" was deleted')
            current = read_copies(found).task
            if current is None or current.id != task.id:
                return True
            is_news = current.stage != record.ASKED and progress_of(current) not in said
            if is_news and not current.cancelled and (current.problem or not quietly):
                said.add(progress_of(current))
                session.say(progress_of(current))
            return False

        try:
            async with asyncio.timeout(session.options.timeout or None):
                found = await until(session.client, PERSISTENT_VOLUME, "", volume, has_ended)
        except TimeoutError:
            raise OrchestraError(
                f"timed out, and the {title(task)} goes on: see orchestra volume ls"
            ) from None
        ended = read_copies(found).ended if found else None
        if ended is None or ended.id != task.id:
            raise OrchestraError(f"the {title(task)} has ended: orchestra describe pvc {self.name} says how")
        return ended
