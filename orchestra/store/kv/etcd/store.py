"""Implements the `Store` protocol as a client of an external etcd cluster."""

import asyncio
import random
from collections.abc import Sequence
from types import TracebackType
from typing import Final, Self

from orchestra.aio.supervisor import Supervisor
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd import messages
from orchestra.store.kv.etcd.changes import ChangeStream
from orchestra.store.kv.etcd.connection import EtcdConnection, EtcdEndpoint
from orchestra.store.kv.etcd.errors import requested_revision
from orchestra.store.kv.etcd.watch import EtcdWatch, EtcdWatches
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess
from orchestra.store.mvcc.checks import check_lease_ttl, check_range, check_txn
from orchestra.store.mvcc.errors import (
    Compacted,
    EmptyKey,
    FutureRevision,
    LeaseExists,
    LeaseNotFound,
    RequestTooLarge,
)
from orchestra.store.mvcc.model import (
    DeleteRange,
    KeyValue,
    Op,
    Put,
    Range,
    RangeResult,
    SortOrder,
    SortTarget,
    Txn,
    TxnResult,
)

TIMEOUT_SECONDS: Final = 5.0
# The most keys in one page of a range: about 1 MiB of average objects, which is well below gRPC's limit.
PAGE_KEYS: Final = 1000


