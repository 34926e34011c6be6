"""Runs restic on one repository in the backups' destination, either on this machine or on a volume's node.

In both cases a `Gateway` in this process serves the repository's files, so only this process needs the
destination's credentials and the user's password. Each restic gets a random password, whose key file exists
only in memory.
"""

import asyncio
import contextlib
import re
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from google.protobuf.message import DecodeError

from orchestra.aio.waiting import in_daemon_thread, in_thread
from orchestra.base.errors import ApiError, BadRequest, OrchestraError, Unavailable
from orchestra.features.backups.control.destinations import BackupDestination, write_verified
from orchestra.features.backups.control.job import Traffic
from orchestra.features.backups.control.restic.gateway import UNFINISHED, Access, Gateway
from orchestra.features.backups.control.restic.layout import DUMP_FILE, SnapshotReference, volumes_folder
from orchestra.features.backups.restic import FILE_BYTES_MAX
from orchestra.features.backups.restic.config import new_config
from orchestra.features.backups.restic.keys import Key, Password, file_name, temporary_key
from orchestra.features.backups.restic.locating import require_restic
from orchestra.features.backups.restic.running import Restic, ResticFailed
from orchestra.pb.backups_v1_pb2 import VolumeInput
from orchestra.pb.copies_v1_pb2 import CopyResult
from orchestra.pb.restic_v1_pb2 import Progress, ResticTask, RestRequest, RestResponse

if TYPE_CHECKING:
    from orchestra.client import Client

# The largest piece of a message on the stream to a node. With its headers, it fits one HTTP/2 frame.
_CHUNK_BYTES: Final = 255 << 10
# A request has one file of the repository, and a few short fields.
_REQUEST_BYTES_MAX: Final = FILE_BYTES_MAX + 4096
# restic's words when a lock keeps it from running.
_LOCKED: Final = "repository is already locked"
_INTERRUPTED: Final = re.compile("was interrupted|another (copy|restore) uses")
# How long a restore that has begun waits for the leader or the agent to come back.
_RESTART_SECONDS: Final = 300

OnProgress = Callable[[Progress], None]


class WrongPassword(OrchestraError):
    """The password opens none of a repository's keys."""


