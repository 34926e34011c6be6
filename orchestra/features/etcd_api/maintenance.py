"""etcd's Maintenance service: alarms, status, hashes, snapshots and moving the leader."""

from hashlib import sha256
from typing import Final, Protocol

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.contract import Context
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.errors import (
    BAD_TRANSFEREE,
    INVALID_DOWNGRADE_TARGET,
    NO_DOWNGRADE,
    NO_SUCH_ALARM,
    NOT_LEADER,
    WRONG_DOWNGRADE_VERSION,
    EtcdError,
)
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.pb import etcd_cluster_pb2 as pb
from orchestra.store.mvcc.commands import AlarmActivate, AlarmDeactivate
from orchestra.store.mvcc.hashing import KeyspaceHash, prepare_hash
from orchestra.store.mvcc.model import AlarmMember, AlarmType

# The etcd version that this API is compatible with.
VERSION: Final = "3.4.23"

_ALARM_ACTIONS: Final = frozenset(pb.AlarmRequest.AlarmAction.values())

# etcd's clients expect a snapshot's length to be a multiple of this size, plus the length of a SHA-256.
_PAGE_BYTES: Final = 512
# If the current keys plus the changes in the history number more than this, they are hashed in a thread.
_HASH_IN_LOOP_MAX = 2000
# The size of the data in one SnapshotResponse.
_BLOB_BYTES: Final = 64 * 1024


class _Digest(Protocol):
    def update(self, data: bytes, /) -> None: ...


class MaintenanceService:
    """Implements the Maintenance service.

    Its methods raise EtcdError, the store's errors, and MembershipRefused if the Raft group refuses a change.
    """

    def __init__(self, backend: Backend, headers: HeaderFactory) -> None:
        self._backend = backend
        self._store = backend.store
        self._headers = headers

    async def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse:
        if request.alarm not in pb.AlarmType.values() or request.action not in _ALARM_ACTIONS:
            raise EtcdError(NO_SUCH_ALARM)
        alarm = AlarmMember(request.memberID, AlarmType(request.alarm))
        if request.action == pb.AlarmRequest.GET:
            await self._store.read_barrier()
            alarms = self._store.machine.alarms.raised(alarm.alarm)
        elif request.alarm == pb.NONE:
            alarms = []
        elif request.action == pb.AlarmRequest.ACTIVATE:
            # The result has the alarms that the command has raised or cleared.
            alarms = list((await self._store.alarm(AlarmActivate(alarm))).alarms)
        else:
            alarms = list((await self._store.alarm(AlarmDeactivate(alarm))).alarms)
        response = pb.AlarmResponse(header=self._headers.at_current_revision())
        for each in alarms:
            response.alarms.add(memberID=each.member, alarm=each.alarm.name)
        return response

    async def status(self, request: pb.StatusRequest) -> pb.StatusResponse:
        status = self._backend.status()
        response = pb.StatusResponse(
            header=self._headers.at_current_revision(),
            version=VERSION,
            dbSize=status.state_bytes,
            dbSizeInUse=status.state_bytes,
            leader=status.leader,
            raftIndex=status.raft_index,
            raftTerm=status.term,
            raftAppliedIndex=status.applied_index,
            isLearner=status.is_learner,
            errors=status.errors,
        )
        for each in self._store.machine.alarms.raised():
            # This is etcd's format, including the trailing space.
            response.errors.append(f"memberID:{each.member} alarm:{each.alarm.name} ")
        return response

    async def defragment(self, request: pb.DefragmentRequest) -> pb.DefragmentResponse:
        """Does nothing: the store has no free space to reclaim. The response has no header, as in etcd."""
        return pb.DefragmentResponse()

    async def hash(self, request: pb.HashRequest) -> pb.HashResponse:
        hashed = await self._compute_hash(revision=0)
        return pb.HashResponse(header=self._headers.at_revision(hashed.hash_revision), hash=hashed.hash)

    async def hash_kv(self, request: pb.HashKVRequest) -> pb.HashKVResponse:
        hashed = await self._compute_hash(request.revision)
        return pb.HashKVResponse(
            header=self._headers.at_current_revision(),
            hash=hashed.hash,
            compact_revision=hashed.compact_revision,
            hash_revision=hashed.hash_revision,
        )

    async def _compute_hash(self, revision: int) -> KeyspaceHash:
        """Hashes the key-value store up to a revision. Revision 0 stands for the newest."""
        machine = self._store.machine
        is_long = len(machine) + len(machine.history) > _HASH_IN_LOOP_MAX
        return await compute_in_thread_if(is_long, prepare_hash(machine, revision), queue_name="hash")

    async def snapshot(self, request: pb.SnapshotRequest, context: Context) -> None:
        """Streams a backup file, padded with zeros to a multiple of _PAGE_BYTES, and then its SHA-256.

        The responses have no header, as in etcd. Their `remaining_bytes` is always 0, because the total size
        is unknown until everything is encoded.
        """
        digest = sha256()
        blob = bytearray()
        size = 0
        async for part in self._backend.snapshot_chunks():
            blob += part
            while len(blob) >= _BLOB_BYTES:
                size += await self._write(context, bytes(blob[:_BLOB_BYTES]), digest)
                del blob[:_BLOB_BYTES]
        blob += bytes(-(size + len(blob)) % _PAGE_BYTES)
        await self._write(context, bytes(blob), digest)
        await context.write(pb.SnapshotResponse(blob=digest.digest()))

    async def _write(self, context: Context, blob: bytes, digest: _Digest) -> int:
        digest.update(blob)
        await context.write(pb.SnapshotResponse(blob=blob))
        return len(blob)

    async def move_leader(self, request: pb.MoveLeaderRequest) -> pb.MoveLeaderResponse:
        """Transfers the Raft leadership. As in etcd, only the leader accepts it, and there is no header."""
        status = self._backend.status()
        if status.leader != status.id:
            raise EtcdError(NOT_LEADER)
        # The backend would take 0 to mean any follower.
        if not request.targetID:
            raise EtcdError(BAD_TRANSFEREE)
        await self._backend.move_leader(request.targetID)
        return pb.MoveLeaderResponse()

    async def downgrade(self, request: pb.DowngradeRequest) -> pb.DowngradeResponse:
        """Always fails, because there is no older etcd version to downgrade to."""
        if request.action == pb.DowngradeRequest.CANCEL:
            raise EtcdError(NO_DOWNGRADE)
        numbers = request.version.split(".")
        if len(numbers) not in (2, 3) or not all(map(str.isdecimal, numbers)):
            raise EtcdError(WRONG_DOWNGRADE_VERSION)
        raise EtcdError(INVALID_DOWNGRADE_TARGET)
