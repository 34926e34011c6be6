"""A Store whose calls have a deadline, whose writes carry guards, and whose errors are the API's."""

from collections.abc import Sequence

from orchestra.aio.deadlines import SharedTimeout
from orchestra.base.errors import Unavailable
from orchestra.base.records import record
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.checks import MAX_OPERATIONS
from orchestra.store.mvcc.model import Compare, KeyValue, Op, Range, RangeResult, Txn, TxnResult
from orchestra.store.objects.errors import NOT_THE_LEADER, RETRY_AFTER_MS, mapped

TIMEOUT_SECONDS = 10.0


@record
class Commit:
    """The result of a guarded write.

    seen: if a comparison failed, the keys requested with `look`, None for each that does not exist.
    """

    revision: int
    succeeded: bool
    seen: Sequence[KeyValue | None] = ()


class GuardedStore:
    """Reads and writes of the typed layer.

    guards: comparisons added to every write, so that a deposed leader's writes fail.
    """

    def __init__(
        self, store: Store, guards: Sequence[Compare] = (), timeout_seconds: float = TIMEOUT_SECONDS
    ) -> None:
        self.unguarded = store
        self.guards = tuple(guards)
        self._deadlines = SharedTimeout(timeout_seconds)

    async def range(self, request: Range) -> RangeResult:
        """Reads a key or a range of keys within the deadline.

        Raises: Expired, BadRequest (a revision in the future), Unavailable, DeadlineExceeded.
        """
        try:
            with mapped(), self._deadlines.start():
                return await self.unguarded.range(request)
        except Unavailable as error:
            # Every API request writes in one transaction, after its reads: nothing has been written yet.
            error.not_done = True
            raise

    async def get(self, key: bytes, *, serializable: bool = False) -> KeyValue | None:
        """Reads one key, None if it does not exist. Raises: Unavailable, DeadlineExceeded.

        serializable: the answer may be outdated, and waits for no other member.
        """
        found = (await self.range(Range(key, serializable=serializable))).kvs
        return found[0] if found else None

    async def get_all(self, keys: Sequence[bytes], revision: int) -> list[KeyValue]:
        """Reads those of the keys that exist at a revision. Raises: what `range` raises."""
        found: list[KeyValue] = []
        for first in range(0, len(keys), MAX_OPERATIONS):
            reads = [Range(key, revision=revision) for key in keys[first : first + MAX_OPERATIONS]]
            with mapped(), self._deadlines.start():
                result = await self.unguarded.txn(Txn(success=reads))
            found += (kv for each in result.responses if isinstance(each, RangeResult) for kv in each.kvs)
        return found

    async def commit(
        self, compare: Sequence[Compare], ops: Sequence[Op], look: Sequence[bytes] = ()
    ) -> Commit:
        """Applies `ops` if `compare` and the guards hold; otherwise reads the keys of `look` in the same
        transaction, to find out why not.

        Raises: Unavailable (also when a guard does not hold), DeadlineExceeded.
        """
        failure: list[Op] = [*map(Range, look)]
        if self.guards:
            failure.append(Txn(self.guards))
        request = Txn((*compare, *self.guards), ops, failure)
        with mapped(), self._deadlines.start():
            result = await self.unguarded.txn(request)
        if result.succeeded:
            return Commit(result.revision, True)
        if self.guards:
            guarded = result.responses[-1]
            if not (isinstance(guarded, TxnResult) and guarded.succeeded):
                raise Unavailable(NOT_THE_LEADER, retry_after_ms=RETRY_AFTER_MS, not_done=True)
        seen = [
            (response.kvs[0] if response.kvs else None)
            for response in result.responses
            if isinstance(response, RangeResult)
        ]
        return Commit(result.revision, False, seen)

    async def holds(self, compare: Sequence[Compare]) -> bool:
        """Whether the comparisons hold now. It only reads. Raises: Unavailable, DeadlineExceeded."""
        try:
            return not compare or (await self.commit(compare, ())).succeeded
        except Unavailable as error:
            error.not_done = True
            raise

    async def lease_grant(self, ttl_seconds: int) -> int:
        """Creates a lease within the deadline, and returns its id. Raises: Unavailable, DeadlineExceeded."""
        with mapped(), self._deadlines.start():
            return await self.unguarded.lease_grant(ttl_seconds)
