"""Fills new claims with local files. No pod starts with a claim until its copy is complete."""

import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Final

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import Forbidden, OrchestraError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.printing.sizes import size_text
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.data import volume_files
from orchestra.features.compose.commands.data.migration_plan import VolumeCopy
from orchestra.features.compose.commands.data.model import COPIED_FROM
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.volume_copies.tasks.claim_filling import annotate, fill, provision
from orchestra.features.volume_copies.tasks.volume_tasks import ClaimedVolume
from orchestra.objects import volumes
from orchestra.objects.kinds import PERSISTENT_VOLUME, ApiObject
from orchestra.pb import storage

_PROGRESS_SECONDS: Final = 1.0


async def may_copy(deployed: DeployedProject) -> bool:
    try:
        await deployed.client.list(PERSISTENT_VOLUME, limit=1)
    except Forbidden:
        return False
    return True


async def delete_unfinished(
    deployed: DeployedProject, copies: Sequence[VolumeCopy], existing: Sequence[ApiObject]
) -> None:
    """An interrupted run may have left a part of a copy, or a task that installs an outdated one."""
    names = {each.claim.metadata.name for each in copies}
    stored = (obj for obj in existing if isinstance(obj, storage.PersistentVolumeClaim))
    unfinished = [
        each
        for each in stored
        if each.metadata.name in names and (each.spec.volumeName or volumes.why_awaits_data(each))
    ]
    await workloads.delete(deployed, unfinished, None)


async def create_claim(
    deployed: DeployedProject, copy: VolumeCopy, progress: ProgressPrinter, *, copied_from: str
) -> None:
    """Creates a claim with an empty volume, which waits for its data. Raises: OrchestraError."""
    await workloads.apply_object(deployed.client, copy.claim)
    claim = _claim_of(deployed, copy, progress)
    # These are not applied with the claim, because the next `up` would then remove them.
    await annotate(
        claim, {COPIED_FROM: copied_from, volumes.RESTORING: volumes.AWAITS_DATA, volumes.FIRST_COPY: "true"}
    )
    try:
        await provision(claim, copy.node)
    except OrchestraError as error:
        raise OrchestraError(f"cannot copy {copy.source} into the claim {claim.name}: {error}") from None


async def fill_claim(
    deployed: DeployedProject,
    copy: VolumeCopy,
    files: Iterator[volume_files.File],
    progress: ProgressPrinter,
    confirm: Callable[[ClaimedVolume], Awaitable[None]] | None = None,
) -> None:
    """Sends the files. `confirm` runs before they take effect, and may raise. Raises: OrchestraError."""
    claim = _claim_of(deployed, copy, progress)
    sent = 0

    async def chunks() -> AsyncIterator[bytes]:
        nonlocal sent
        pieces = volume_files.chunks_of(files)
        shown_at = time.monotonic()
        while chunk := await in_daemon_thread(lambda: next(pieces, b"")):
            sent += len(chunk)
            if time.monotonic() > shown_at + _PROGRESS_SECONDS:
                shown_at = time.monotonic()
                progress.show(f"Volume {claim.name}  Copying: {size_text(sent)}")
            yield chunk

    async def send(volume: str, snapshot: str) -> None:
        await deployed.client.put_volume(volume, snapshot, chunks())
        if confirm is not None:
            await confirm(claim)

    await fill(claim, volumes.node_of(await claim.fetch()), send, is_new=True)
    progress.say(f"Volume {claim.name}  Copied from {copy.source}: {size_text(sent)}")


def _claim_of(deployed: DeployedProject, copy: VolumeCopy, progress: ProgressPrinter) -> ClaimedVolume:
    return ClaimedVolume(deployed.client, deployed.namespace, copy.claim.metadata.name, progress.say)
