"""History: the samples and the marks of one master, and their way from the leader to the others."""

import asyncio
from collections.abc import AsyncGenerator
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.steps import batches
from orchestra.control.insight.history.series import Shelf
from orchestra.control.insight.history.timeline import Timeline
from orchestra.pb import insight_v1_pb2 as pb

_PART_BYTES: Final = 128 << 10
_PART_MARKS: Final = 100
# Marks that come closer together are sent together.
_APART_SECONDS: Final = 0.1


class History:
    """It lasts as long as the process, whether this master leads or not. Nothing of it goes to a disk."""

    def __init__(self, begins: float) -> None:
        self.shelf = Shelf()
        self.timeline = Timeline()
        # Nothing is known of the time before this.
        self.begins = begins
        # The samples before this time are complete. A later round may still add others.
        self._complete = 0
        self._waiters: set[asyncio.Event] = set()

    def mark(self, mark: pb.Mark) -> None:
        """Adds a mark."""
        self.timeline.add(mark)
        self._wake()

    def end_round(self, now: int) -> None:
        """Says that all samples up to now have been added, and drops what is too old."""
        self._complete = now
        self.shelf.expire(now)
        self.timeline.expire(now)
        self._wake()

    def _wake(self) -> None:
        for waiter in self._waiters:
            waiter.set()

    def take(self, part: pb.HistoryPart) -> None:
        """Adds a part of another master's history."""
        self.begins = min(self.begins, part.begins or self.begins)
        for mark in part.marks:
            self.mark(mark)
        for each in part.series:
            self.shelf.add((each.kind, each.namespace, each.name), each.samples)
        if part.series:
            self.shelf.expire(self.shelf.newest)
            self.timeline.expire(self.shelf.newest)

    async def parts(self, since: float) -> AsyncGenerator[pb.HistoryPart, None]:
        """Yields all marks and the samples from a time on, and then whatever is added. Endless."""
        changed = asyncio.Event()
        serial = 0
        sent = -1
        self._waiters.add(changed)
        try:
            yield pb.HistoryPart(begins=self.begins)
            while True:
                changed.clear()
                marks, serial = self.timeline.after(serial), self.timeline.serial
                for batch in batches(marks, _PART_MARKS):
                    yield pb.HistoryPart(marks=map(pb.Mark.FromString, batch))
                if sent != self._complete:
                    sent = self._complete
                    async for part in self._samples(since):
                        yield part
                    since = max(since, sent)
                await changed.wait()
                await asyncio.sleep(_APART_SECONDS)
        finally:
            self._waiters.discard(changed)

    async def _samples(self, since: float) -> AsyncGenerator[pb.HistoryPart, None]:
        part = pb.HistoryPart()
        size = 0
        for subject in self.shelf.subjects(with_pods=True):
            await yield_if_due()
            series = self.shelf.get(subject)
            if series is not None and series.newest >= since:
                kind, namespace, name = subject
                packed = series.between(since)
                part.series.add(kind=kind, namespace=namespace, name=name, samples=packed)
                if (size := size + len(packed) + 400) >= _PART_BYTES:
                    yield part
                    part = pb.HistoryPart()
                    size = 0
        if size:
            yield part
