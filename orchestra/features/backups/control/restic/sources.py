"""Saves one source of persistent data in its restic repository."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from orchestra.base.errors import ApiError, OrchestraError
from orchestra.client import Client
from orchestra.features.backups.control import plan
from orchestra.features.backups.control.restic.repository import OnProgress, Repository
from orchestra.features.backups.model.inventory import DataSource
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.restic_v1_pb2 import Progress, ResticTask

# The pauses before the further attempts for a volume whose node is reconnecting after a change of leader, or
# is copying the volume for another purpose.
_RETRY_SECONDS: Final = (1, 2, 4, 8, 15)
# The words of a node's error in the second case.
_BUSY: Final = "another copy uses"
_PROGRESS_BYTES: Final = 4 << 20


async def save_source(
    repository: Repository,
    client: Client,
    source: DataSource,
    backup: plan.Backup,
    on_progress: OnProgress | None = None,
) -> tuple[str, CopyResult]:
    """Adds a restic snapshot. Returns its ID, and the node's result. Raises: OrchestraError, OSError."""
    saved = source.saved
    # The host is not the node's name, so that `restic snapshots` groups by claim.
    task = ResticTask(host=f"{saved.claim}.{saved.namespace}", tag=backup.name, time=backup.taken)
    pauses = list(_RETRY_SECONDS)
    while True:
        try:
            if source.type == "dump":
                return await _save_dump(repository, client, saved.item, task, on_progress)
            target = VolumeInput(volume=saved.volume, host_folder=source.folder)
            return await repository.back_up_on_node(client, target, task, on_progress)
        except ApiError as error:
            if not pauses or not (error.not_done or _BUSY in error.message):
                raise
        await asyncio.sleep(pauses.pop(0))


async def _save_dump(
    repository: Repository, client: Client, item: str, task: ResticTask, on_progress: OnProgress | None
) -> tuple[str, CopyResult]:
    result = CopyResult()

    async def chunks() -> AsyncGenerator[bytes, None]:
        reported = 0
        async with aclosing(client.backup_items(images=False, volumes=True, only=item)) as parts:
            async for part in parts:
                if part.item != item:
                    break
                if part.problem:
                    raise OrchestraError(part.problem)
                result.size += len(part.data)
                repository.traffic.from_nodes += len(part.data)
                if on_progress and result.size >= reported + _PROGRESS_BYTES:
                    reported = result.size
                    on_progress(Progress(done_bytes=reported))
                yield part.data
        if not result.size:
            raise OrchestraError("its workload has no dump command any more")

    async with aclosing(chunks()) as output:
        return await repository.back_up_dump(output, task), result
