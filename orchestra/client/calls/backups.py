"""The client's calls about what a backup holds beside the store: images and volumes."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress
from typing import Any

from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.client.connection import Connection, Endpoint
from orchestra.pb import backups_v1_pb2 as pb


def _backups(endpoint: Endpoint) -> Any:
    return stub(endpoint.channel, pb.DESCRIPTOR.services_by_name["Backups"], endpoint.metadata)


class BackupCalls:
    """The methods of Client that read and write the images and volumes of a backup."""

    _connection: Connection

    async def backup_items(self, *, images: bool, volumes: bool) -> AsyncGenerator[pb.ItemPart, None]:
        """Yields the pieces of pushed images and the data of volumes, one item after the other.

        Raises: NotSupported if the masters are older than 0.5.0.
        """
        endpoint = await self._connection.endpoint(self._connection.attempts())
        call = _backups(endpoint).Read(pb.ReadRequest(images=images, volumes=volumes))
        endpoint.began()
        try:
            async for part in call:
                yield part
        except CallError as error:
            raise self._connection.api_error(error) from None
        finally:
            call.cancel()
            endpoint.ended()

    async def has_volume(self, volume: str) -> bool:
        """Whether the node of a PersistentVolume has its data. Raises: Unavailable while the node is away."""
        answer: pb.HasVolumeResponse = await self._connection.unary(
            lambda endpoint: _backups(endpoint).HasVolume,
            pb.HasVolumeRequest(volume=volume),
            write=False,
            timeout=None,
        )
        return answer.has_data

    async def put_volume(self, volume: str, snapshot: str, chunks: AsyncIterator[bytes]) -> None:
        """Fills a snapshot, which the volume's record names already, with a volume's item from a backup."""
        endpoint = await self._connection.endpoint(self._connection.attempts())
        call = _backups(endpoint).PutVolume()

        async def send() -> None:
            # Reading raises the error of a call that has ended.
            with suppress(CallError):
                await call.write(pb.VolumeInput(volume=volume, snapshot=snapshot))
                async for data in chunks:
                    await call.write(pb.VolumeInput(data=data))
                await call.done_writing()

        async def receive() -> None:
            try:
                async for _ in call:
                    pass
            except CallError as error:
                raise self._connection.api_error(error) from None

        tasks = [asyncio.create_task(send()), asyncio.create_task(receive())]
        endpoint.began()
        try:
            await asyncio.gather(*tasks)
        finally:
            call.cancel()
            endpoint.ended()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
