"""Seats bound the requests that each priority level has in progress. The others wait, or are refused.

Each flow has a queue of its own, so Kubernetes' shuffle sharding is not needed: `handSize` queues of
`queueLengthLimit` requests become one queue of that many.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from orchestra.base.errors import TooManyRequests
from orchestra.pb import flowcontrol
from orchestra.security.auth.flows.model import Flow, Level, Ticket, limits_of, shares_of

# How long a request waits for a seat, as in Kubernetes.
WAIT_SECONDS_MAX: Final = 15.0
# A request that has waited so long for something else than the loop gives its seat to one that can use it.
IDLE_SECONDS: Final = 1.0
# The seats of one flow where others can queue. More would only fill the lines in front of locks and the log.
LIGHT_SEATS: Final = 32
HEAVY_SEATS: Final = 4
_FLOWS_MIN: Final = 256
_FORGOTTEN: Final = 0.001
_REASONS: Final = {
    "concurrency-limit": "has no free seat",
    "queue-full": "has too many such requests waiting",
    "time-out": f"had no free seat for {WAIT_SECONDS_MAX:g} s",
}


def refusal(level: Level, reason: str) -> TooManyRequests:
    """Counts a refused request, and returns its error. `reason` is the label of Kubernetes' metrics."""
    level.rejected[reason] += 1
    return TooManyRequests(
        f'Too many requests, please try again later: the priority level "{level.name}" {_REASONS[reason]}',
        retry_after_ms=1000,
        not_done=True,
    )


class Seats:
    """The seats and queues of all levels. Bound: about twice the flows of the last seconds."""

    def __init__(self) -> None:
        self.levels: dict[str, Level] = {}
        # The levels with waiting requests. A removed level stays here until they have had their turn.
        self.backlog: dict[Level, None] = {}
        self._sweep_at = _FLOWS_MIN

    def configure(self, levels: Iterable[flowcontrol.PriorityLevelConfiguration]) -> None:
        """Takes up new limits. Requests keep their seats and their places."""
        named = {each.metadata.name: each for each in levels}
        shares = sum(map(shares_of, named.values()))
        self.levels = {name: self.levels.get(name) or Level(name) for name in named}
        for name, each in named.items():
            self.levels[name].limits = limits_of(each, shares)

    def flow(self, level_name: str, name: tuple[str, str], now: float) -> Flow:
        """Returns a flow of a level."""
        level = self.levels[level_name]
        flow = level.flows.get(name)
        if flow is None:
            if len(level.flows) >= self._sweep_at:
                level.flows = {
                    key: each
                    for key, each in level.flows.items()
                    if each.tickets or each.used(now) > _FORGOTTEN
                }
                self._sweep_at = max(_FLOWS_MIN, *(2 * len(each.flows) for each in self.levels.values()))
            flow = level.flows[name] = Flow(level)
        return flow

    def arrive(self, ticket: Ticket, now: float) -> bool:
        """Seats a request and returns True, or queues it. Raises: TooManyRequests."""
        flow = ticket.flow
        level = flow.level
        limits = level.limits
        if not limits.flow_queue:
            if not self._has_room(level):
                self._unseat_idle(level, now)
                if not self._has_room(level):
                    raise refusal(level, "concurrency-limit")
        elif flow.queue or not _may_sit(flow, now) or not self._has_room(level):
            # The flows that have filled a level do not keep a further one out.
            if len(flow.queue) >= limits.flow_queue or (flow.queue and level.queued >= limits.level_queue):
                raise refusal(level, "queue-full")
            flow.queue[ticket] = level.backlog[flow] = self.backlog[level] = None
            level.queued += 1
            return False
        _seat(ticket)
        return True

    def leave(self, ticket: Ticket) -> None:
        """Frees the seat or the place that a request has, if any. Call `dispatch` afterwards."""
        flow = ticket.flow
        level = flow.level
        if ticket in level.seated:
            del level.seated[ticket]
            flow.seats -= 1
        elif ticket in flow.queue:
            del flow.queue[ticket]
            level.queued -= 1
            if not flow.queue:
                del level.backlog[flow]
            if not level.backlog:
                del self.backlog[level]

    def dispatch(self, now: float) -> Iterator[Ticket]:
        """Seats waiting requests while there is room. The flow that has had the least goes first."""
        for level in sorted(self.backlog, key=lambda each: len(each.seated) / (each.limits.nominal or 1)):
            while self._has_room(level) and (flows := [f for f in level.backlog if _may_sit(f, now)]):
                flow = min(flows, key=lambda each: (each.seats, each.used(now)))
                ticket = next(iter(flow.queue))
                self.leave(ticket)
                _seat(ticket)
                yield ticket

    def unseat_idle(self, now: float) -> None:
        """Takes the seats of idle requests where others wait. Call `dispatch` afterwards."""
        for level in self.backlog:
            self._unseat_idle(level, now)

    def _unseat_idle(self, level: Level, now: float) -> None:
        for ticket in [each for each in level.seated if now - each.waits_since >= IDLE_SECONDS]:
            self.leave(ticket)

    def _has_room(self, level: Level) -> bool:
        """A level always has its own seats, also if it has lent them, and at least one, as in Kubernetes."""
        taken = len(level.seated)
        limits = level.limits
        if taken < limits.nominal or not taken:
            return True
        if taken >= limits.nominal + limits.borrowable:
            return False
        # A level that has borrowed counts with a negative number.
        spare = (min(it.limits.lendable, it.limits.nominal - len(it.seated)) for it in self.levels.values())
        return sum(spare) > 0


def _may_sit(flow: Flow, now: float) -> bool:
    return flow.seats < HEAVY_SEATS or (flow.seats < LIGHT_SEATS and flow.is_light(now))


def _seat(ticket: Ticket) -> None:
    level = ticket.flow.level
    level.seated[ticket] = None
    level.dispatched += 1
    ticket.flow.seats += 1
