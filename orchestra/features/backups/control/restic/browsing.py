"""Reads single files of a repository. This needs no restic, so it also works on macOS and Windows."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError
from orchestra.features.backups.control.restic.gateway import Access, Gateway
from orchestra.features.backups.control.restic.layout import KEYS_FILE
from orchestra.features.backups.control.restic.repository import Repository
from orchestra.features.backups.restic.packs import Packs
from orchestra.features.backups.restic.snapshot_files import LATEST, SnapshotFiles
from orchestra.pb.restic_v1_pb2 import RestRequest, RestResponse

_Result = TypeVar("_Result")


async def browse(repository: Repository, snapshot: str, read: Callable[[SnapshotFiles], _Result]) -> _Result:
    """Calls `read` in another thread, and returns its result. Raises: OrchestraError, OSError."""
    key = await repository.master_key()
    gateway = Gateway(repository.destination, repository.path, Access.READ, repository.traffic, key_file=b"")
    loop = asyncio.get_running_loop()
    has_ended = False

    def send(request: RestRequest) -> RestResponse:
        if has_ended:
            raise OrchestraError("the command was interrupted")
        return asyncio.run_coroutine_threadsafe(gateway.handle(request), loop).result()

    try:
        return await in_daemon_thread(
            lambda: read(SnapshotFiles(Packs(send, key, repository.cache, reads_chunks=True), snapshot))
        )
    finally:
        has_ended = True


async def read_file(
    repository: Repository, snapshot: str, path: str, write: Callable[[bytes], object]
) -> None:
    """Passes a regular file's chunks to `write`, in another thread. It raises like `browse`."""

    def copy(files: SnapshotFiles) -> None:
        node = files.find(path.encode(errors="surrogateescape"))
        if node is None or node["type"] != "file":
            raise OrchestraError(f"the snapshot in {repository.path} has no file {path}")
        for chunk in files.content(node):
            write(chunk)

    await browse(repository, snapshot, copy)


async def read_newest_keys(repository: Repository) -> bytes:
    """Returns the cluster's keys from their repository. It raises like `browse`."""
    content = bytearray()
    await read_file(repository, LATEST, KEYS_FILE, content.extend)
    return bytes(content)
