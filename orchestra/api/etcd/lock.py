"""etcd's Lock service."""

from orchestra.api.etcd.backend import Backend
from orchestra.api.etcd.concurrency import (
    as_unknown_errors,
    clean_up,
    created_at,
    first_created,
    range_in,
    session_lease,
    wait_turn,
)
from orchestra.api.etcd.errors import SESSION_EXPIRED, EtcdError
from orchestra.api.etcd.header import Headers
from orchestra.api.etcd.lease import RandomBits
from orchestra.pb import etcd_lock_pb2 as pb
from orchestra.store.mvcc.model import DeleteRange, Put, Range, Txn


class LockService:
    """Each method answers one request. Raises: what the store raises."""

    def __init__(self, backend: Backend, headers: Headers, rng: RandomBits) -> None:
        self._rng = rng
        self._store = backend.store
        self._headers = headers

    async def lock(self, request: pb.LockRequest) -> pb.LockResponse:
        """Returns once the caller has the lock. Locking again with the same lease succeeds at once.

        Raises: EtcdError if the caller's lease expired while it waited.
        Source: Mutex.Lock of etcd 3.5. Earlier versions granted the lock to two callers in that case.
        """
        lease = await session_lease(self._store, request.lease, self._rng)
        prefix = request.name + b"/"
        key = prefix + format(lease, "x").encode()
        owner = first_created(prefix)
        with as_unknown_errors():
            result = await self._store.txn(
                Txn((created_at(key, 0),), (Put(key, b"", lease), owner), (Range(key), owner))
            )
        mine = result.revision if result.succeeded else range_in(result, 0).kvs[0].create_revision
        owners = range_in(result, 1).kvs
        revision = result.revision
        if owners and owners[0].create_revision != mine:
            try:
                await wait_turn(self._store, prefix, mine)
                found = await self._store.range(Range(key))
                revision = found.revision
                if not found.kvs or found.kvs[0].create_revision != mine:
                    raise EtcdError(SESSION_EXPIRED)
            except BaseException:
                await clean_up(self._store, DeleteRange(key), guards=(created_at(key, mine),))
                raise
        return pb.LockResponse(header=self._headers.at(revision), key=key)

    async def unlock(self, request: pb.UnlockRequest) -> pb.UnlockResponse:
        with as_unknown_errors():
            result = await self._store.txn(Txn((), (DeleteRange(request.key),)))
        return pb.UnlockResponse(header=self._headers.at(result.revision))
