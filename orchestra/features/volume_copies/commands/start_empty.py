"""Implements `orchestra volume start-empty`."""

import asyncio
from functools import partial
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.cli.session import Session
from orchestra.client.waiting.missing_data import release_claim, release_folders
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes import folder_records
from orchestra.objects.volumes.folder_records import FolderRecord
from orchestra.pb import storage

_POLLS_MAX: Final = 100
_POLL_SECONDS: Final = 0.2
# A node needs a few seconds to notice a folder that has just been created.
_FOLDER_POLLS_MAX: Final = 25


async def start_empty(session: Session, name: str) -> int:
    """`name` is a claim of the session's namespace, or the path of a folder."""
    namespace = session.namespace
    claim = await _find_claim(session, name)
    if claim is not None and missing_data.of_claim(claim):
        if claim.status.phase == "Lost":
            raise OrchestraError(f'claim "{name}" has no volume any more: delete it, and create it again')
        await _check_class_folder(session, claim)
        await release_claim(session.client, claim)
        await _wait_for_leader(session, name)
        session.print_line(f"persistentvolumeclaim/{name} goes on without its data")
        return 0
    released = await release_folders(
        session.client, namespace, partial(_chosen, name, is_claim=claim is not None)
    )
    if not released:
        raise OrchestraError(
            f'nothing named "{name}" waits for its data in the namespace {namespace}: see `orchestra status`'
        )
    for each in released:
        session.print_line(f"{each.path} on node {each.node} starts with the files that it has now")
    return 0


async def _find_claim(session: Session, name: str) -> storage.PersistentVolumeClaim | None:
    claims = await session.client.list(PERSISTENT_VOLUME_CLAIM, session.namespace)
    return next((each for each in claims if each.metadata.name == name), None)


def _chosen(name: str, records: list[FolderRecord], *, is_claim: bool) -> list[FolderRecord]:
    """Returns the folder that pods wait for. Without pods, as after `compose down`, any with data counts."""
    named = [it for it in records if (it.claim == name if is_claim else folder_records.is_named(it, name))]
    chosen = [each for each in named if each.missing] or [it for it in named if it.file_count and it.uses]
    paths = sorted({each.path for each in chosen})
    if len(paths) > 1:
        raise OrchestraError(f'"{name}" may mean {" or ".join(paths)}: give the whole path')
    # The nodes of `orchestra up` share their machine's folders.
    disks = {folder_records.disk_of(each.directory) for each in chosen}
    return chosen + [
        each
        for each in records
        if paths and each.path.startswith(f"{paths[0]}/") and folder_records.disk_of(each.directory) in disks
    ]


async def _check_class_folder(session: Session, claim: storage.PersistentVolumeClaim) -> None:
    name = claim.metadata.name
    for _ in range(_FOLDER_POLLS_MAX):
        if not missing_data.lacks_class_folder(claim):
            return
        await asyncio.sleep(_POLL_SECONDS)
        claim = await session.client.get(PERSISTENT_VOLUME_CLAIM, session.namespace, name)
    raise OrchestraError(f"its node has no place for an empty volume: {missing_data.of_claim(claim)}")


async def _wait_for_leader(session: Session, name: str) -> None:
    for _ in range(_POLLS_MAX):
        claim = await _find_claim(session, name)
        if claim is None or not missing_data.of_claim(claim):
            return
        await asyncio.sleep(_POLL_SECONDS)
    command = f"orchestra describe pvc {name} -n {session.namespace}"
    raise OrchestraError(f"the request is stored, but the claim still waits: see `{command}`")
