"""Lets the writers of one object take turns, so that a commit does not make all the others start again.

A *line* is one master's writers of one object, oldest first. One of them holds the *turn*, and builds its
write. It passes the turn on when it sends its transaction, so that the next patch can build on that (see
`WritePipeline`). Turns only save work: the transaction's comparisons keep a write correct without one.

Masters share no line. One whose line never empties would win every race against the others, so it *rests*
now and then, and after each commit while another master writes the object too.
"""

import asyncio
import heapq
import itertools
import random
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from types import TracebackType
from typing import Final

from orchestra.base.errors import DeadlineExceeded, Unavailable

# A writer keeps its turn this long while it waits for a webhook, which may hang, or write the same object.
WEBHOOK_PATIENCE_SECONDS: Final = 0.05
# These three are multiples of the duration of a write, including its commit. Another master needs up to two:
# one for an attempt that is already outdated, and one for the next.
_REST_MIN: Final = 2
_REST_MAX: Final = 5
_BUSY_BEFORE_REST: Final = 20
_REST_SECONDS_MAX: Final = 2.0

_CURRENT: Final[ContextVar["Contender | None"]] = ContextVar("writer", default=None)


class _Line:
    """It exists while the object has a writer on this master."""

    __slots__ = (
        "busy_since",
        "committing",
        "holder",
        "is_shared",
        "rest",
        "revision",
        "size",
        "waiting",
        "woken",
    )

    def __init__(self) -> None:
        self.size = 0
        self.holder: Contender | None = None
        # A heap by order of arrival. A writer keeps its rank after a conflict.
        self.waiting: list[tuple[int, asyncio.Future[None], Contender]] = []
        # How many writers have sent a transaction and await its result, and the holder's wait for them.
        self.committing = 0
        self.woken: asyncio.Future[None] | None = None
        # The revision of the line's last commit, or 0, and whether a later one by someone else was seen.
        self.revision = 0
        self.is_shared = False
        # The loop's time of the first commit since the last rest.
        self.busy_since: float | None = None
        self.rest: asyncio.TimerHandle | None = None

    def advance(self) -> None:
        """Gives the turn to the oldest waiting writer, if it is free."""
        while self.waiting and self.holder is None and self.rest is None:
            _, granted, writer = heapq.heappop(self.waiting)
            if not granted.done():
                self.holder = writer
                granted.set_result(None)

    def end_rest(self) -> None:
        self.rest = None
        self.advance()

    def release_all(self) -> None:
        """Lets every waiting writer make its next attempt without the turn."""
        while self.waiting:
            _, granted, _ = heapq.heappop(self.waiting)
            if not granted.done():
                granted.set_result(None)


class Lines:
    """The lines of one master, by the objects' keys."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.by_key: dict[bytes, _Line] = {}
        self.arrivals = itertools.count()


class Contender:
    """One write's place in its object's line, as a context manager around all of its attempts."""

    __slots__ = ("_arrival", "_began", "_is_committing", "_key", "_line", "_lines", "_token")

    def __init__(self, lines: Lines, key: bytes) -> None:
        self._lines = lines
        self._key = key
        self._arrival = next(lines.arrivals)
        # The loop's time at which the attempt began. None if it is uncontended or has lost its turn.
        self._began: float | None = None
        self._is_committing = False

    def __enter__(self) -> "Contender":
        line = self._lines.by_key.get(self._key)
        if line is None:
            line = self._lines.by_key[self._key] = _Line()
        line.size += 1
        self._line = line
        self._token = _CURRENT.set(self)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        _CURRENT.reset(self._token)
        line = self._line
        if isinstance(error, Unavailable | DeadlineExceeded):
            # The store is probably down. One after another, the writers' timeouts would add up.
            line.release_all()
        self.end_attempt()
        line.size -= 1
        if not line.size:
            del self._lines.by_key[self._key]
            if line.rest is not None:
                line.rest.cancel()

    async def take_turn(self) -> bool:
        """Waits for the turn, before an attempt. Returns whether the object has other writers here."""
        line = self._line
        if line.holder is None and line.rest is None:
            line.holder = self
            if line.size == 1:
                return False
        else:
            granted = asyncio.get_running_loop().create_future()
            heapq.heappush(line.waiting, (self._arrival, granted, self))
            await granted
        self._began = asyncio.get_running_loop().time() if line.holder is self else None
        return True

    async def wait_for_commits(self) -> None:
        """Waits until the transactions of the writers before this one have ended."""
        line = self._line
        if line.holder is self and line.committing:
            line.woken = asyncio.get_running_loop().create_future()
            await line.woken
            self._began = asyncio.get_running_loop().time()

    def saw(self, revision: int) -> None:
        """Records the revision of the stored object that an attempt begins with."""
        if 0 < self._line.revision < revision:
            self._line.is_shared = True

    def committed(self, revision: int) -> None:
        """Records a successful write, and begins a rest if one is due."""
        line = self._line
        if revision <= line.revision:
            return
        line.revision = revision
        if self._began is None or not self._is_committing or line.rest is not None:
            return
        loop = asyncio.get_running_loop()
        now = loop.time()
        seconds = now - self._began
        if line.busy_since is None:
            line.busy_since = now
        if seconds and (line.is_shared or now - line.busy_since > _BUSY_BEFORE_REST * seconds):
            line.is_shared = False
            line.busy_since = None
            seconds *= self._lines.rng.uniform(_REST_MIN, _REST_MAX)
            line.rest = loop.call_later(min(seconds, _REST_SECONDS_MAX), line.end_rest)

    def end_attempt(self) -> None:
        line = self._line
        self._began = None
        if self._is_committing:
            self._is_committing = False
            line.committing -= 1
            if not line.committing and line.woken is not None and not line.woken.done():
                line.woken.set_result(None)
        self._pass_turn()

    def begin_commit(self) -> None:
        if not self._is_committing:
            self._is_committing = True
            self._line.committing += 1
        self._pass_turn()

    def lose_turn(self) -> None:
        """Lets all others go ahead at once, since each of them may wait as long for the same webhook."""
        if self._line.holder is self:
            self._began = None
            self._line.release_all()
            self._pass_turn()

    def _pass_turn(self) -> None:
        if self._line.holder is self:
            self._line.holder = None
            self._line.advance()


def pass_turn_for_commit() -> None:
    """Tells the line that the running task's write is about to send its transaction."""
    if (writer := _CURRENT.get()) is not None:
        writer.begin_commit()


@contextmanager
def waiting_for_webhook() -> Iterator[None]:
    """Takes the turn from the running task's write, if it has one, when the block lasts too long."""
    writer = _CURRENT.get()
    if writer is None:
        yield
        return
    timer = asyncio.get_running_loop().call_later(WEBHOOK_PATIENCE_SECONDS, writer.lose_turn)
    try:
        yield
    finally:
        timer.cancel()
