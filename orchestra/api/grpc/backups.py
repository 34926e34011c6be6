"""The Backups service: reads the images and the volumes for a backup, and takes a volume's data back."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import TYPE_CHECKING, Any, Final, Protocol

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.grpc.copy_streams import converse, run_commands
from orchestra.api.requests.forwarding import Forwarding
from orchestra.base.errors import ApiError, BadRequest, NotFound, OrchestraError, Unavailable
from orchestra.images.registry.service import RegistryService
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME
from orchestra.objects.volumes.backups import backup_entry_for
from orchestra.objects.volumes.copies import COPY_FOLDER, read_copies
from orchestra.pb import backups_v1_pb2 as pb
from orchestra.pb import storage
from orchestra.pb.copies_v1_pb2 import CopyCommand
from orchestra.store.image_records import BACKUP_ITEM_PREFIX, PREFIX, record_of
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub

BACKUPS: Final = pb.DESCRIPTOR.services_by_name["Backups"]
# A volume is busy while it is copied, and its agent is away for a moment after a change of leader.
_TRIES: Final = 5
_RETRY_S: Final = 2.0


class BackupItems(Protocol):
    """The source of the images and the volumes in a scheduled backup."""

    def parts(self, *, images: bool, volumes: bool) -> AsyncGenerator[pb.ItemPart, None]: ...


class BackupsService:
    """Serves what a backup holds beside the store. Calls about volumes are forwarded to the leader."""

    def __init__(
        self,
        objects: ObjectStore,
        agents: AgentsService,
        forwarding: Forwarding,
        registry: RegistryService | None,
    ) -> None:
        self._objects = objects
        self._agents = agents
        self._forwarding = forwarding
        self._registry = registry

    async def Read(self, request: pb.ReadRequest, context: Context) -> AsyncGenerator[Any, None]:
        parts: AsyncGenerator[Any, None]
        if request.volumes and self._agents.hub is None:
            path = f"/{BACKUPS.full_name}/Read"
            parts = self._forwarding.stream(path, request.SerializeToString(), context)
        else:
            parts = self.parts(images=request.images, volumes=request.volumes)
        async with aclosing(parts):
            async for part in parts:
                yield part

    async def parts(self, *, images: bool, volumes: bool) -> AsyncGenerator[pb.ItemPart, None]:
        """Yields the items one after the other. One that cannot be read ends with its problem.

        Only the leading master can read volumes. Raises: ApiError if the store does not answer.
        """
        for item, chunks in (await self._images() if images else []) + (
            await self._volumes() if volumes else []
        ):
            yield pb.ItemPart(item=item)
            try:
                async with aclosing(chunks):
                    async for data in chunks:
                        yield pb.ItemPart(item=item, data=data)
            except (OrchestraError, OSError) as error:
                yield pb.ItemPart(item=item, problem=str(error))

    async def _images(self) -> list[tuple[str, AsyncGenerator[bytes, None]]]:
        if self._registry is None:
            return []
        records = {(each := record_of(kv)).digest: each async for kv in self._registry.records.scan(PREFIX)}
        return [
            (BACKUP_ITEM_PREFIX + digest, self._registry.pieces.chunks(each))
            for digest, each in records.items()
        ]

    async def _volumes(self) -> list[tuple[str, AsyncGenerator[bytes, None]]]:
        return [
            (saved.item, self._export(saved.volume))
            for each in (await self._objects.list(PERSISTENT_VOLUME, "")).items
            if (saved := backup_entry_for(each))
        ]

    async def _export(self, name: str) -> AsyncGenerator[bytes, None]:
        """Yields a volume's data as it is at one moment. It tries again while nothing has arrived."""
        for tries_left in reversed(range(_TRIES)):
            volume = await self._objects.get(PERSISTENT_VOLUME, "", name)
            has_begun = False
            hub = self._hub()
            node = volumes.node_of(volume)
            try:
                command = _command(volume, CopyCommand.EXPORT, source=volumes.DATA_FOLDER, target=COPY_FOLDER)
                async with aclosing(converse(hub, node, command)) as outputs:
                    async for output in outputs:
                        if isinstance(output, bytes):
                            has_begun = True
                            yield output
                return
            except ApiError:
                if has_begun or not tries_left or not (hub.session(node) or hub.is_awaiting_new_leader(node)):
                    raise
            await asyncio.sleep(_RETRY_S)

    async def HasVolume(self, request: pb.HasVolumeRequest, context: Context) -> Any:
        if (hub := self._agents.hub) is None:
            path = f"/{BACKUPS.full_name}/HasVolume"
            return await self._forwarding.unary(path, request.SerializeToString(), context)
        volume = await self._objects.get(PERSISTENT_VOLUME, "", request.volume)
        try:
            await self._objects.get(NODE, "", node := volumes.node_of(volume))
        except NotFound:
            return pb.HasVolumeResponse()
        if hub.session(node) is None:
            raise Unavailable(
                f'its node "{node}" is not connected: if that is gone for good, '
                f"run `orchestra delete node {node}`",
                not_done=hub.is_awaiting_new_leader(node),
            )
        found = await run_commands(hub, [(node, _command(volume, CopyCommand.LOOK))])
        return pb.HasVolumeResponse(has_data=found.kept)

    @with_encoded_requests
    async def PutVolume(self, requests: Any, context: Context) -> AsyncGenerator[Any, None]:
        if self._agents.hub is None:
            answers = self._forwarding.bidirectional(f"/{BACKUPS.full_name}/PutVolume", requests, context)
            async with aclosing(answers):
                async for answer in answers:
                    yield answer
            return
        first = pb.VolumeInput.FromString(await anext(requests, b""))
        volume = await self._objects.get(PERSISTENT_VOLUME, "", first.volume)
        snapshot = next((each for each in read_copies(volume).snapshots if each.name == first.snapshot), None)
        if snapshot is None or snapshot.checksum:
            raise BadRequest(f'persistentvolume "{first.volume}" has no empty snapshot "{first.snapshot}"')

        async def inputs() -> AsyncIterator[bytes]:
            async for message in requests:
                yield pb.VolumeInput.FromString(message).data

        command = _command(volume, CopyCommand.IMPORT, target=snapshot.folder)
        async with aclosing(converse(self._hub(), snapshot.node, command, inputs())) as outputs:
            async for _ in outputs:
                yield pb.PutVolumeResponse()

    def _hub(self) -> "AgentHub":
        if (hub := self._agents.hub) is None:
            raise Unavailable("this master does not lead")
        return hub


def _command(
    volume: storage.PersistentVolume, verb: CopyCommand.Verb.ValueType, **fields: Any
) -> CopyCommand:
    metadata = volume.metadata
    revision = int(metadata.resourceVersion)
    return CopyCommand(verb=verb, volume=metadata.name, uid=metadata.uid, revision=revision, **fields)
