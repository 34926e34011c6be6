"""Wraps the key-value store for the code that stores API objects, with deadlines, API errors and guards.

A guard is a comparison that `GuardedStore` adds to every write. The controllers write with guards that hold
only while their master is the leader, so that the late writes of a deposed leader fail.

Code that uses the key-value store directly, such as a watch, converts its errors with `as_api_errors`.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from orchestra.aio.deadlines import SharedTimeout
from orchestra.base.errors import (
    ApiError,
    BadRequest,
    DeadlineExceeded,
    Expired,
    InternalError,
    TooLarge,
    Unavailable,
)
from orchestra.base.fast_frozen import fast_frozen
from orchestra.store.kv.contract import NotProposed, Store, StoreUnavailable
from orchestra.store.mvcc.checks import MAX_OPERATIONS
from orchestra.store.mvcc.errors import (
    CommandRefused,
    Compacted,
    Corrupt,
    FutureRevision,
    LeaseNotFound,
    RequestTooLarge,
    SpaceExceeded,
)
from orchestra.store.mvcc.model import Compare, KeyValue, Op, Range, RangeResult, Txn, TxnResult

RETRY_AFTER_MS = 200

# The message of a write whose guards do not hold.
NOT_THE_LEADER = "no longer the leader: nothing was written; retry with the master that leads now"

TIMEOUT_SECONDS = 10.0
# How long a write waits at a `WriteBarrier`.
_BARRIER_SECONDS = 2.0


def _expired(error: Compacted) -> ApiError:
    return Expired(
        f"the requested resource version is too old: the oldest kept is {error.compact_revision}; list again"
    )


# How each error of the key-value store becomes an API error. The first matching class applies.
_CONVERSIONS: Mapping[type[Exception], Callable[[Any], ApiError]] = {
    Compacted: _expired,
    FutureRevision: lambda error: BadRequest(f"resource version is in the future: {error}"),
    LeaseNotFound: lambda error: Unavailable(
        f"the lease has expired: {error}", retry_after_ms=RETRY_AFTER_MS
    ),
    RequestTooLarge: lambda error: TooLarge(f"the object is too large to be stored: {error}"),
    SpaceExceeded: lambda error: Unavailable(f"the store is full: {error}", retry_after_ms=RETRY_AFTER_MS),
    Corrupt: lambda error: Unavailable(f"the store refuses writes: {error}", retry_after_ms=RETRY_AFTER_MS),
    CommandRefused: lambda error: InternalError(f"the store refused the request: {error}"),
    StoreUnavailable: lambda error: Unavailable(
        f"the store is unavailable: {error}",
        retry_after_ms=RETRY_AFTER_MS,
        not_done=isinstance(error, NotProposed),
    ),
    TimeoutError: lambda error: DeadlineExceeded(
        "the store did not answer in time; a write may or may not have been applied: read, then retry"
    ),
}

_STORE_ERRORS = tuple(_CONVERSIONS)


def api_error(error: Exception) -> ApiError:
    """Converts an error of the key-value store to the API error that the client gets."""
    for error_type, convert in _CONVERSIONS.items():
        if isinstance(error, error_type):
            return convert(error)
    return InternalError(f"the store has failed: {error}")


class _ErrorConverter:
    """The context manager of `as_api_errors`. With `@contextmanager` it would cost several times as much."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, _STORE_ERRORS):
            raise api_error(error) from error


def as_api_errors() -> _ErrorConverter:
    """Returns a context manager that converts the store's errors to API errors, with the cause chained."""
    return _ErrorConverter()


@fast_frozen
class CommitResult:
    """The result of a guarded transaction."""

    # The store's revision after the transaction.
    revision: int
    succeeded: bool
    # If a comparison failed: the current state of each key of `read_on_failure`, or None for a missing key.
    current_kvs: Sequence[KeyValue | None] = ()


class WriteBarrier:
    """Holds back writes until it is lifted. `reason` explains it to clients, and is "" once it is lifted."""

    def __init__(self, reason: str = "") -> None:
        self.reason = reason
        self._lifted = asyncio.Event()

    def lift(self) -> None:
        self.reason = ""
        self._lifted.set()

    async def wait(self, seconds: float | None = None) -> None:
        """Waits until it is lifted. Raises: Unavailable after `seconds`."""
        if not self.reason:
            return
        try:
            async with asyncio.timeout(seconds):
                await self._lifted.wait()
        except TimeoutError:
            message = f"nothing is written or scheduled yet: {self.reason}"
            raise Unavailable(message, retry_after_ms=RETRY_AFTER_MS, not_done=True) from None


