"""Shares the event loop's time between flows.

Requests hardly overlap while they compute, so a seat says little about what one takes from the others. A
request runs in steps, from one await to the next. Each step is timed, and the loop then rests from such work
for a while in proportion: Raft, the controllers and other callers find it free at short intervals. Steps that
come too early wait, and are resumed in a fair order. Light flows also have a lane of their own.
"""

from typing import Final

from orchestra.security.auth.flows.model import Flow, Level, Ticket

# The parts of the loop's time that each lane may take. A flow that is alone gets more of the main lane.
_QUICK_PART: Final = 0.35
_MAIN_PART: Final = 0.5
_ALONE_PART: Final = 0.85
_ALONE_SECONDS: Final = 0.5
# A lane saves up the rest of this much time, so that a burst of short steps does not wait.
_BURST_SECONDS: Final = 0.04
# Longer work has run in a thread. It counts in full only for its own flow.
_STEP_SECONDS_MAX: Final = 0.1


class Lane:
    """A part of the loop's time. A step may begin from `free_at` on."""

    __slots__ = ("free_at", "part")

    def __init__(self, part: float) -> None:
        self.part = part
        self.free_at = 0.0


class Pacing:
    """Decides which request takes its next step."""

    def __init__(self) -> None:
        self.main = Lane(_MAIN_PART)
        self._quick = Lane(_QUICK_PART)
        # The flows with steps that wait for the main lane.
        self.waiting: dict[Level, dict[Flow, None]] = {}
        # The request that has been resumed and has not taken its step yet.
        self._resumed: Ticket | None = None
        self._last: Flow | None = None
        self._shared_at = -_ALONE_SECONDS

    def note_exempt(self, now: float) -> None:
        """Notes a request that is not paced: no flow is alone now."""
        self._shared_at = now

    def lane(self, flow: Flow, now: float) -> Lane | None:
        """Returns the lane in which a flow may take a step at once. With None it has to `wait`."""
        if self._quick.free_at <= now and flow.is_light(now):
            return self._quick
        if self.main.free_at <= now and not self.waiting and self._resumed is None:
            return self.main
        return None

    def charge(self, flow: Flow, lane: Lane, began: float, now: float) -> None:
        """Counts a step that has been taken."""
        seconds = now - began
        flow.use(seconds, now)
        flow.level.use(seconds, now)
        if flow is not self._last:
            self._last = flow
            self._shared_at = now
        is_alone = lane is self.main and now - self._shared_at > _ALONE_SECONDS
        part = _ALONE_PART if is_alone else lane.part
        lane.free_at = max(lane.free_at, began - _BURST_SECONDS) + min(seconds, _STEP_SECONDS_MAX) / part

    def wait(self, ticket: Ticket) -> None:
        """Queues a request's next step, until `resume` returns the request."""
        flow = ticket.flow
        flow.steps.append(ticket)
        self.waiting.setdefault(flow.level, {})[flow] = None

    def stop_waiting(self, ticket: Ticket) -> None:
        """Ends a request's wait, whether it was resumed or gives up."""
        if ticket is self._resumed:
            self._resumed = None
        else:
            self._remove(ticket)

    @property
    def due(self) -> float | None:
        """When to call `resume`. It is None while no step waits, or a resumed one is still to be taken."""
        return self.main.free_at if self.waiting and self._resumed is None else None

    def resume(self, now: float) -> Ticket:
        """Returns the request that goes next: of the level furthest below its share, the lightest flow's."""
        level = min(self.waiting, key=lambda each: each.used(now) / (each.limits.nominal or 1))
        flow = min(self.waiting[level], key=lambda each: each.used(now))
        self._resumed = ticket = flow.steps[0]
        self._remove(ticket)
        return ticket

    def _remove(self, ticket: Ticket) -> None:
        flow = ticket.flow
        flow.steps.remove(ticket)
        if not flow.steps:
            flows = self.waiting[flow.level]
            del flows[flow]
            if not flows:
                del self.waiting[flow.level]
