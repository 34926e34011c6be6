"""Delivers to one destination, in a task of its own, so that no destination waits for another."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.features.diagnosis.control.notifications.delivery import send_heartbeat, send_message
from orchestra.features.diagnosis.control.notifications.failures import Failure
from orchestra.features.diagnosis.control.notifications.messages import greeting, message_of
from orchestra.features.diagnosis.control.notifications.stored_state import ChannelState
from orchestra.features.diagnosis.control.notifications.tracker import Timing
from orchestra.features.diagnosis.model.notifications import Destination
from orchestra.objects.workloads.applications import ObjectName

log = get_logger("notifications")

_HEARTBEAT_SECONDS: Final = 60
_RETRY_SECONDS_MIN: Final = 2
_RETRY_SECONDS_MAX: Final = 300
_numbers: Final = itertools.count()


class Channel:
    """Serves one version of a destination's settings. `on_attempt` is called after `state` is updated."""

    def __init__(
        self,
        name: str,
        destination: Destination,
        state: ChannelState,
        clock: Clock,
        on_attempt: Callable[[], None],
        is_deleted: Callable[[ObjectName], bool],
    ) -> None:
        self._name = name
        self.number = next(_numbers)
        self.destination = destination
        self.state = state
        self._clock = clock
        self._on_attempt = on_attempt
        self._is_deleted = is_deleted
        self.timing = Timing(destination.after_seconds)
        # Set after each survey. The heartbeat waits for it too, and so stops if the surveys do.
        self.surveyed = asyncio.Event()
        self.has_attempted = False
        self.is_invalid = False
        self._pause_seconds = 0.0

    def _now(self) -> int:
        return self._clock.wall_ns() // NS_PER_SECOND

    async def run(self) -> None:
        # An earlier release may have tested a URL that is invalid here. That must show before an alert.
        if self.state.tested == self.destination.test and not self.destination.is_heartbeat:
            failure = await send_message(self.destination.url, None)
            if failure is not None and failure.is_invalid:
                self._record(failure)
        while not self.is_invalid:
            await self.surveyed.wait()
            self.surveyed.clear()
            if self.destination.is_heartbeat:
                self._record(await send_heartbeat(self.destination.url))
                await asyncio.sleep(min(self._pause_seconds or _HEARTBEAT_SECONDS, _HEARTBEAT_SECONDS))
            else:
                await self._send_due_message()
                await asyncio.sleep(self._pause_seconds)

    async def _send_due_message(self) -> None:
        destination = self.destination
        is_tested = self.state.tested == destination.test
        batch = self.state.tracker.due(self.timing, self._now()) if is_tested else None
        if batch is not None:
            message = message_of(batch, destination.title, self._now(), self._is_deleted)
            failure = await send_message(destination.url, message)
            if failure is None:
                self.state.tracker.delivered(batch, self._now())
            self._record(failure)
        # Only a success clears a failure, so a test replaces a failed message that has been muted since.
        elif not is_tested or (self.state.failure and not self.state.tracker.waiting):
            message = greeting(destination.title, destination.after_seconds)
            self._record(await send_message(destination.url, message))

    def _record(self, failure: Failure | None) -> None:
        state = self.state
        self.has_attempted = True
        if failure is None:
            state.tested = self.destination.test
            state.failure = ""
            state.failing_since = 0
            self._pause_seconds = 0
        else:
            if failure.why != state.failure:
                log.warning("cannot notify", destination=self._name, why=failure.why)
            state.failure = failure.why
            state.failing_since = state.failing_since or self._now()
            self.is_invalid = failure.is_invalid
            longest = min(self.timing.after, _RETRY_SECONDS_MAX)
            self._pause_seconds = max(_RETRY_SECONDS_MIN, min(2 * self._pause_seconds, longest))
        self._on_attempt()