@dataclass(slots=True)
class Repository:
    """A restic repository. The methods raise OrchestraError and OSError."""

    destination: BackupDestination
    # The repository's folder in the destination.
    path: str
    password: Password
    traffic: Traffic
    # The folder for restic's cache on this machine, or None for no cache.
    cache: Path | None = None
    _master_key: Key | None = field(default=None, init=False, repr=False)

    async def exists(self) -> bool:
        """Whether the repository has been created."""
        return await self.destination.size(f"{self.path}/config") is not None

    async def create_if_missing(self) -> None:
        if await self.exists():
            return
        if await self.destination.sizes_below(f"{self.path}/data"):
            raise OrchestraError(f"{self.path} has data but no file `config`: move that folder away")
        # An interrupted attempt may have left the file of another master key.
        await self.delete()
        self._master_key = Key.random()
        key_file = await in_thread(self.password.key_file, self._master_key)
        for name, content in (
            (f"keys/{file_name(key_file)}", key_file),
            ("config", new_config(self._master_key)),
        ):
            await write_verified(self.destination, f"{self.path}/{name}", content)

    async def key_files(self) -> dict[str, bytes]:
        """Returns the stored key files, by their paths in the destination."""
        folder = f"{self.path}/keys"
        paths = (f"{folder}/{name}" for name in await self.destination.sizes_below(folder))
        return {path: await self.destination.read(path) or b"" for path in paths}

    async def master_key(self) -> Key:
        """Opens the repository. Raises: WrongPassword."""
        if self._master_key is None:
            self._master_key = await in_thread(self.password.open, (await self.key_files()).values())
        if self._master_key is None:
            raise WrongPassword(f"the password does not open the repository {self.path}")
        return self._master_key

    async def delete(self) -> None:
        """Deletes all files of the repository.

        After an interruption, the next backup finishes the deletion only if restic can still list the expired
        snapshots. So the files that it needs for that are deleted last.
        """
        ranks = {"snapshots": 1, "keys": 2, "config": 3}
        names = await self.destination.sizes_below(self.path)
        for name in sorted(names, key=lambda each: ranks.get(each.partition("/")[0], 0)):
            await self.destination.delete(f"{self.path}/{name}")

    async def run(self, arguments: Sequence[str], stdin: bytes = b"") -> bytes:
        """Runs a restic command that may change the repository, and returns its output."""
        try:
            return await self._run(Access.FULL, arguments, stdin)
        except ResticFailed as error:
            if _LOCKED not in str(error):
                raise
        await self._remove_stale_locks()
        return await self._run(Access.FULL, arguments, stdin)

    async def read(self, arguments: Sequence[str]) -> bytes:
        """Runs a restic command that only reads, and returns its output. It ignores all locks."""
        return await self._run(Access.READ, [*arguments, "--no-lock"])

    async def repair_index(self, *, only_if_interrupted: bool) -> None:
        """Makes the index list exactly the stored packs, so that the next backup uploads only the rest."""
        unfinished = f"{self.path}/{UNFINISHED}"
        dead_locks = await self.destination.read(unfinished)
        if dead_locks is None and only_if_interrupted:
            return
        for name in re.findall(rb"[0-9a-f]{64}", dead_locks or b""):
            await self.destination.delete(f"{self.path}/locks/{name.decode()}")
        await self.run(["repair", "index", "--quiet"])
        await self.destination.delete(unfinished)

    async def back_up_on_node(
        self, client: "Client", target: VolumeInput, task: ResticTask, on_progress: OnProgress | None = None
    ) -> tuple[str, CopyResult]:
        """Has the node of a volume or a folder add a snapshot. Returns its ID, and the node's result."""
        if await self.destination.sizes_below(f"{self.path}/locks"):
            await self._remove_stale_locks()
        gateway, task.password = await self._gateway(Access.APPEND)
        result = await self._serve_node(gateway, client, target, task, on_progress)
        if not gateway.new_snapshot:
            raise OrchestraError("the node's restic has written no snapshot")
        return gateway.new_snapshot, result

    async def restore_on_node(
        self, client: "Client", target: VolumeInput, reference: SnapshotReference
    ) -> CopyResult:
        """Fills an empty snapshot of a PersistentVolume, or replaces a folder.

        The node keeps what it has, so this continues after a restart of the leader or the agent.
        """
        snapshot = reference.snapshot
        if await self.destination.size(f"{self.path}/snapshots/{snapshot}") is None:
            raise OrchestraError(f"its data is missing: {self.path} has no restic snapshot {snapshot[:8]}")
        task = ResticTask(snapshot=snapshot, size=reference.size)
        gateway, task.password = await self._gateway(Access.READ)
        deadline = 0.0
        while True:
            fetched = self.traffic.from_destination
            try:
                return await self._serve_node(gateway, client, target, task)
            except ApiError as error:
                if self.traffic.from_destination > fetched:
                    deadline = time.monotonic() + _RESTART_SECONDS
                if time.monotonic() > deadline or not _is_interruption(error):
                    raise
            await asyncio.sleep(1)

    async def back_up_dump(self, chunks: AsyncIterator[bytes], task: ResticTask) -> str:
        """Adds a snapshot with one file, and returns its ID. If `chunks` raises, none is added."""
        # Unlike `run`, this cannot retry after a stale lock: a part of the input would be gone.
        if await self.destination.sizes_below(f"{self.path}/locks"):
            await self._remove_stale_locks()
        taken = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(task.time))
        labels = f"--host={task.host}", f"--tag={task.tag}", f"--time={taken}"
        arguments = ["backup", "--quiet", "--stdin", f"--stdin-filename={DUMP_FILE}", *labels]
        gateway, password = await self._gateway(Access.APPEND)
        async with _for_thread(chunks) as stdin:
            await self._run_with(gateway, password, arguments, stdin)
        if not gateway.new_snapshot:
            raise OrchestraError("restic has written no snapshot")
        return gateway.new_snapshot

    async def _gateway(self, access: Access) -> tuple[Gateway, str]:
        """Returns a gateway for one restic command, and that command's password."""
        password, key_file = temporary_key(await self.master_key())
        return Gateway(self.destination, self.path, access, self.traffic, key_file), password

    async def _remove_stale_locks(self) -> None:
        """Removes the locks of dead processes on this machine, and those not renewed for 30 minutes."""
        await self._run(Access.FULL, ["unlock"])

    async def _run(self, access: Access, arguments: Sequence[str], stdin: bytes = b"") -> bytes:
        return await self._run_with(*await self._gateway(access), arguments, stdin)

    async def _run_with(
        self,
        gateway: Gateway,
        password: str,
        arguments: Sequence[str],
        stdin: bytes | Iterable[bytes] = b"",
    ) -> bytes:
        loop = asyncio.get_running_loop()
        has_ended = False

        def handle(request: RestRequest) -> RestResponse:
            if has_ended:
                # The caller was cancelled. This error stops restic.
                raise OrchestraError("the command was interrupted")
            return asyncio.run_coroutine_threadsafe(gateway.handle(request), loop).result()

        program = await in_thread(require_restic, "this computer")
        restic = Restic(program, handle, self.cache, work_folder=self.cache)
        async with _releasing_locks(gateway):
            try:
                return await in_daemon_thread(lambda: restic.run(arguments, password, stdin))
            finally:
                has_ended = True

    async def _serve_node(
        self,
        gateway: Gateway,
        client: "Client",
        target: VolumeInput,
        task: ResticTask,
        on_progress: OnProgress | None = None,
    ) -> CopyResult:
        """Answers the requests of restic on a node until it ends."""
        task.wants_progress = on_progress is not None
        # The task, and then each response. The node sends a request only when it has read the last message.
        messages: asyncio.Queue[bytes] = asyncio.Queue(1)
        messages.put_nowait(task.SerializeToString())

        async def chunks() -> AsyncIterator[bytes]:
            while True:
                message = await messages.get()
                self.traffic.to_nodes += len(message)
                yield len(message).to_bytes(4) + message[:_CHUNK_BYTES]
                for start in range(_CHUNK_BYTES, len(message), _CHUNK_BYTES):
                    yield message[start : start + _CHUNK_BYTES]

        received = bytearray()
        outputs = client.run_restic_for(target, chunks())
        async with _releasing_locks(gateway), contextlib.aclosing(outputs):
            async for output in outputs:
                if output.HasField("size"):
                    return output.result
                self.traffic.from_nodes += len(output.data)
                received += output.data
                request = take_request(received)
                if request is None:
                    continue
                if messages.full():
                    raise BadRequest("the node has not waited for a response")
                if on_progress and request.HasField("progress"):
                    on_progress(request.progress)
                    messages.put_nowait(b"")
                    continue
                messages.put_nowait((await gateway.handle(request)).SerializeToString())
        raise OrchestraError("the node has sent no result")


