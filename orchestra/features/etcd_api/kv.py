"""etcd's KV service: ranges, puts, deletions, transactions and compaction.

Most requests go straight to the store. Keys under /registry/ hold the cluster's Kubernetes objects, and get
two additional checks: writes by anyone but a cluster-admin pass the API's validation and admission, and reads
of old revisions must not reveal a deleted namespace's objects.

An encoded response is the encoded header field followed by the other encoded fields. Large responses are
built in a thread.
"""

from collections.abc import Iterable
from functools import partial

from orchestra.aio.long_work import compute_in_thread, compute_in_thread_if
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.api.requests.objects import first_readable_revision
from orchestra.features.etcd_api.backend import Backend
from orchestra.features.etcd_api.encoding import KeyValueEncoder, encoded_txn
from orchestra.features.etcd_api.header import HeaderFactory
from orchestra.features.etcd_api.object_writes import ObjectWrites
from orchestra.features.etcd_api.read_limits import check_reads, is_large_result
from orchestra.features.etcd_api.requests import (
    NEVER_COMPACTED,
    check_size,
    decode_request,
    delete_of,
    put_of,
    range_of,
    txn_of,
)
from orchestra.features.etcd_api.responses import fill_delete, fill_put
from orchestra.features.etcd_api.rules import OBJECT_PREFIX, right_to
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.commands import put_command
from orchestra.store.mvcc.errors import Compacted, KeyNotFound, LeaseNotFound
from orchestra.store.mvcc.model import DeleteResult, Op, PutResult, Range, Txn


class KvService:
    """Implements the KV service. Its methods raise EtcdError and the store's errors.

    `object_writes` is None if the server has no access control.
    """

    def __init__(
        self, backend: Backend, headers: HeaderFactory, object_writes: ObjectWrites | None = None
    ) -> None:
        self._object_writes = object_writes
        self._store = backend.store
        self._headers = headers
        self._encoder = KeyValueEncoder()

    async def range(self, request: pb.RangeRequest) -> bytes:
        """Returns the encoded response."""
        read = range_of(request)
        if read.revision > 0:
            await self._check_old_revisions((read,))
        result = await self._store.range(read)
        if is_large_result(result):
            body = await compute_in_thread(
                partial(self._encoder.encoded_range, result, use_cache=False), queue_name="encoding"
            )
        else:
            # The encoder caches the bytes of each KeyValue. A keys_only result has temporary copies without
            # values, which are not worth caching.
            body = self._encoder.encoded_range(result, use_cache=not request.keys_only)
        return self._headers.encoded(result.revision) + body

    async def _check_old_revisions(self, operations: Iterable[Op]) -> None:
        """Raises Compacted for a read of a namespace's objects at a revision before the namespace's creation.

        Such a revision may hold the objects of an earlier namespace with the same name. Callers with
        cluster-wide rights may read it.
        """
        for each in operations:
            if isinstance(each, Txn):
                await self._check_old_revisions((*each.success, *each.failure))
            elif isinstance(each, Range) and each.revision > 0:
                attributes = right_to("get", each.key, each.range_end)
                first_readable = await first_readable_revision(self._store, attributes, each.revision)
                if first_readable:
                    raise Compacted(first_readable)

    @with_encoded_requests
    async def put(self, data: bytes) -> bytes:
        """Takes the encoded request, which is reused as the Raft log entry. Returns the encoded response."""
        put = put_of(decode_request(pb.PutRequest, data))
        check_size(data)
        if put.key.startswith(OBJECT_PREFIX) and self._object_writes:
            if await self._object_writes.needs_admission():
                revision = await self._object_writes.put(put)
                return self._headers.encoded(revision)
            # The caller is a cluster-admin, whose writes skip admission. Secrets are still encrypted.
            put = await self._object_writes.encrypt_put(put)
            request = pb.PutRequest.FromString(data)
            request.value = put.value
            data = request.SerializeToString()
        try:
            result = await self._store.put(put, put_command(data))
        except KeyNotFound:
            # Outside a transaction, etcd checks the lease first.
            if put.lease and put.lease not in self._store.machine.leases:
                raise LeaseNotFound(put.lease) from None
            raise
        header = self._headers.encoded(result.revision)
        if not put.prev_kv:
            return header
        response = pb.PutResponse()
        answer = result.responses[0]
        assert isinstance(answer, PutResult)
        fill_put(response, answer)
        return header + response.SerializeToString()

    async def delete_range(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
        if (
            request.key.startswith(OBJECT_PREFIX)
            and self._object_writes
            and await self._object_writes.needs_admission()
        ):
            # This is a single key: `rules.py` lets only a cluster-admin delete a range of objects.
            is_gone = await self._object_writes.delete(request.key)
            return pb.DeleteRangeResponse(header=self._headers.at_current_revision(), deleted=int(is_gone))
        result = await self._store.txn(Txn(compare=(), success=(delete_of(request),)))
        response = pb.DeleteRangeResponse()
        deleted = result.responses[0]
        assert isinstance(deleted, DeleteResult)
        self._headers.fill(response.header, deleted.revision)
        await compute_in_thread_if(
            is_large_result(deleted), partial(fill_delete, response, deleted), queue_name="encoding"
        )
        return response

    @with_encoded_requests
    async def txn(self, data: bytes) -> bytes:
        """Takes the encoded request, and returns the encoded response.

        Its writes skip admission, so `rules.py` lets only a cluster-admin write objects in a transaction.
        """
        # Like etcd, `txn_of` accepts a read at revision -1 until the first compaction, and rejects it from
        # then on. Before that compaction, etcd's compact revision is -1 (NEVER_COMPACTED), and the store's 0.
        compact_revision = self._store.machine.compact_revision or NEVER_COMPACTED
        txn = txn_of(decode_request(pb.TxnRequest, data), compact_revision)
        check_size(data)
        # A search in the encoded bytes cheaply rules out the transactions that touch no object.
        if OBJECT_PREFIX in data:
            await self._check_old_revisions((txn,))
        check_reads(txn, self._store.machine)
        result = await self._store.txn(txn)
        body = await compute_in_thread_if(
            is_large_result(result), partial(encoded_txn, result), queue_name="encoding"
        )
        return self._headers.encoded(result.revision) + body

    async def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Ignores `physical`: a compaction is always complete when it is answered."""
        # etcd accepts revision 0 until the first compaction, and does nothing.
        if request.revision or self._store.machine.compact_revision:
            await self._store.compact(request.revision)
        return pb.CompactionResponse(header=self._headers.at_current_revision())