class GuardedStore:
    """Reads and writes the key-value store, with a deadline on each call.

    guards: comparisons added to every write, so that a deposed leader's writes fail.
    """

    def __init__(
        self, store: Store, guards: Sequence[Compare] = (), timeout_seconds: float = TIMEOUT_SECONDS
    ) -> None:
        self.unguarded = store
        self.guards = tuple(guards)
        # A master replaces it with one that stands until its store may be used.
        self.barrier = WriteBarrier()
        self._deadlines = SharedTimeout(timeout_seconds)

    async def range(self, request: Range) -> RangeResult:
        """Reads a key or a range of keys within the deadline.

        Raises: Expired, BadRequest (a revision in the future), Unavailable, DeadlineExceeded.
        """
        try:
            with as_api_errors(), self._deadlines.start():
                return await self.unguarded.range(request)
        except Unavailable as error:
            # The client can safely retry. A master reads first, and writes only as the last step of a
            # request, so nothing has been written when a read fails.
            error.not_done = True
            raise

    async def get(self, key: bytes, *, serializable: bool = False) -> KeyValue | None:
        """Reads one key, None if it does not exist. Raises: Unavailable, DeadlineExceeded.

        serializable: read this master's local copy without asking other masters. The result may be stale.
        """
        found = (await self.range(Range(key, serializable=serializable))).kvs
        return found[0] if found else None

    async def get_all(self, keys: Sequence[bytes], revision: int) -> list[KeyValue]:
        """Reads several keys at a revision, and omits the missing ones. Raises the same errors as `range`."""
        found: list[KeyValue] = []
        for first in range(0, len(keys), MAX_OPERATIONS):
            reads = [Range(key, revision=revision) for key in keys[first : first + MAX_OPERATIONS]]
            with as_api_errors(), self._deadlines.start():
                result = await self.unguarded.txn(Txn(success=reads))
            found += (kv for each in result.responses if isinstance(each, RangeResult) for kv in each.kvs)
        return found

    async def commit(
        self, compare: Sequence[Compare], ops: Sequence[Op], read_on_failure: Sequence[bytes] = ()
    ) -> CommitResult:
        """Applies `ops` if the comparisons in `compare` and the guards hold.

        Otherwise the same transaction reads the keys in `read_on_failure`, so that the caller can find the
        reason.

        Raises: Unavailable (also when a guard does not hold), DeadlineExceeded.
        """
        if self.barrier.reason:
            await self.barrier.wait(_BARRIER_SECONDS)
        failure: list[Op] = [*map(Range, read_on_failure)]
        if self.guards:
            # A nested transaction that only evaluates the guards shows whether they caused the failure.
            failure.append(Txn(compare=self.guards))
        request = Txn(compare=(*compare, *self.guards), success=ops, failure=failure)
        with as_api_errors(), self._deadlines.start():
            result = await self.unguarded.txn(request)
        if result.succeeded:
            return CommitResult(result.revision, succeeded=True)
        if self.guards:
            guards_result = result.responses[-1]
            if not (isinstance(guards_result, TxnResult) and guards_result.succeeded):
                raise Unavailable(NOT_THE_LEADER, retry_after_ms=RETRY_AFTER_MS, not_done=True)
        current_kvs = [
            (response.kvs[0] if response.kvs else None)
            for response in result.responses
            if isinstance(response, RangeResult)
        ]
        return CommitResult(result.revision, succeeded=False, current_kvs=current_kvs)

    async def holds(self, compare: Sequence[Compare]) -> bool:
        """Returns whether the comparisons hold now, without writing.

        Raises: Unavailable (also when `compare` is not empty and a guard does not hold), DeadlineExceeded.
        """
        try:
            return not compare or (await self.commit(compare, ops=())).succeeded
        except Unavailable as error:
            # The transaction has no writes, so the client can safely retry.
            error.not_done = True
            raise

    async def lease_grant(self, ttl_seconds: int) -> int:
        """Creates a lease within the deadline, and returns its id. Raises: Unavailable, DeadlineExceeded."""
        with as_api_errors(), self._deadlines.start():
            return await self.unguarded.lease_grant(ttl_seconds)
