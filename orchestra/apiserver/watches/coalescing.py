"""Merges bursts of watch events for an informer whose cache no controller uses yet.

The masters that do not lead keep their informers filled, so that they can take over quickly. They need only
the last state of each object, whereas a new pod is written several times within moments, such as when it is
created and when it is bound to a node.
"""

import asyncio
from typing import Final

from orchestra.apiserver.watches.events import ObjectBatch, ObjectEvent
from orchestra.apiserver.watches.object_watch import ObjectWatch
from orchestra.base.clock import Clock
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import ObjectT

# Coalescing starts when changes arrive faster than this rate, beyond a burst of two seconds' worth.
CHANGES_PER_SECOND: Final = 200
# The longest time for which events are held back.
SECONDS_MAX: Final = 5.0
# The held events are passed on as soon as they concern this many objects. The limit keeps a takeover short,
# because a new leader must apply those events to its cache before its controllers start.
OBJECTS_MAX: Final = 4000


class Coalescer:
    """Reads several batches of a watch before it passes any on, and keeps each object's newest change."""

    def __init__(self, clock: Clock) -> None:
        self._now_ns = clock.monotonic_ns
        # Measures the rate of changes: each takes one token, and the number of tokens may become negative.
        # `debt_limit_ns` limits that deficit to what is refilled in one second.
        self._rate_meter = TokenBucketLimiter(
            CHANGES_PER_SECOND, burst_seconds=2, debt_limit_ns=NS_PER_SECOND
        )
        # The watch, while `coalesce` reads from it. Setting this to None ends the reading.
        self._watch: ObjectWatch | None = None

    async def coalesce(
        self, first: ObjectBatch[ObjectT], watch: ObjectWatch[ObjectT]
    ) -> ObjectBatch[ObjectT]:
        """Returns `first`, merged with the following batches during a burst. Raises the watch's errors."""
        is_burst = self._rate_meter.spend(self._now_ns(), tokens=len(first.events)) > 0
        if not is_burst:
            return first
        # By the object's key in the store.
        newest: dict[bytes, ObjectEvent[ObjectT]] = {}
        batch = first
        self._watch = watch
        timer = asyncio.get_running_loop().call_later(SECONDS_MAX, self.flush)
        try:
            while True:
                for event in batch.events:
                    # Remove the old entry first, so that the events stay in the order of their revisions.
                    newest.pop(event.key, None)
                    newest[event.key] = event
                is_over = self._watch is None or len(newest) >= OBJECTS_MAX
                following = None if is_over else await anext(watch, None)
                if following is None:
                    return ObjectBatch(batch.revision, list(newest.values()))
                batch = following
                self._rate_meter.spend(self._now_ns(), tokens=len(batch.events))
        finally:
            timer.cancel()
            self._watch = None

    def flush(self) -> None:
        """Makes a running call of `coalesce` return soon."""
        if self._watch is not None:
            # The watch then returns a batch even without events, which ends the wait in `coalesce`.
            self._watch.request_progress()
            self._watch = None
