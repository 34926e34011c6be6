"""The Backups gRPC service, for the data of a cluster backup that is not in the key-value store.

That data consists of *items*, which are streamed in *parts*: the blobs of pushed images, volumes, host
folders and dumps. Only the leader reaches the agents, so other masters forward all but the reading of images.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Any, Final

from orchestra.aio.rpc.contract import Context
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.api.grpc.agent_service import AgentsService
from orchestra.api.requests.forwarding import Forwarding
from orchestra.api.requests.leader_service import LeaderService, on_leader, streams_on_leader
from orchestra.api.requests.pod_streams import PodStreams, session_of_node
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError, BadRequest, NotFound, OrchestraError, Unavailable
from orchestra.features.registry.api.service import RegistryService
from orchestra.features.volume_copies.copy_streams import current_node, run_commands, stream_command
from orchestra.images.records import BACKUP_ITEM_PREFIX, PREFIX, record_of
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, ApiObject
from orchestra.objects.problems import missing_data
from orchestra.objects.volumes.copies import COPY_FOLDER, Copy, read_copies
from orchestra.pb import PARSE_ERRORS, storage
from orchestra.pb import backups_v1_pb2 as pb
from orchestra.pb.copies_v1_pb2 import CopyCommand, CopyResult, HostFolder

if TYPE_CHECKING:
    from orchestra.control.agents.hub import AgentHub
    from orchestra.features.backups.api.mounted_storage.pods import Storage
    from orchestra.objects.volumes.backups import DataSource

BACKUPS: Final = pb.DESCRIPTOR.services_by_name["Backups"]
# An export is retried, because another command may be copying the same volume, and because an agent is
# briefly disconnected after a change of leader.
_EXPORT_ATTEMPTS: Final = 5
_RETRY_SECONDS: Final = 2.0
_REPORT_ATTEMPTS: Final = 5

# An item's name and its chunks. They may end with a part of another item, which describes this one.
_Item = tuple[str, AsyncGenerator[bytes | pb.ItemPart, None]]
_Outputs = AsyncGenerator[bytes | CopyResult, None]


class BackupsService(LeaderService["AgentHub"]):
    """Implements the Backups service. `registry` is None if this master stores no images."""

    def __init__(
        self,
        objects: ObjectStore,
        agents: AgentsService,
        forwarding: Forwarding,
        registry: RegistryService | None,
    ) -> None:
        super().__init__(BACKUPS, forwarding)
        self.objects = objects
        self._agents = agents
        self._registry = registry
        # That of the cluster's scheduled backups, once this master has led them.
        self.series = ""

    def leading(self) -> "AgentHub | None":
        return self._agents.hub

    async def Read(
        self, request: pb.ReadRequest, context: Context
    ) -> AsyncGenerator[pb.ItemPart | bytes, None]:
        parts: AsyncGenerator[pb.ItemPart | bytes, None]
        if request.volumes and self._agents.hub is None:
            parts = self.forwarding.stream(BACKUPS, "Read", request, context)
        else:
            parts = self.parts(images=request.images, volumes=request.volumes, only=request.only)
        async with aclosing(parts):
            async for part in parts:
                yield part

    async def parts(
        self, *, images: bool, volumes: bool, only: str = ""
    ) -> AsyncGenerator[pb.ItemPart, None]:
        """Yields the parts of each item in turn. If an item cannot be read, its last part has a `problem`.

        Only the leader can read volumes. Raises: ApiError if the store is unavailable.
        """
        image_items = await self._image_items(only) if images else []
        volume_items = await self._volume_items(only) if volumes else []
        for item, chunks in image_items + volume_items:
            # The first part has no data. It announces the item, which may be empty.
            yield pb.ItemPart(item=item)
            try:
                async with aclosing(chunks):
                    async for data in chunks:
                        yield pb.ItemPart(item=item, data=data) if isinstance(data, bytes) else data
            except (OrchestraError, OSError) as error:
                yield pb.ItemPart(item=item, problem=str(error))

    async def _image_items(self, only: str) -> list[_Item]:
        """Returns the item name and the chunks of each distinct blob in the registry."""
        if self._registry is None:
            return []
        records = [record_of(kv) async for kv in self._registry.records.scan(PREFIX)]
        by_digest = {record.digest: record for record in records}
        return [
            (BACKUP_ITEM_PREFIX + digest, self._registry.pieces.chunks(record))
            for digest, record in by_digest.items()
            if only in ("", BACKUP_ITEM_PREFIX + digest)
        ]

    async def _volume_items(self, only: str) -> list[_Item]:
        """Returns the volumes, folders and dumps that belong in a backup."""
        from orchestra.features.backups.api.dumps import dump_chunks
        from orchestra.features.backups.model.inventory import data_sources
        from orchestra.objects.volumes.backups import parse_volume_item

        pod_streams = PodStreams(self.objects, self._require_hub, self.forwarding)
        saved = parse_volume_item(only)
        if only and saved is None:
            raise BadRequest(f"{only} is no item of a backup")
        if saved and saved.type == "dump":
            return [(saved.item, dump_chunks(self.objects, pod_streams, saved))]
        sources = await asyncio.to_thread(data_sources, await self.inventory_objects())
        return [
            (
                each.saved.item,
                dump_chunks(self.objects, pod_streams, each.saved)
                if each.type == "dump"
                else self._export(each),
            )
            for each in sources
            if not each.left_out and saved in (None, each.saved) and (only or await self._has_files(each))
        ]

    async def inventory_objects(self) -> dict[str, Sequence[ApiObject]]:
        """Reads the argument of `data_sources`. Raises: ApiError."""
        from orchestra.features.backups.model.inventory import INVENTORY_KINDS

        return {kind.resource: (await self.objects.list(kind)).items for kind in INVENTORY_KINDS}

    async def _has_files(self, source: "DataSource") -> bool:
        if source.folder is None or source.folder.nfs_server:
            return True
        # The export reports such an error.
        with suppress(ApiError):
            return not (await self.look(source)).why_no_data
        return True

    async def look(self, source: "DataSource", measure_seconds: float = 0) -> CopyResult:
        """Runs a LOOK for a volume or a folder, on the leader. Raises: ApiError."""
        from orchestra.features.backups.api import folder_copies

        hub = self._require_hub()
        if source.folder and not source.folder.nfs_server:
            return await folder_copies.look(hub, source.folder, measure_seconds)
        request = pb.VolumeInput(volume=source.saved.volume, host_folder=source.folder)
        place, command = await self._reading_command(request, CopyCommand.LOOK)
        command.measure_seconds = measure_seconds
        if isinstance(place, str):
            return await run_commands(hub, [(place, command)])
        from orchestra.features.backups.api.mounted_storage import copies

        return await copies.look(hub, self.objects, place, command)

    async def has_folder(self, folder: HostFolder) -> pb.HasVolumeResponse:
        """Like HasVolume, on the leader. Raises: ApiError."""
        from orchestra.features.backups.api import folder_copies

        return await folder_copies.has_data(self._require_hub(), folder)

    async def has_part(self, folder: HostFolder, path: str) -> bool:
        """Whether a path inside a host folder exists, on the leader. Raises: ApiError."""
        from orchestra.features.backups.api import folder_copies

        return await folder_copies.has_part(self._require_hub(), folder, path)

    async def _export(self, source: "DataSource") -> AsyncGenerator[bytes | pb.ItemPart, None]:
        """Yields a full copy of a volume or a folder. It retries only before the first chunk."""
        request = pb.VolumeInput(volume=source.saved.volume, host_folder=source.folder)
        for tries_left in reversed(range(_EXPORT_ATTEMPTS)):
            has_begun = False
            hub = self._require_hub()
            try:
                async with aclosing(await self._save(hub, request, CopyCommand.EXPORT)) as outputs:
                    async for output in outputs:
                        has_begun = True
                        if isinstance(output, bytes):
                            yield output
                        elif source.folder or output.inconsistency or output.unreadable:
                            yield pb.ItemPart(item=source.saved.result_item, data=output.SerializeToString())
                return
            except ApiError as error:
                # Nothing else copies a folder, so its errors last.
                may_be_busy = (
                    not source.folder and hub.session(source.node) and not isinstance(error, NotFound)
                )
                if (
                    has_begun
                    or not tries_left
                    or not (may_be_busy or hub.is_awaiting_new_leader(source.node))
                ):
                    raise
            await asyncio.sleep(_RETRY_SECONDS)

    async def _save(
        self,
        hub: "AgentHub",
        request: pb.VolumeInput,
        verb: CopyCommand.Verb.ValueType,
        data: AsyncIterator[bytes] | None = None,
    ) -> _Outputs:
        """Returns the outputs of an EXPORT or a BACK_UP."""
        from orchestra.features.backups.api import folder_copies

        if request.HasField("host_folder") and not request.host_folder.nfs_server:
            return folder_copies.save(hub, request.host_folder, verb, data)
        place, command = await self._reading_command(request, verb)
        if isinstance(place, str):
            return stream_command(hub, session_of_node(hub, place).node, command, data)
        from orchestra.features.backups.api.mounted_storage import copies

        return copies.save(hub, self.objects, place, command, data)

    async def _reading_command(
        self, request: pb.VolumeInput, verb: CopyCommand.Verb.ValueType
    ) -> tuple["str | Storage", CopyCommand]:
        """Returns the node of a provisioned volume, or else the storage, and the command that reads it."""
        from orchestra.features.backups.api import folder_copies
        from orchestra.features.backups.api.mounted_storage.copies import storage_of
        from orchestra.objects.volumes.backups import EXCLUDE, destination_files, entries_of, volume_settings
        from orchestra.objects.volumes.pauses import max_pause_seconds

        if request.HasField("host_folder"):
            return storage_of(request.host_folder), folder_copies.saving_command(verb, request.host_folder)
        volume = await self.objects.get(PERSISTENT_VOLUME, "", request.volume)
        claim = await self._claim_of(volume)
        missing = missing_data.of_claim(claim) if claim and volumes.are_bound(claim, volume) else None
        if missing is not None:
            # Such a copy would take the place of the last good one.
            raise BadRequest(f"{missing.cause}. See `orchestra status`")
        settings = volume_settings(volume, claim)
        command = CopyCommand(
            verb=verb, excludes=entries_of(settings, EXCLUDE), max_pause_seconds=max_pause_seconds(settings)
        )
        if not volumes.is_provisioned(volume):
            command.excludes.extend(destination_files())
            return storage_of(volume), command
        # A restore replaces the whole volume, so it would lose the backups of other clusters.
        command.excludes.extend(destination_files(self.series) if self.series else ())
        # Nothing is written to `target`. It only makes the agent pause the pods for a consistent copy.
        command.MergeFrom(_copy_command(volume, verb, source=volumes.DATA_FOLDER, target=COPY_FOLDER))
        return volumes.node_of(volume), command

    async def _claim_of(self, volume: storage.PersistentVolume) -> storage.PersistentVolumeClaim | None:
        reference = volume.spec.claimRef
        if reference.namespace and reference.name:
            with suppress(NotFound):
                return await self.objects.get(PERSISTENT_VOLUME_CLAIM, reference.namespace, reference.name)
        return None

    async def _restore(
        self,
        hub: "AgentHub",
        request: pb.VolumeInput,
        verb: CopyCommand.Verb.ValueType,
        data: AsyncIterator[bytes],
    ) -> _Outputs:
        """Returns the outputs of an IMPORT or a RECOVER."""
        from orchestra.features.backups.api import folder_copies
        from orchestra.features.backups.api.mounted_storage import copies
        from orchestra.objects.volumes.backups import EXCLUDE, entries_of, volume_settings

        if request.claim or request.host_folder.nfs_server:
            return copies.restore(hub, self.objects, request, CopyCommand(verb=verb), data)
        if request.HasField("host_folder"):
            return folder_copies.restore(
                hub, self.objects, request.host_folder, verb, data, force=request.force
            )
        volume = await self.objects.get(PERSISTENT_VOLUME, "", request.volume)
        snapshot = _empty_snapshot(volume, request.snapshot)
        excludes = entries_of(volume_settings(volume, await self._claim_of(volume)), EXCLUDE)
        command = _copy_command(volume, verb, target=snapshot.folder, excludes=excludes)
        return stream_command(hub, session_of_node(hub, snapshot.node).node, command, data)

    async def _put_path(
        self, hub: "AgentHub", request: pb.VolumeInput, data: AsyncIterator[bytes]
    ) -> _Outputs:
        from orchestra.features.backups.api import folder_copies
        from orchestra.features.backups.api.mounted_storage import copies

        folder = request.host_folder
        if request.HasField("host_folder") and not folder.nfs_server:
            return await folder_copies.put_path(hub, folder, request.path, data)
        volume = None if folder.nfs_server else await self.objects.get(PERSISTENT_VOLUME, "", request.volume)
        if volume is None or not volumes.is_provisioned(volume):
            # Like a backup, it uses the mount of a pod that keeps running.
            command = CopyCommand(verb=CopyCommand.PUT_PATH, path=request.path)
            return copies.save(hub, self.objects, copies.storage_of(volume or folder), command, data)
        command = _copy_command(volume, CopyCommand.PUT_PATH, source=volumes.DATA_FOLDER, path=request.path)
        return stream_command(hub, session_of_node(hub, volumes.node_of(volume)).node, command, data)

    @on_leader
    async def HasVolume(self, hub: "AgentHub", request: pb.HasVolumeRequest) -> pb.HasVolumeResponse:
        """Asks the volume's nodes whether they still have its data. A deleted node has none."""
        if request.HasField("host_folder"):
            if request.checks_restore:
                from orchestra.features.backups.api.folder_copies import check_restore

                await check_restore(hub, self.objects, request.host_folder, force=request.force)
            return await self.has_folder(request.host_folder)
        for _ in range(_REPORT_ATTEMPTS):
            volume = await self.objects.get(PERSISTENT_VOLUME, "", request.volume)
            has_data = await self._has_data(hub, volume)
            if has_data is not None:
                return pb.HasVolumeResponse(has_data=has_data)
            await asyncio.sleep(_RETRY_SECONDS)
        from orchestra.objects.volumes.drbd import read_mirror

        peer = read_mirror(volume).peer
        raise Unavailable(f'node "{peer}" has not reported on its copy yet: try again', not_done=True)

    async def _has_data(self, hub: "AgentHub", volume: storage.PersistentVolume) -> bool | None:
        """Returns None while a mirror's peer has not reported on the current record. Raises: Unavailable."""
        node = volumes.node_of(volume)
        if await self._can_ask(hub, node):
            # LOOK changes nothing. The `kept` of its result is True if the volume's DATA_FOLDER exists.
            result = await run_commands(hub, [(node, _copy_command(volume, CopyCommand.LOOK))])
            if result.kept:
                return True
        return volumes.is_mirrored(volume) and await self._peer_has_data(hub, volume)

    async def _can_ask(self, hub: "AgentHub", node: str) -> bool:
        """Returns True for a connected node, and False for a deleted one. Raises: Unavailable otherwise."""
        try:
            await self.objects.get(NODE, "", node)
        except NotFound:
            return False
        if hub.session(node) is None:
            raise Unavailable(
                f'its node "{node}" is not connected: if the node is permanently gone, '
                f"run `orchestra delete node {node}`",
                # `not_done` marks the request as having had no effect, so that the client may retry it.
                not_done=hub.is_awaiting_new_leader(node),
            )
        return True

    async def _peer_has_data(self, hub: "AgentHub", volume: storage.PersistentVolume) -> bool | None:
        """Whether the second copy of a mirrored volume has all acknowledged writes. Raises: Unavailable."""
        from orchestra.objects.volumes.drbd import is_copy_intact, read_mirror

        mirror = read_mirror(volume)
        if not mirror.peer or mirror.is_converting or not await self._can_ask(hub, mirror.peer):
            return False
        report = hub.liveness.mirror_report(volume.metadata.uid, mirror.peer)
        # A peer that a restored store calls out of date may know a newer record, so it must report too.
        if report is None or report.serial != mirror.serial:
            return None
        return mirror.is_in_sync and is_copy_intact(mirror, report)

    @with_encoded_requests
    @streams_on_leader
    async def PutVolume(
        self, hub: "AgentHub", requests: AsyncIterator[bytes]
    ) -> AsyncGenerator[pb.PutVolumeResponse, None]:
        """Writes a volume's data from a backup into a snapshot, from which the volume can then be restored.

        The PersistentVolume must already list the snapshot, but without data. The first message names the
        volume and the snapshot, and the others carry the data. The only response comes at the end.
        """
        first = _decode_input(await anext(requests, b""))
        if first.path:
            outputs = await self._put_path(hub, first, _data_of(requests))
        else:
            outputs = await self._restore(hub, first, CopyCommand.IMPORT, _data_of(requests))
        async with aclosing(outputs):
            async for output in outputs:
                if isinstance(output, CopyResult):
                    yield pb.PutVolumeResponse(result=output)

    @with_encoded_requests
    @streams_on_leader
    async def RunRestic(
        self, hub: "AgentHub", requests: AsyncIterator[bytes]
    ) -> AsyncGenerator[pb.ResticOutput, None]:
        """Has a node run restic, to back up a volume or to fill one of its snapshots, and relays the data."""
        first = _decode_input(await anext(requests, b""))
        if first.snapshot or first.restores_folder:
            outputs = await self._restore(hub, first, CopyCommand.RECOVER, _data_of(requests))
        else:
            outputs = await self._save(hub, first, CopyCommand.BACK_UP, _data_of(requests))
        async with aclosing(outputs):
            async for output in outputs:
                if isinstance(output, bytes):
                    yield pb.ResticOutput(data=output)
                else:
                    yield pb.ResticOutput(size=output.size, result=output)

    @on_leader
    async def CreateFiles(self, hub: "AgentHub", request: pb.CreateFilesRequest) -> CopyResult:
        if not request.files:
            return CopyResult()
        node = await current_node(hub, self.objects, request.node)
        return await run_commands(hub, [(node, CopyCommand(files=request.files))])

    def _require_hub(self) -> "AgentHub":
        if (hub := self._agents.hub) is None:
            raise Unavailable("this master does not lead")
        return hub


def _empty_snapshot(volume: storage.PersistentVolume, name: str) -> Copy:
    """Returns a snapshot that the volume lists, and that has no data yet. Raises: BadRequest."""
    snapshot = next((each for each in read_copies(volume).snapshots if each.name == name), None)
    # A snapshot gets its checksum when it has been filled.
    if snapshot is None or snapshot.checksum:
        raise BadRequest(f'persistentvolume "{volume.metadata.name}" has no empty snapshot "{name}"')
    return snapshot


async def _data_of(requests: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    async for message in requests:
        yield _decode_input(message).data


def _decode_input(message: bytes) -> pb.VolumeInput:
    try:
        return pb.VolumeInput.FromString(message)
    except PARSE_ERRORS:
        raise BadRequest("a message is not a VolumeInput") from None


def _copy_command(
    volume: storage.PersistentVolume, verb: CopyCommand.Verb.ValueType, **fields: Any
) -> CopyCommand:
    metadata = volume.metadata
    # Before it runs the command, the agent waits until it has received this version of the PersistentVolume.
    revision = int(metadata.resourceVersion)
    return CopyCommand(verb=verb, volume=metadata.name, uid=metadata.uid, revision=revision, **fields)
