"""Requests and follows tasks on persistent volumes: moves, snapshots, restores and removals of snapshots.

A command requests a task by adding it to the volume's record, which is in an annotation of the
PersistentVolume. A controller then does the work, so the task continues even if the command is interrupted.
"""

import asyncio
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from orchestra.base.errors import Conflict, OrchestraError
from orchestra.client.waiting.watches import watch_object_until
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM
from orchestra.objects.volumes import copies as record
from orchestra.objects.volumes.copies import Copies, Task, read_copies, title, write_copies
from orchestra.pb import storage

if TYPE_CHECKING:
    from orchestra.client import Client

T = TypeVar("T")

_UPDATE_ATTEMPTS_MAX: Final = 10
# The text for each stage of a task. ASKED means requested, but not yet begun by the controller.
_STAGE_DESCRIPTIONS: Final = {
    record.ASKED: "waiting for the leading master",
    record.COPYING: "copying while the pods run",
    record.STOPPING: "stopping the pods",
    record.INSTALLING: "putting the copy in place",
}


def describe_progress(task: Task) -> str:
    """Returns a line with the task's current stage, or with the problem that holds it up."""
    state = f"waiting, {task.problem}" if task.problem else _STAGE_DESCRIPTIONS.get(task.stage)
    return f"{title(task)}: {state}"


@dataclass(frozen=True)
class ClaimedVolume:
    """The volume of the claim with this namespace and name. All methods raise OrchestraError."""

    client: "Client"
    namespace: str
    name: str
    # Receives a line for each stage of a task.
    report: Callable[[str], None]
    # Lets a task delete pods that are not replaced, and restore a snapshot whose checksum has changed.
    force: bool = False
    # How long to follow a task. 0 means no limit.
    timeout_seconds: float = 0

    async def fetch(self) -> storage.PersistentVolume:
        """Fetches the claim's PersistentVolume, which must be one that Orchestra has provisioned.

        For a link, it fetches the source.
        """
        client = self.client
        claim = await client.get(PERSISTENT_VOLUME_CLAIM, self.namespace, self.name)
        if claim.spec.volumeName:
            volume: storage.PersistentVolume = await client.get(PERSISTENT_VOLUME, "", claim.spec.volumeName)
            if volumes.link_source(volume) and volumes.are_bound(claim, volume):
                return await client.get(PERSISTENT_VOLUME, "", volumes.link_source(volume))
            if not volumes.node_of(volume):
                raise OrchestraError(
                    f'claim "{self.name}" has the volume "{volume.metadata.name}", which Orchestra has not '
                    f"made: it copies only those of classes with the provisioner {volumes.PROVISIONER}"
                )
            if volumes.are_bound(claim, volume):
                return volume
        raise OrchestraError(f'claim "{self.name}" has no volume yet: it gets one with its first pod')

    async def update_record(self, change: Callable[[Copies], T]) -> tuple[str, T]:
        """Lets `change` edit the volume's record in place and stores the record, retrying after a conflict.

        Returns the PersistentVolume's name, and the result of `change`.
        """
        for _ in range(_UPDATE_ATTEMPTS_MAX):
            volume = await self.fetch()
            copies = read_copies(volume)
            result = change(copies)
            write_copies(volume, copies)
            try:
                await self.client.update(volume)
            except Conflict:
                continue
            return volume.metadata.name, result
        raise OrchestraError(f'the volume of claim "{self.name}" keeps changing: try again')

    async def request_task(self, verb: str, node: str = "", name: str = "") -> tuple[str, Task]:
        """Requests a task, unless the same one is in progress. Returns the volume's name and the task.

        `verb` is the type of the task, such as "move". `node` is the destination of the data, or "" for the
        volume's current node. `name` is the name of the snapshot or class, if the task concerns one.
        """
        requested = Task(id=secrets.token_hex(4), verb=verb, node=node, name=name, force=self.force)

        def change(copies: Copies) -> Task:
            if copies.task is None:
                copies.task = requested
            task = copies.task
            is_same_verb = task.verb == verb or (task.verb, verb) == (record.MOVE, record.RECLASS)
            if not is_same_verb or (task.node, task.name) != (node or task.node, name):
                raise OrchestraError(
                    f'claim "{self.name}" is busy with the {title(task)}: '
                    f"wait, or run orchestra volume cancel {self.name}"
                )
            return task

        return await self.update_record(change)

    async def follow(self, volume: str, task: Task, *, quietly: bool = False) -> record.TaskOutcome:
        """Prints a task's stages until it ends, and returns the result.

        `volume` is the name of the PersistentVolume. With `quietly`, it prints a line only when a problem
        holds the task up.
        """
        printed_lines = set()

        def has_ended(found: storage.PersistentVolume | None) -> bool:
            # After a user has deleted the volume or its claim, the PersistentVolume may remain until its data
            # has been erased.
            if found is None or volumes.is_marked_for_erasure(found):
                raise OrchestraError(f'the volume of claim "{self.name}" was deleted')
            current = read_copies(found).task
            if current is None or current.id != task.id:
                return True
            is_new_line = current.stage != record.ASKED and describe_progress(current) not in printed_lines
            if is_new_line and not current.cancelled and (current.problem or not quietly):
                printed_lines.add(describe_progress(current))
                self.report(describe_progress(current))
            return False

        try:
            async with asyncio.timeout(self.timeout_seconds or None):
                found = await watch_object_until(self.client, PERSISTENT_VOLUME, "", volume, has_ended)
        except TimeoutError:
            raise OrchestraError(
                f"timed out, and the {title(task)} goes on: see orchestra volume ls"
            ) from None
        # The record keeps the outcome of only the last task, which may be a later one by now.
        ended = read_copies(found).ended if found else None
        if ended is None or ended.id != task.id:
            raise OrchestraError(f"the {title(task)} has ended: orchestra describe pvc {self.name} says how")
        return ended
