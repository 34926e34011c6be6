"""One master's copy of the dashboard's history, and its replication from the leader to the other masters.

The leader streams the samples and the timeline entries as HistoryPart messages (`parts`), and each follower
adds them to its own copy (`add_part`). Times are seconds since the Unix epoch.
"""

import asyncio
from collections.abc import AsyncGenerator, Iterable
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.steps import batches
from orchestra.features.diagnosis.control.history.series import SeriesStore
from orchestra.features.diagnosis.control.history.timeline import Timeline
from orchestra.pb import insight_v1_pb2 as pb

# The approximate size of a part with samples, and the most timeline entries in one part.
_PART_BYTES: Final = 128 << 10
_PART_ENTRIES: Final = 100
# An allowance for the kind, the namespace and the name of each series in a part.
_SERIES_OVERHEAD_BYTES: Final = 400
# After a change, the stream waits this long so that further timeline entries are sent in the same part.
_BATCH_DELAY_SECONDS: Final = 0.1
# Only this many of the latest gaps are kept.
_GAPS_MAX: Final = 100


class ClusterHistory:
    """The history in a master's memory. It is kept when the leader changes."""

    def __init__(self, begins: float) -> None:
        self.series = SeriesStore()
        self.timeline = Timeline()
        # The time at which the history starts. Nothing is known about earlier times.
        self.begins = begins
        # The periods after `begins` of which nothing is known either, the oldest first.
        self.gaps: list[pb.HistoryGap] = []
        # If this history was read from a file and has not been continued yet: the time at which it ends.
        # Otherwise 0.
        self.saved_at = 0.0
        # The time at which the last round of sampling ended. All samples up to that time have been added.
        self._last_round_end = 0
        self._waiters: set[asyncio.Event] = set()

    def replace_with(self, saved: "ClusterHistory") -> None:
        """Takes over a history that was read from a file. Nothing may have been added to this one yet."""
        self.series = saved.series
        self.timeline = saved.timeline
        self.begins = min(self.begins, saved.begins)
        self.gaps = saved.gaps
        self.saved_at = saved.saved_at

    def resume(self, time: float) -> None:
        """Notes that the history is complete from `time` on. If a saved one ended before, that is a gap."""
        if 0 < self.saved_at < time:
            self.add_gaps([pb.HistoryGap(since=self.saved_at, until=time)])
        self.saved_at = 0.0

    def add_gaps(self, gaps: Iterable[pb.HistoryGap]) -> None:
        """Adds gaps, and joins those that overlap."""
        joined: list[pb.HistoryGap] = []
        for gap in sorted([*self.gaps, *gaps], key=lambda gap: gap.since):
            if joined and gap.since <= joined[-1].until:
                joined[-1].until = max(joined[-1].until, gap.until)
            else:
                joined.append(pb.HistoryGap(since=gap.since, until=gap.until))
        self.gaps = joined[-_GAPS_MAX:]

    def add_entry(self, entry: pb.Mark) -> None:
        self.timeline.add(entry)
        self._wake()

    def end_round(self, now: int) -> None:
        """Records that all samples up to `now` have been added, and drops what has expired."""
        self._last_round_end = now
        self.series.expire(now)
        self.timeline.expire(now)
        self._wake()

    def _wake(self) -> None:
        for waiter in self._waiters:
            waiter.set()

    def add_part(self, part: pb.HistoryPart) -> None:
        """Adds a part of another master's history."""
        # Only the first part of a stream has `begins` and `gaps`. In the others, `begins` is 0.
        if part.begins:
            self.begins = min(self.begins, part.begins)
            self.resume(part.begins)
            self.add_gaps(part.gaps)
        for entry in part.marks:
            self.add_entry(entry)
        for each in part.series:
            self.series.add((each.kind, each.namespace, each.name), each.samples)
        if part.series:
            # Drop what has expired. Ages are measured from the time of the newest sample, not by a clock.
            self.series.expire(self.series.newest)
            self.timeline.expire(self.series.newest)

    async def parts(self, since: float) -> AsyncGenerator[pb.HistoryPart, None]:
        """Yields the timeline, the samples from `since` on, and then everything that is added, forever."""
        changed = asyncio.Event()
        last_sent_serial = 0
        last_sent_round_end = -1
        self._waiters.add(changed)
        try:
            yield pb.HistoryPart(begins=self.begins, gaps=self.gaps)
            while True:
                changed.clear()
                entries = self.timeline.after(last_sent_serial)
                last_sent_serial = self.timeline.serial
                for batch in batches(entries, _PART_ENTRIES):
                    yield pb.HistoryPart(marks=map(pb.Mark.FromString, batch))
                if last_sent_round_end != self._last_round_end:
                    last_sent_round_end = self._last_round_end
                    async for part in self._samples(since):
                        yield part
                    since = max(since, last_sent_round_end)
                await changed.wait()
                await asyncio.sleep(_BATCH_DELAY_SECONDS)
        finally:
            self._waiters.discard(changed)

    async def _samples(self, since: float) -> AsyncGenerator[pb.HistoryPart, None]:
        part = pb.HistoryPart()
        size = 0
        for subject in self.series.subjects(with_pods=True):
            await yield_if_due()
            series = self.series.get(subject)
            if series is not None and series.newest >= since:
                kind, namespace, name = subject
                packed = series.between(since)
                part.series.add(kind=kind, namespace=namespace, name=name, samples=packed)
                size += len(packed) + _SERIES_OVERHEAD_BYTES
                if size >= _PART_BYTES:
                    yield part
                    part = pb.HistoryPart()
                    size = 0
        if size:
            yield part
