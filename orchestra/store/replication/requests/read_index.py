"""Linearizable reads, as etcd's ReadIndex: the leader confirms its term and names an index; a read waits for
it.

All reads that wait share one ReadIndex request; later ones wait for the next. A request without an answer is
repeated, and any of its answers will do for the reads that waited when it was sent. So a distant leader
answers late, but it answers.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Protocol

from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.raft.model import ReadState
from orchestra.store.replication.requests.proposals import MAX_WAITING


class _Core(Protocol):
    def read_index(self, id: int) -> None: ...


class _Reader:
    __slots__ = ("answer", "deadline")

    def __init__(self, answer: asyncio.Future[None], deadline: float) -> None:
        self.answer = answer
        self.deadline = deadline

    def done(self) -> None:
        if not self.answer.done():
            self.answer.set_result(None)

    def failed(self, reason: str) -> None:
        if not self.answer.done():
            self.answer.set_exception(StoreUnavailable(reason))


class Reads:
    """The reads that wait. Bound: MAX_WAITING. Times are the event loop's, in seconds."""

    def __init__(
        self, first_id: int, timeout_seconds: float, ask_again_seconds: float, applied_index: int = 0
    ) -> None:
        self.applied_index = applied_index
        self._next_id = first_id
        self._timeout_seconds = timeout_seconds
        self._ask_again_seconds = ask_again_seconds
        self._loop = asyncio.get_running_loop()
        # Reads go from `_new` to `_asked` (a request is sent) to `_indexed` (the index is not applied yet).
        self._new: list[_Reader] = []
        self._asked: list[_Reader] = []
        self._indexed: deque[tuple[int, list[_Reader]]] = deque()
        # Reads that have left `_asked`, ever. For each request: how many reads had been asked for when it was
        # sent.
        self._left = 0
        self._requests: dict[int, int] = {}
        self._asked_at = 0.0
        self._dropped = False
        # An index that a read had to wait for, and since when. It stays until it is applied.
        self._awaited = (0, 0.0)
        # Since when the leader is asked in vain. It is asked until it answers, even if no read waits.
        self._unanswered_since: float | None = None

    def __len__(self) -> int:
        return len(self._new) + len(self._asked) + sum(len(readers) for _, readers in self._indexed)

    @property
    def next_deadline(self) -> float | None:
        """The first deadline of all reads."""
        groups = (self._new, self._asked, *(readers for _, readers in self._indexed))
        return min((readers[0].deadline for readers in groups if readers), default=None)

    def add(self) -> asyncio.Future[None]:
        """A future that is done when every write answered before is applied here.

        Raises: StoreUnavailable.
        """
        if len(self._new) + len(self._asked) >= MAX_WAITING:
            raise StoreUnavailable("too many reads are waiting: retry in a moment")
        answer: asyncio.Future[None] = self._loop.create_future()
        self._new.append(_Reader(answer, self._loop.time() + self._timeout_seconds))
        return answer

    @property
    def to_ask(self) -> bool:
        """Whether to call `ask`."""
        return bool(self._new) and not self._asked

    def ask(self, core: _Core) -> None:
        """Sends a request for all reads that wait for an index."""
        self._asked += self._new
        self._new = []
        self._next_id += 1
        self._requests[self._next_id] = self._left + len(self._asked)
        self._asked_at = self._loop.time()
        self._dropped = False
        if self._unanswered_since is None:
            self._unanswered_since = self._asked_at
        core.read_index(self._next_id)

    def ask_again(self, core: _Core) -> None:
        """Called at every tick: repeats a request that was dropped, or is without an answer for too long."""
        is_due = self._dropped or self._loop.time() - self._asked_at >= self._ask_again_seconds
        if is_due and (self._asked or self._unanswered_since is not None):
            self.ask(core)

    def answered(self, states: Sequence[ReadState], applied: int) -> None:
        """Takes the core's answers. applied: the last applied index."""
        for state in states:
            asked = self._requests.pop(state.id, 0)
            if state.index is not None:
                self._unanswered_since = None
            if asked <= self._left:
                continue
            if state.index is None:
                self._dropped = True
                continue
            readers = self._leave(asked - self._left)
            if state.index <= applied:
                for reader in readers:
                    reader.done()
            else:
                self._indexed.append((state.index, readers))
                if self._awaited[0] <= applied:
                    self._awaited = state.index, self._loop.time()

    @property
    def behind_since(self) -> float | None:
        """Since when reads wait for the leader's answer or for a committed entry; None if they do not."""
        index, since = self._awaited
        return since if index > self.applied_index else self._unanswered_since

    def _leave(self, count: int) -> list[_Reader]:
        """Takes the oldest reads out of `_asked`, and drops requests that no other read waits for."""
        readers, self._asked = self._asked[:count], self._asked[count:]
        self._left += count
        self._requests = {id: asked for id, asked in self._requests.items() if asked > self._left}
        return readers

    def applied(self, index: int) -> None:
        """Entries up to an index have been applied."""
        self.applied_index = index
        while self._indexed and self._indexed[0][0] <= index:
            for reader in self._indexed.popleft()[1]:
                reader.done()

    def expire(self, now: float) -> None:
        """Fails reads whose deadline has passed."""
        reason = (
            "the read timed out: no majority of masters answers. Check `orchestra cluster-info`, then retry"
        )
        for reader in self._leave(sum(reader.deadline <= now for reader in self._asked)):
            reader.failed(reason)
        for readers in (self._new, *(readers for _, readers in self._indexed)):
            while readers and readers[0].deadline <= now:
                readers.pop(0).failed(reason)
        while self._indexed and not self._indexed[0][1]:
            self._indexed.popleft()

    def fail(self, reason: str) -> None:
        """Fails all reads."""
        for readers in (self._new, self._asked, *(readers for _, readers in self._indexed)):
            for reader in readers:
                reader.failed(reason)
            readers.clear()
        self._indexed.clear()
