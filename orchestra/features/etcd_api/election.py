"""etcd's Election service, with which etcd's clients elect a leader among themselves (`etcdctl elect`).

It has nothing to do with the Raft leader. Each candidate creates the key NAME/LEASE_ID, and the candidate
with the oldest key leads.
"""

from orchestra.aio.rpc.contract import Context
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.concurrency import (
    as_unknown_errors,
    clean_up,
    created_at,
    ensure_lease,
    oldest_key_range,
    range_result_at,
    wait_for_predecessors,
)
from orchestra.features.etcd_api.errors import (
    ELECTION_NO_LEADER,
    ELECTION_NOT_LEADER,
    MISSING_LEADER_KEY,
    EtcdError,
)
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.lease import RandomBits
from orchestra.features.etcd_api.responses import kv_message
from orchestra.pb import etcd_election_pb2 as pb
from orchestra.store.kv.contract import StoreUnavailable, Watch
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import DeleteRange, Event, EventType, KeyValue, Put, Range, Txn


class ElectionService:
    """Implements the Election service. Its methods raise EtcdError and the store's errors."""

    def __init__(self, backend: Backend, headers: HeaderFactory, rng: RandomBits) -> None:
        self._rng = rng
        self._store = backend.store
        self._headers = headers

    async def campaign(self, request: pb.CampaignRequest) -> pb.CampaignResponse:
        """Returns once the caller is the leader.

        A caller that disconnects before that leaves the election.
        """
        lease = await ensure_lease(self._store, request.lease, self._rng)
        prefix = request.name + b"/"
        key = prefix + format(lease, "x").encode()
        with as_unknown_errors():
            result = await self._store.txn(
                Txn(
                    compare=(created_at(key, revision=0),),
                    success=(Put(key, request.value, lease),),
                    failure=(Range(key),),
                )
            )
        own_revision = result.revision
        try:
            if not result.succeeded:
                # The caller is already a candidate with this lease, and its key keeps its create revision.
                existing = range_result_at(result, index=0).kvs[0]  # The result of `Range(key)` above.
                own_revision = existing.create_revision
                if existing.value != request.value:
                    await self._proclaim(key, own_revision, lease, request.value)
            await wait_for_predecessors(self._store, prefix, own_revision)
        except BaseException:
            # Withdraw the candidate. The guard spares a newer key of the same name.
            await clean_up(self._store, DeleteRange(key), guards=(created_at(key, own_revision),))
            raise
        leader = pb.LeaderKey(name=request.name, key=key, rev=own_revision, lease=lease)
        return pb.CampaignResponse(header=self._headers.at_revision(result.revision), leader=leader)

    async def proclaim(self, request: pb.ProclaimRequest) -> pb.ProclaimResponse:
        if not request.HasField("leader"):
            raise EtcdError(MISSING_LEADER_KEY)
        leader = request.leader
        lease = await ensure_lease(self._store, leader.lease, self._rng)
        revision = await self._proclaim(leader.key, leader.rev, lease, request.value)
        return pb.ProclaimResponse(header=self._headers.at_revision(revision))

    async def leader(self, request: pb.LeaderRequest) -> pb.LeaderResponse:
        found = await self._store.range(oldest_key_range(request.name + b"/"))
        if not found.kvs:
            raise EtcdError(ELECTION_NO_LEADER)
        return pb.LeaderResponse(
            header=self._headers.at_revision(found.revision), kv=kv_message(found.kvs[0])
        )

    async def resign(self, request: pb.ResignRequest) -> pb.ResignResponse:
        """Deletes the leader's key. Does nothing if that key is gone, or has been created again since."""
        if not request.HasField("leader"):
            raise EtcdError(MISSING_LEADER_KEY)
        leader = request.leader
        with as_unknown_errors():
            result = await self._store.txn(
                Txn(compare=(created_at(leader.key, leader.rev),), success=(DeleteRange(leader.key),))
            )
        return pb.ResignResponse(header=self._headers.at_revision(result.revision))

    async def observe(self, request: pb.LeaderRequest, context: Context) -> None:
        """Streams the current leader's key and each value that it proclaims, until the caller disconnects.

        Leaders and values that are already outdated may be skipped.
        """
        prefix = request.name + b"/"
        while True:
            found = await self._store.range(oldest_key_range(prefix))
            if found.kvs:
                kv = found.kvs[0]
                revision = found.revision
            else:
                kv = await self._wait_for_candidate(prefix, found.revision)
                revision = kv.mod_revision
            await self._send(context, kv, revision)
            with self._store.watch(kv.key, start_revision=revision + 1) as watch:
                await self._send_proclamations(watch, context)

    async def _send_proclamations(self, watch: Watch, context: Context) -> None:
        """Sends the leader's values until its key is deleted."""
        async for batch in watch:
            for event in batch.events:
                if event.type is EventType.DELETE:
                    return
                await self._send(context, event.kv, batch.revision)
        raise StoreUnavailable("the watch has ended")

    async def _wait_for_candidate(self, prefix: bytes, revision: int) -> KeyValue:
        """Waits for the first put of a key under the prefix from `revision` on, and returns that key."""
        with self._store.watch(prefix, prefix_end(prefix), start_revision=revision) as watch:
            async for batch in watch:
                put: Event | None = next((each for each in batch.events if each.type is EventType.PUT), None)
                if put is not None:
                    return put.kv
        raise StoreUnavailable("the watch has ended")

    async def _send(self, context: Context, kv: KeyValue, revision: int) -> None:
        await context.write(pb.LeaderResponse(header=self._headers.at_revision(revision), kv=kv_message(kv)))

    async def _proclaim(self, key: bytes, create_revision: int, lease: int, value: bytes) -> int:
        """Sets the value of a candidate's key if that key still exists. Returns the write's revision."""
        with as_unknown_errors():
            result = await self._store.txn(
                Txn(compare=(created_at(key, create_revision),), success=(Put(key, value, lease),))
            )
        if not result.succeeded:
            raise EtcdError(ELECTION_NOT_LEADER)
        return result.revision
