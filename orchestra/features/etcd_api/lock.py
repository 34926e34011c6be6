"""etcd's Lock service: distributed mutexes for etcd's clients (`etcdctl lock`).

Each contender creates the key NAME/LEASE_ID, and the contender with the oldest key holds the lock.
"""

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
from orchestra.features.etcd_api.errors import SESSION_EXPIRED, EtcdError
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.lease import RandomBits
from orchestra.pb import etcd_lock_pb2 as pb
from orchestra.store.mvcc.model import DeleteRange, Put, Range, Txn


class LockService:
    """Implements the Lock service. Its methods raise EtcdError and the store's errors."""

    def __init__(self, backend: Backend, headers: HeaderFactory, rng: RandomBits) -> None:
        self._rng = rng
        self._store = backend.store
        self._headers = headers

    async def lock(self, request: pb.LockRequest) -> pb.LockResponse:
        """Returns once the caller has the lock. Locking again with the same lease succeeds at once.

        Raises: EtcdError if the caller's lease expired while it waited. Its key is then gone, so another
        caller may hold the lock.

        Source: Mutex.Lock of etcd 3.5.
        """
        lease = await ensure_lease(self._store, request.lease, self._rng)
        prefix = request.name + b"/"
        key = prefix + format(lease, "x").encode()
        read_owner = oldest_key_range(prefix)
        # As in etcd, if the store refuses the transaction, for example because the lease does not exist, the
        # client gets that error with the gRPC code UNKNOWN.
        with as_unknown_errors():
            # Create the caller's key if it does not exist (its create revision is 0), or else read it. Both
            # branches then read the key of the lock's owner.
            result = await self._store.txn(
                Txn(
                    compare=(created_at(key, revision=0),),
                    success=(Put(key, b"", lease), read_owner),
                    failure=(Range(key), read_owner),
                )
            )
        own_revision = (
            result.revision if result.succeeded else range_result_at(result, index=0).kvs[0].create_revision
        )
        owners = range_result_at(result, index=1).kvs
        revision = result.revision
        if owners and owners[0].create_revision != own_revision:
            try:
                await wait_for_predecessors(self._store, prefix, own_revision)
                found = await self._store.range(Range(key))
                revision = found.revision
                if not found.kvs or found.kvs[0].create_revision != own_revision:
                    raise EtcdError(SESSION_EXPIRED)
            except BaseException:
                # Give up waiting. The guard keeps a key that was created again meanwhile.
                await clean_up(self._store, DeleteRange(key), guards=(created_at(key, own_revision),))
                raise
        return pb.LockResponse(header=self._headers.at_revision(revision), key=key)

    async def unlock(self, request: pb.UnlockRequest) -> pb.UnlockResponse:
        with as_unknown_errors():
            result = await self._store.txn(Txn(success=(DeleteRange(request.key),)))
        return pb.UnlockResponse(header=self._headers.at_revision(result.revision))
