"""Saves one source of persistent data in its restic repository."""

import asyncio
from typing import Final

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.master.backups import plan
from orchestra.master.backups.restic.repository import OnProgress, Repository
from orchestra.objects.volumes.inventory import DataSource
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.restic_v1_pb2 import ResticTask

# The pauses before the further attempts for a volume whose node is reconnecting after a change of leader, or
# is copying the volume for another purpose.
_RETRY_SECONDS: Final = (1, 2, 4, 8, 15)
# The words of a node's error in the second case.
_BUSY: Final = "another copy uses"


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
            return await repository.back_up_on_node(client, saved.volume, task, on_progress)
        except ApiError as error:
            if not pauses or not (error.not_done or _BUSY in error.message):
                raise
        await asyncio.sleep(pauses.pop(0))
