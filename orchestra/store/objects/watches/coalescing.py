"""Merges a burst of changes for a cache on which nobody acts yet.

A pod is written three times within moments of its creation. A master that follows needs only the last state.
"""

import asyncio
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.token_bucket import Pace
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import ObjectT
from orchestra.store.objects.watches.object_watch import ObjectBatch, ObjectEvent, ObjectWatch

# Changes are gathered while they come faster than this, after those of two seconds.
CHANGES_PER_SECOND: Final = 200
SECONDS_MAX: Final = 5.0
# A new leader has to apply at most about so many before its controllers start.
OBJECTS_MAX: Final = 4000


class Gathering:
    """Reads ahead in a watch, and keeps the newest change of each object."""

    def __init__(self, clock: Clock) -> None:
        self._now_ns = clock.monotonic_ns
        self._pace = Pace(CHANGES_PER_SECOND, 2, NS_PER_SECOND)
        # The watch, while it is being read ahead.
        self._watch: ObjectWatch | None = None

    async def merged(self, first: ObjectBatch[ObjectT], watch: ObjectWatch[ObjectT]) -> ObjectBatch[ObjectT]:
        """Returns the batch, during a burst together with the next ones. Raises what the watch raises."""
        if not self._pace.spend(self._now_ns(), len(first.events)):
            return first
        newest: dict[bytes, ObjectEvent[ObjectT]] = {}
        batch = first
        self._watch = watch
        timer = asyncio.get_running_loop().call_later(SECONDS_MAX, self.hurry)
        try:
            while True:
                for event in batch.events:
                    newest.pop(event.key, None)
                    newest[event.key] = event
                is_over = self._watch is None or len(newest) >= OBJECTS_MAX
                if is_over or (following := await anext(watch, None)) is None:
                    return ObjectBatch(batch.revision, list(newest.values()))
                batch = following
                self._pace.spend(self._now_ns(), len(batch.events))
        finally:
            timer.cancel()
            self._watch = None

    def hurry(self) -> None:
        """Makes a call of `merged` return soon."""
        if self._watch is not None:
            self._watch.request_progress()
            self._watch = None