def _is_interruption(error: ApiError) -> bool:
    """Whether a node's command has ended with its connection, or what was left of it blocks the next."""
    return isinstance(error, Unavailable) or bool(_INTERRUPTED.search(error.message))


async def volume_repositories(destination: BackupDestination, series: str) -> dict[str, str]:
    """Returns the paths of a series' repositories by NAMESPACE/CLAIM, also for claims that are gone."""
    folder = volumes_folder(series)
    return {
        f"{namespace}/{claim}": f"{folder}/{namespace}/{claim}"
        for namespace in await destination.folders(folder)
        for claim in await destination.folders(f"{folder}/{namespace}")
    }


def take_request(received: bytearray) -> RestRequest | None:
    """Removes the first request from a node's bytes, or returns None if it is incomplete.

    Raises: BadRequest.
    """
    if len(received) < 4:
        return None
    end = 4 + int.from_bytes(received[:4])
    if end > _REQUEST_BYTES_MAX:
        raise BadRequest(f"the node has sent a request of {end} bytes, which is too long")
    if len(received) < end:
        return None
    try:
        with memoryview(received) as view:
            request = RestRequest.FromString(bytes(view[4:end]))
    except (DecodeError, UnicodeDecodeError):
        raise BadRequest("the node has sent a damaged request") from None
    del received[:end]
    return request


@contextlib.asynccontextmanager
async def _releasing_locks(gateway: Gateway) -> AsyncIterator[None]:
    try:
        yield
    finally:
        # A failure must not hide the block's error. A later backup removes the lock once it is stale.
        with contextlib.suppress(OrchestraError, OSError):
            await gateway.release_locks()


@contextlib.asynccontextmanager
async def _for_thread(chunks: AsyncIterator[bytes]) -> AsyncIterator[Iterator[bytes]]:
    """Lets another thread read `chunks` during a block. Afterwards its reads raise."""
    loop = asyncio.get_running_loop()
    reading: asyncio.Task[object] | None = None
    has_ended = False

    async def read() -> bytes | None:
        nonlocal reading
        if has_ended:
            raise OrchestraError("the command was interrupted")
        reading = asyncio.current_task()
        return await anext(chunks, None)

    try:
        yield iter(lambda: asyncio.run_coroutine_threadsafe(read(), loop).result(), None)
    finally:
        has_ended = True
        if reading is not None:
            reading.cancel()
            await asyncio.wait([reading])
