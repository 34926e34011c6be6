"""The linearizable reads that wait on one member of the Raft group, by etcd's ReadIndex protocol.

The member asks the core for a read index: the leader's commit index, confirmed by a majority. A read may
proceed once the member has applied that index.

One request covers all reads that were waiting for an index when it was sent. A read that arrives later waits
for the next request. An unanswered request is repeated under a new id, but an answer to the old id is still
used. So reads succeed even if a distant leader answers more slowly than requests are repeated.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.raft.model import ReadState
from orchestra.store.replication.requests.proposals import MAX_WAITING

_NO_MAJORITY: Final = (
    "the read timed out: no majority of masters answers. Check `orchestra cluster-info`, then retry"
)
_BEHIND: Final = "the read timed out: this master is still applying earlier writes. Retry in a moment"


class _Core(Protocol):
    """The part of RaftCore that requests a read index."""

    def read_index(self, id: int) -> None: ...


class _Reader:
    """One waiting read."""

    __slots__ = ("deadline", "future")

    def __init__(self, future: asyncio.Future[None], deadline: float) -> None:
        self.future = future
        self.deadline = deadline

    def succeed(self) -> None:
        if not self.future.done():
            self.future.set_result(None)

    def fail(self, reason: str) -> None:
        if not self.future.done():
            self.future.set_exception(StoreUnavailable(reason))


class ReadQueue:
    """The waiting reads. Times are the event loop's, in seconds.

    A read moves from `_new` to `_requested` to `_awaiting_apply`. Each of these is in the order of arrival,
    and so of deadline. A read can time out in any of them.
    """

    def __init__(
        self, first_id: int, timeout_seconds: float, resend_seconds: float, applied_index: int = 0
    ) -> None:
        self.applied_index = applied_index
        # The id of the last request. The first request gets `first_id + 1`.
        self._last_id = first_id
        self._timeout_seconds = timeout_seconds
        self._resend_seconds = resend_seconds
        self._loop = asyncio.get_running_loop()
        # The reads for which no request has been sent yet.
        self._new: list[_Reader] = []
        # The reads for which a request has been sent, but no read index has arrived.
        self._requested: list[_Reader] = []
        # Pairs of a read index that is not applied yet, and the reads that wait for it.
        self._awaiting_apply: deque[tuple[int, list[_Reader]]] = deque()
        # How many reads have ever left `_requested`, because they got an index or timed out.
        self._dequeued_count = 0
        # By request id: how many reads had ever entered `_requested` when that request was sent. If that is
        # 10 and `_dequeued_count` is 7, the request's answer serves the first 3 reads in `_requested`.
        self._requests: dict[int, int] = {}
        # When the last request was sent.
        self._requested_at = 0.0
        # Whether the core has answered a request without an index, as it does while there is no leader. The
        # request is then repeated at the next tick.
        self._was_rejected = False
        # A read index that was not yet applied when it arrived, and the time of its arrival. It is kept until
        # it is applied, even if newer indexes arrive, so that `behind_since` reports the start of a wait.
        self._unapplied_index_since = (0, 0.0)
        # Since when this member has been asking for a read index without getting one, or None. While it is
        # set, requests are repeated even if all reads have timed out, so that a recovery is noticed.
        self._unanswered_since: float | None = None

    def __len__(self) -> int:
        return (
            len(self._new) + len(self._requested) + sum(len(readers) for _, readers in self._awaiting_apply)
        )

    @property
    def next_deadline(self) -> float | None:
        """The earliest deadline of any read, or None if none waits."""
        groups = (self._new, self._requested, *(readers for _, readers in self._awaiting_apply))
        return min((readers[0].deadline for readers in groups if readers), default=None)

    def add(self) -> asyncio.Future[None]:
        """Queues a read. Raises: StoreUnavailable.

        The future completes when this member has applied every write that had succeeded before this call.
        """
        if len(self._new) + len(self._requested) >= MAX_WAITING:
            raise StoreUnavailable("too many reads are waiting: retry in a moment")
        future: asyncio.Future[None] = self._loop.create_future()
        self._new.append(_Reader(future, self._loop.time() + self._timeout_seconds))
        return future

    @property
    def needs_request(self) -> bool:
        """Whether `send_request` should be called: new reads wait, and no earlier ones wait for an index."""
        return bool(self._new) and not self._requested

    def send_request(self, core: _Core) -> None:
        """Requests a read index for all reads that have none yet."""
        self._requested += self._new
        self._new = []
        self._last_id += 1
        self._requests[self._last_id] = self._dequeued_count + len(self._requested)
        self._requested_at = self._loop.time()
        self._was_rejected = False
        if self._unanswered_since is None:
            self._unanswered_since = self._requested_at
        core.read_index(self._last_id)

    def resend_if_due(self, core: _Core) -> None:
        """Repeats a request that was rejected, or has been unanswered for too long. Call it at every tick."""
        is_due = self._was_rejected or self._loop.time() - self._requested_at >= self._resend_seconds
        if is_due and (self._requested or self._unanswered_since is not None):
            self.send_request(core)

    def handle_answers(self, states: Sequence[ReadState], applied_index: int) -> None:
        """Handles the core's answers: completes the reads whose index is applied, and queues the others."""
        for state in states:
            covered_count = self._requests.pop(state.id, 0)
            if state.index is not None:
                self._unanswered_since = None
            if covered_count <= self._dequeued_count:
                continue
            if state.index is None:
                self._was_rejected = True
                continue
            readers = self._dequeue(covered_count - self._dequeued_count)
            if state.index <= applied_index:
                for reader in readers:
                    reader.succeed()
            else:
                self._awaiting_apply.append((state.index, readers))
                awaited_index, _ = self._unapplied_index_since
                if awaited_index <= applied_index:
                    self._unapplied_index_since = state.index, self._loop.time()

    @property
    def behind_since(self) -> float | None:
        """Since when reads have been waiting for a read index or for it to be applied, or else None.

        If that lasts too long, the member's health check reports that it does not keep up with the leader.
        """
        index, since = self._unapplied_index_since
        return since if index > self.applied_index else self._unanswered_since

    def _dequeue(self, count: int) -> list[_Reader]:
        """Removes and returns the oldest reads of `_requested`, and forgets requests with no read left."""
        readers, self._requested = self._requested[:count], self._requested[count:]
        self._dequeued_count += count
        self._requests = {
            id: covered for id, covered in self._requests.items() if covered > self._dequeued_count
        }
        return readers

    def set_applied_index(self, index: int) -> None:
        """Completes the reads that were waiting for entries up to `index` to be applied."""
        self.applied_index = index
        while self._awaiting_apply and self._awaiting_apply[0][0] <= index:
            _, readers = self._awaiting_apply.popleft()
            for reader in readers:
                reader.succeed()

    def expire(self, now: float) -> None:
        """Fails reads whose deadline has passed."""
        expired = [reader for reader in self._requested if reader.deadline <= now]
        for reader in self._dequeue(len(expired)):
            reader.fail(_NO_MAJORITY)
        for readers in (self._new, *(readers for _, readers in self._awaiting_apply)):
            reason = _NO_MAJORITY if readers is self._new else _BEHIND
            while readers and readers[0].deadline <= now:
                readers.pop(0).fail(reason)
        while self._awaiting_apply and not self._awaiting_apply[0][1]:
            self._awaiting_apply.popleft()

    def fail(self, reason: str) -> None:
        """Fails all reads."""
        for readers in (self._new, self._requested, *(readers for _, readers in self._awaiting_apply)):
            for reader in readers:
                reader.fail(reason)
            readers.clear()
        self._awaiting_apply.clear()
