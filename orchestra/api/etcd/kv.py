"""etcd's KV service: ranges, puts, deletions, transactions, compaction."""

from collections.abc import Iterable
from functools import partial

from orchestra.aio.long_work import compute_in_thread, compute_in_thread_if
from orchestra.aio.rpc.services import with_encoded_requests
from orchestra.api.etcd.backend import Backend
from orchestra.api.etcd.encoding import KeyValueEncoder, encoded_txn
from orchestra.api.etcd.header import Headers
from orchestra.api.etcd.object_writes import RegistryWrites
from orchestra.api.etcd.read_limits import check_reads, is_long
from orchestra.api.etcd.requests import (
    NEVER_COMPACTED,
    check_size,
    decoded,
    delete_of,
    put_of,
    range_of,
    txn_of,
)
from orchestra.api.etcd.responses import fill_delete, fill_put
from orchestra.api.etcd.rules import OBJECTS, right_to
from orchestra.api.requests.objects import first_readable_revision
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.store.mvcc.commands import put_command
from orchestra.store.mvcc.errors import Compacted, KeyNotFound, LeaseNotFound
from orchestra.store.mvcc.model import DeleteResult, Op, PutResult, Range, Txn


class KvService:
    """Each method answers one request. Raises: EtcdError and what the store raises."""

    def __init__(self, backend: Backend, headers: Headers, registry: RegistryWrites | None = None) -> None:
        self._registry = registry
        self._store = backend.store
        self._headers = headers
        self._key_values = KeyValueEncoder()

    async def range(self, request: pb.RangeRequest) -> bytes:
        """Returns the encoded response."""
        wanted = range_of(request)
        if wanted.revision > 0:
            await self._check_past((wanted,))
        result = await self._store.range(wanted)
        if is_long(result):
            body = await compute_in_thread(
                partial(self._key_values.encoded_range, result, keep=False), "encoding"
            )
        else:
            # With keys_only, the KeyValues were made for this response and will not be read again.
            body = self._key_values.encoded_range(result, keep=not request.keys_only)
        return self._headers.encoded(result.revision) + body

    async def _check_past(self, operations: Iterable[Op]) -> None:
        """Raises Compacted for a tenant's read of objects from before its namespace."""
        for each in operations:
            if isinstance(each, Txn):
                await self._check_past((*each.success, *each.failure))
            elif isinstance(each, Range) and each.revision > 0:
                asked = right_to("get", each.key, each.range_end)
                if created := await first_readable_revision(self._store, asked, each.revision):
                    raise Compacted(created)

    @with_encoded_requests
    async def put(self, data: bytes) -> bytes:
        """Takes the encoded request, which becomes the log entry. Returns the encoded response."""
        put = put_of(decoded(pb.PutRequest, data))
        check_size(data)
        if put.key.startswith(OBJECTS) and self._registry:
            if await self._registry.are_checked():
                return self._headers.encoded(await self._registry.put(put))
            put = await self._registry.encrypt_put(put)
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
        if request.key.startswith(OBJECTS) and self._registry and await self._registry.are_checked():
            is_gone = await self._registry.delete(request.key)
            return pb.DeleteRangeResponse(header=self._headers.now(), deleted=int(is_gone))
        result = await self._store.txn(Txn((), (delete_of(request),)))
        response = pb.DeleteRangeResponse()
        deleted = result.responses[0]
        assert isinstance(deleted, DeleteResult)
        self._headers.fill(response.header, deleted.revision)
        await compute_in_thread_if(is_long(deleted), partial(fill_delete, response, deleted), "encoding")
        return response

    @with_encoded_requests
    async def txn(self, data: bytes) -> bytes:
        """Takes the encoded request, returns the encoded response."""
        compacted = self._store.machine.compact_revision or NEVER_COMPACTED
        txn = txn_of(decoded(pb.TxnRequest, data), compacted)
        check_size(data)
        if OBJECTS in data:
            await self._check_past((txn,))
        check_reads(txn, self._store.machine)
        result = await self._store.txn(txn)
        body = await compute_in_thread_if(is_long(result), partial(encoded_txn, result), "encoding")
        return self._headers.encoded(result.revision) + body

    async def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Ignores `physical`: a compaction is always complete when it is answered."""
        # etcd accepts revision 0 until the first compaction, and does nothing.
        if request.revision or self._store.machine.compact_revision:
            await self._store.compact(request.revision)
        return pb.CompactionResponse(header=self._headers.now())