class EtcdStore:
    """A Store on an etcd cluster. Create it with `open`. Closing it ends its watches.

    Every call has a deadline of `timeout_seconds`. Idempotent calls are retried at other members until then.
    """

    def __init__(self, connection: EtcdConnection, revision: int, cluster_id: int) -> None:
        """Use `open` instead."""
        self._connection = connection
        self._revision = revision
        self.cluster_id = cluster_id
        # The current page size. It shrinks when a page is too large for gRPC, and slowly grows back.
        self._page_keys = PAGE_KEYS
        # The newest revision to which etcd is known to be compacted.
        self._compacted_at = 0
        self._watches = EtcdWatches(
            revision, newest_revision=lambda: self._revision, open_stream=self._open_stream
        )
        # The task "changes" reads the ChangeStream, and the watchdog moves that stream to another member when
        # it stalls.
        self.supervisor = Supervisor("etcd", rng=connection.rng)
        self.supervisor.start("changes", self._watches.run)
        self.supervisor.start("changes/watchdog", self._watches.restart_when_stalled)

    @classmethod
    async def open(
        cls,
        addresses: Sequence[str],
        *,
        access: EtcdAccess = OPEN_ACCESS,
        timeout_seconds: float = TIMEOUT_SECONDS,
        rng: random.Random | None = None,
    ) -> Self:
        """Connects to the cluster with these members, HOST:PORT each.

        Raises: StoreUnavailable if none answers within timeout_seconds; UsageError for an invalid address.
        """
        connection = EtcdConnection(addresses, access=access, timeout_seconds=timeout_seconds, rng=rng)
        try:
            # Counting all keys tests the connection, and returns the revision and the cluster's id.
            request = rpc.RangeRequest(key=b"\0", range_end=b"\0", count_only=True, limit=1)
            answer = await connection.call(
                lambda endpoint, seconds_left: endpoint.kv.Range(
                    request, timeout=seconds_left, metadata=endpoint.login.metadata
                ),
                repeatable=True,
            )
        except BaseException:
            await connection.close()
            raise
        store = cls(connection, answer.header.revision, answer.header.cluster_id)
        try:
            async with asyncio.timeout(timeout_seconds):
                await store._watches.ready()
        except BaseException as error:
            await store.close()
            if isinstance(error, TimeoutError):
                raise StoreUnavailable(f"etcd at {', '.join(addresses)} does not open a watch") from error
            raise
        return store

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the store, its watches and its connections."""
        await self.supervisor.stop()
        await self._connection.close()
        self._watches.fail("the store is closed")

    @property
    def revision(self) -> int:
        """The newest revision in any response so far."""
        return self._revision

    @property
    def closed(self) -> bool:
        return self._connection.closed

    @property
    def address(self) -> str:
        """The address of the member in use."""
        return self._connection.endpoint.address

    @property
    def rng(self) -> random.Random:
        return self._connection.rng

    def _on_header(self, header: rpc.ResponseHeader) -> None:
        """Records a response's revision. Raises StoreUnavailable if another cluster has sent it."""
        if header.cluster_id != self.cluster_id:
            raise StoreUnavailable(
                f"another etcd cluster answers: {header.cluster_id:x}, it was {self.cluster_id:x}. If that "
                "is intended, restart the master"
            )
        if header.revision > self._revision:
            self._revision = header.revision
            self._watches.notify_newer_revision()

    def _open_stream(self, start_revision: int) -> ChangeStream:
        return ChangeStream(self._connection, start_revision, self._on_header)

    async def range(self, request: Range) -> RangeResult:
        """Reads a range. A large one is read in several pages, all at the same revision.

        Raises: Compacted, FutureRevision, EmptyKey, StoreUnavailable.
        """
        check_range(request)
        if not _is_pageable(request):
            return messages.range_result(
                await self._range(request, request.limit, request.key, request.revision)
            )
        kvs: list[KeyValue] = []
        count = 0
        first: rpc.RangeResponse | None = None
        key = request.key
        revision = request.revision
        while True:
            remaining_keys = request.limit - len(kvs) if request.limit else 0
            page = await self._page(request, remaining_keys, key, revision)
            kvs += map(messages.key_value, page.kvs)
            if first is None:
                first = page
                count = page.count
                revision = revision or page.header.revision
            if not page.more or (request.limit and len(kvs) >= request.limit):
                return RangeResult(first.header.revision, kvs, count, page.more)
            # Appending a zero byte gives the smallest key after the page's last key.
            key = page.kvs[-1].key + b"\0" if page.kvs else request.range_end

    async def _page(self, request: Range, max_keys: int, key: bytes, revision: int) -> rpc.RangeResponse:
        """Reads one page that starts at `key`. A `max_keys` of 0 means no limit but the page size."""
        while True:
            limit = min(max_keys or self._page_keys, self._page_keys)
            try:
                page = await self._range(request, limit, key, revision)
            except RequestTooLarge:
                if limit == 1:
                    raise
                self._page_keys = max(limit // 4, 1)
                continue
            if self._page_keys < PAGE_KEYS:
                self._page_keys = min(self._page_keys + self._page_keys // 8 + 1, PAGE_KEYS)
            return page

    async def _range(self, request: Range, limit: int, key: bytes, revision: int) -> rpc.RangeResponse:
        message = messages.range_request(request)
        message.limit = limit
        message.key = key
        message.revision = revision
        serializable = request.serializable
        try:
            answer = await self._connection.call(
                lambda endpoint, seconds_left: endpoint.kv.Range(
                    message,
                    timeout=seconds_left,
                    metadata=endpoint.login.metadata
                    if serializable
                    else endpoint.login.metadata_requiring_leader,
                ),
                repeatable=True,
                request=request,
            )
        except FutureRevision as error:
            # etcd's error has no revisions. Add the one at which the request reads, and the newest known one.
            raise FutureRevision(requested_revision(request), self._revision) from error
        except Compacted as error:
            raise await self._compacted_error() from error
        self._on_header(answer.header)
        return answer

    async def txn(self, request: Txn) -> TxnResult:
        """Runs a transaction in etcd.

        Raises: CommandRefused, StoreUnavailable, NoSpace.
        """
        check_txn(request)
        message = messages.txn_request(request)
        try:
            answer = await self._connection.call(
                lambda endpoint, seconds_left: endpoint.kv.Txn(
                    message, timeout=seconds_left, metadata=endpoint.login.metadata_requiring_leader
                ),
                repeatable=not _has_write(request),
                request=request,
            )
        except FutureRevision as error:
            raise FutureRevision(requested_revision(request), self._revision) from error
        except Compacted as error:
            raise await self._compacted_error() from error
        self._on_header(answer.header)
        return messages.txn_result(answer)

    def watch(
        self, key: bytes, range_end: bytes = b"", *, start_revision: int = 0, prev_kv: bool = False
    ) -> EtcdWatch:
        """Watches a range from `start_revision` on, where 0 means `self.revision + 1`. Raises: EmptyKey."""
        if not key:
            raise EmptyKey
        return self._watches.watch(key, range_end, start_revision, prev_kv)

    async def lease_grant(self, ttl_seconds: int, lease: int = 0) -> int:
        """Grants a lease, and returns its id. `lease` is the id to use, or 0 to let etcd choose one.

        Raises: LeaseExists, LeaseTtlTooLarge, StoreUnavailable, NoSpace.
        """
        check_lease_ttl(ttl_seconds)
        request = rpc.LeaseGrantRequest(TTL=ttl_seconds, ID=lease)
        try:
            # If etcd chooses the id, a retry is harmless: at worst it grants a second lease, which expires.
            answer = await self._connection.call(
                lambda endpoint, seconds_left: endpoint.lease.LeaseGrant(
                    request, timeout=seconds_left, metadata=endpoint.login.metadata_requiring_leader
                ),
                repeatable=not lease,
            )
        except LeaseExists as error:
            raise LeaseExists(lease) from error
        self._on_header(answer.header)
        return answer.ID

    async def lease_revoke(self, lease: int) -> None:
        """Ends a lease, and deletes its keys. Raises: LeaseNotFound, StoreUnavailable."""
        request = rpc.LeaseRevokeRequest(ID=lease)
        try:
            answer = await self._connection.call(
                lambda endpoint, seconds_left: endpoint.lease.LeaseRevoke(
                    request, timeout=seconds_left, metadata=endpoint.login.metadata_requiring_leader
                ),
                repeatable=False,
            )
        except LeaseNotFound as error:
            raise LeaseNotFound(lease) from error
        self._on_header(answer.header)

    async def lease_keep_alive(self, lease: int) -> int:
        """Renews the lease; returns its time to live in seconds. Raises: LeaseNotFound."""
        request = rpc.LeaseKeepAliveRequest(ID=lease)

        async def renew_once(endpoint: EtcdEndpoint, seconds_left: float) -> rpc.LeaseKeepAliveResponse:
            call = endpoint.lease.LeaseKeepAlive(
                iter([request]), timeout=seconds_left, metadata=endpoint.login.metadata_requiring_leader
            )
            async for answer in call:
                call.cancel()
                return answer
            raise StoreUnavailable(f"etcd at {endpoint.address} has ended the keep-alive")

        answer = await self._connection.call(renew_once, repeatable=True)
        self._on_header(answer.header)
        if answer.TTL <= 0:
            raise LeaseNotFound(lease)
        return answer.TTL

    async def compact(self, revision: int) -> None:
        """Drops the history before a revision. Raises: Compacted, FutureRevision, StoreUnavailable."""
        request = rpc.CompactionRequest(revision=revision)
        try:
            answer = await self._connection.call(
                lambda endpoint, seconds_left: endpoint.kv.Compact(
                    request, timeout=seconds_left, metadata=endpoint.login.metadata_requiring_leader
                ),
                repeatable=False,
            )
        except FutureRevision as error:
            raise FutureRevision(revision, self._revision) from error
        except Compacted as error:
            raise await self._compacted_error() from error
        self._on_header(answer.header)
        self._compacted_at = max(self._compacted_at, revision)
        # Drop the same history from the recent events that are kept in memory for watches.
        self._watches.compacted(revision)

    async def _compacted_error(self) -> Compacted:
        """Returns a Compacted error with the compact revision, which etcd's own error lacks."""
        # etcd reveals that revision only when it refuses a watch that starts too early, so start one.
        stream = self._open_stream(start_revision=1)
        try:
            async with asyncio.timeout(self._connection.timeout_seconds):
                await stream.read()
        except Compacted as error:
            self._compacted_at = max(self._compacted_at, error.compact_revision)
        except (TimeoutError, StoreUnavailable):
            pass
        finally:
            stream.close()
        return Compacted(self._compacted_at)


def _is_pageable(request: Range) -> bool:
    """Whether a request reads a range in key order, so that a page can start where the last one ended.

    Requests with filters are not paged: etcd scans the whole range for each, so one request is cheaper.
    """
    filters = (
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )
    unsorted = request.sort_order == SortOrder.NONE and request.sort_target == SortTarget.KEY
    return bool(request.range_end) and unsorted and not request.count_only and not any(filters)


def _has_write(txn: Txn) -> bool:
    """Whether a transaction has a write in either branch."""
    ops: tuple[Op, ...] = (*txn.success, *txn.failure)
    return any(isinstance(op, Put | DeleteRange) or (isinstance(op, Txn) and _has_write(op)) for op in ops)
