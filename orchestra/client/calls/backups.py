"""The methods of `Client` for the bulk data in a cluster backup: pushed images and volume contents."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from typing import Any

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import backups_v1_pb2 as pb
from orchestra.pb.copies_v1_pb2 import CopyResult, HostFolder, SmallFile


def _backups(endpoint: Endpoint) -> Any:
    return stub(endpoint.channel, pb.DESCRIPTOR.services_by_name["Backups"], endpoint.metadata)


class BackupCalls:
    """The methods of Client that read and write the images and volumes of a backup."""

    _connection: Connection

    async def backup_items(
        self, *, images: bool, volumes: bool, only: str = ""
    ) -> AsyncGenerator[pb.ItemPart, None]:
        """Yields the items of a backup in parts, one item after the other.

        An item is a blob or manifest of a pushed image, or the contents of a volume, a host folder or a
        dump. `only` restricts them to the item with this name.
        """
        endpoint = await self._connection.endpoint(self._connection.attempts())
        call = _backups(endpoint).Read(pb.ReadRequest(images=images, volumes=volumes, only=only))
        endpoint.call_began()
        try:
            async for part in call:
                yield part
        except CallError as error:
            raise self._connection.api_error(error) from None
        finally:
            call.cancel()
            endpoint.call_ended()

    async def has_volume(self, volume: str) -> bool:
        """Whether a PersistentVolume's data exists. Raises: Unavailable if its node is disconnected."""
        answer: pb.HasVolumeResponse = await self._connection.unary(
            lambda endpoint: _backups(endpoint).HasVolume,
            pb.HasVolumeRequest(volume=volume),
            # The call changes nothing, so it may be retried.
            write=False,
            timeout=None,
        )
        return answer.has_data

    async def put_volume(self, volume: str, snapshot: str, chunks: AsyncIterator[bytes]) -> None:
        """Uploads a volume's contents from a backup into a snapshot, from which the volume can be restored.

        A snapshot here is no VolumeSnapshot object, but a folder on a node with a copy of a volume's data. An
        annotation of the PersistentVolume lists each snapshot's name, node and folder. The caller must add
        the new snapshot to that list before this call.

        volume: the name of the PersistentVolume.
        snapshot: the name of the new snapshot.
        chunks: the volume's contents, as `backup_items` has yielded them.
        """
        async with aclosing(
            self._volume_call("PutVolume", pb.VolumeInput(volume=volume, snapshot=snapshot), chunks)
        ) as answers:
            async for _ in answers:
                pass

    def run_restic(
        self, volume: str, snapshot: str, chunks: AsyncIterator[bytes]
    ) -> AsyncGenerator[pb.ResticOutput, None]:
        """Runs restic on a volume's node, sends it `chunks`, and yields its output. See backups_v1.proto.

        With `snapshot`, which is as for `put_volume`, restic restores. With "" it backs the volume up.
        """
        return self.run_restic_for(pb.VolumeInput(volume=volume, snapshot=snapshot), chunks)

    def run_restic_for(
        self, target: pb.VolumeInput, chunks: AsyncIterator[bytes]
    ) -> AsyncGenerator[pb.ResticOutput, None]:
        """Like `run_restic`, for the volume or the host folder in the call's first message."""
        return self._volume_call("RunRestic", target, chunks)

    async def has_folder(
        self, folder: HostFolder, *, checks_restore: bool = False, force: bool = False
    ) -> pb.HasVolumeResponse:
        """Like `has_volume`, for a host folder as a backup has recorded it.

        With `checks_restore`, it raises what `put_folder` with this `force` would raise before any change.
        """
        request = pb.HasVolumeRequest(host_folder=folder, checks_restore=checks_restore, force=force)
        answer: pb.HasVolumeResponse = await self._connection.unary(
            lambda endpoint: _backups(endpoint).HasVolume, request, write=False, timeout=None
        )
        return answer

    async def put_folder(self, target: pb.VolumeInput, chunks: AsyncIterator[bytes]) -> CopyResult:
        """Replaces `target.host_folder` with a backup's item, and deletes the pods that mount it."""
        async with aclosing(self._volume_call("PutVolume", target, chunks)) as answers:
            results: list[CopyResult] = [answer.result async for answer in answers]
        return results[-1]

    async def create_files(self, node: str, files: Sequence[SmallFile]) -> list[str]:
        """Creates the files that a node lacks, and returns their paths."""
        request = pb.CreateFilesRequest(node=node, files=files)
        answer: CopyResult = await self._connection.unary(
            lambda endpoint: _backups(endpoint).CreateFiles, request, write=True, timeout=None
        )
        return list(answer.created)

    async def _volume_call(
        self, method: str, first: pb.VolumeInput, chunks: AsyncIterator[bytes]
    ) -> AsyncGenerator[Any, None]:
        """Makes a call whose requests are VolumeInputs, and yields its responses."""
        endpoint = await self._connection.endpoint(self._connection.attempts())
        call = getattr(_backups(endpoint), method)()

        async def send() -> None:
            # If the call has failed, reading its responses raises the error.
            with suppress(CallError):
                await call.write(first)
                async for data in chunks:
                    await call.write(pb.VolumeInput(data=data))
                await call.done_writing()

        def cancel_call_if_failed(task: "asyncio.Task[None]") -> None:
            if not task.cancelled() and task.exception():
                call.cancel()

        sending = asyncio.create_task(send())
        sending.add_done_callback(cancel_call_if_failed)
        endpoint.call_began()
        try:
            async for response in call:
                yield response
        except CallError as error:
            raise self._connection.api_error(error) from None
        finally:
            call.cancel()
            endpoint.call_ended()
            sending.cancel()
            await asyncio.wait([sending])
            if not sending.cancelled():
                # An error of `chunks`, such as a damaged backup, is why the call has ended.
                sending.result()
