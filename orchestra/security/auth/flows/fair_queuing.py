"""The queues of API priority and fairness: which request gets a seat, and which one runs next.

`Seats` and `Pacing` both decide by the state in `Level`, `Flow` and `Ticket`. `FlowControl` in
`security/access/filters` calls them, and passes in the time. All times are in seconds.
"""

import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from orchestra.base.errors import TooManyRequests
from orchestra.pb import flowcontrol

# As many as kube-apiserver has by default.
SEATS: Final = 600
# However large the numbers of a level are, it queues no more requests.
_QUEUED_MAX: Final = 10_000
# A flow that has lately used less than this part of the loop's time is light.
_LIGHT: Final = 0.1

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

# The parts of the loop's time that each lane may take. A flow that is alone gets more of the main lane.
_QUICK_PART: Final = 0.35
_MAIN_PART: Final = 0.5
_ALONE_PART: Final = 0.85
_ALONE_SECONDS: Final = 0.5
# A lane saves up the rest of this much time, so that a burst of short steps does not wait.
_BURST_SECONDS: Final = 0.04
# Longer work has run in a thread. It counts in full only for its own flow.
_STEP_SECONDS_MAX: Final = 0.1


class Limits(NamedTuple):
    """What a PriorityLevelConfiguration allows, in seats and in waiting requests."""

    nominal: int = 0
    lendable: int = 0
    borrowable: int = 0
    # A level that rejects has 0 for both.
    flow_queue: int = 0
    level_queue: int = 0


def shares_of(level: flowcontrol.PriorityLevelConfiguration) -> int:
    """Returns the shares of a level, which may be exempt."""
    return level.spec.limited.nominalConcurrencyShares or level.spec.exempt.nominalConcurrencyShares


def limits_of(level: flowcontrol.PriorityLevelConfiguration, all_shares: int) -> Limits:
    """Returns the limits of a level, given the shares of all levels together."""
    limited = level.spec.limited
    queuing = limited.limitResponse.queuing
    nominal = math.ceil(SEATS * shares_of(level) / max(all_shares, 1))
    lendable = round(nominal * (limited.lendablePercent or level.spec.exempt.lendablePercent) / 100)
    if limited.HasField("borrowingLimitPercent"):
        borrowable = round(nominal * limited.borrowingLimitPercent / 100)
    else:
        # Seats are lent at once here. Without a limit, a level that is meant to reject would hardly do so.
        borrowable = SEATS if queuing.queues else 0
    queues = (min(n * queuing.queueLengthLimit, _QUEUED_MAX) for n in (queuing.handSize, queuing.queues))
    return Limits(nominal, lendable, borrowable, *queues)


class Usage:
    """The loop's time that was lately used. It fades within about a second, so it reads as a part of 1."""

    __slots__ = ("_at", "_used")

    def __init__(self) -> None:
        self._used = self._at = 0.0

    def used(self, now: float) -> float:
        """Returns what is left of the usage."""
        return self._used * math.exp(min(self._at - now, 0.0))

    def use(self, seconds: float, now: float) -> None:
        """Adds to the usage."""
        self._used = self.used(now) + seconds
        self._at = now


class Level(Usage):
    """A priority level at one master."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.limits = Limits()
        self.flows: dict[tuple[str, str], Flow] = {}
        self.seated: dict[Ticket, None] = {}
        # The flows with requests that wait for a seat, and the number of those requests.
        self.backlog: dict[Flow, None] = {}
        self.queued = 0
        # For metrics: the requests that got a seat, and the refused ones by reason.
        self.dispatched = 0
        self.rejected: Counter[str] = Counter()


class Flow(Usage):
    """The requests of one level that are treated as one caller's."""

    __slots__ = ("level", "queue", "seats", "steps", "tickets")

    def __init__(self, level: Level) -> None:
        super().__init__()
        self.level = level
        # Its requests that have not ended, and the seats that they have.
        self.tickets = self.seats = 0
        # Its requests that wait for a seat, and for the loop.
        self.queue: dict[Ticket, None] = {}
        self.steps: deque[Ticket] = deque()

    def is_light(self, now: float) -> bool:
        """Whether the flow has lately used little of the loop's time."""
        return self._used < _LIGHT or self.used(now) < _LIGHT


class Ticket:
    """One request, from its arrival to its end."""

    __slots__ = ("flow", "waits_since", "waker")

    def __init__(self, flow: Flow) -> None:
        self.flow = flow
        # Since when it waits for something else than the loop, such as a client, a disk or a webhook.
        self.waits_since = math.inf
        # The doer's means to resume the request.
        self.waker: Any = None


def refusal(level: Level, reason: str) -> TooManyRequests:
    """Counts a refused request, and returns its error. `reason` is the label of Kubernetes' metrics."""
    level.rejected[reason] += 1
    return TooManyRequests(
        f'Too many requests, please try again later: the priority level "{level.name}" {_REASONS[reason]}',
        retry_after_ms=1000,
        not_done=True,
    )


class Seats:
    """Bounds the requests that each priority level has in progress. The others wait, or are refused.

    Each flow has a queue of its own, so Kubernetes' shuffle sharding is not needed: `handSize` queues of
    `queueLengthLimit` requests become one queue of that many. Bound: about twice the flows of the last
    seconds.
    """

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


class Lane:
    """A part of the loop's time. A step may begin from `free_at` on."""

    __slots__ = ("free_at", "part")

    def __init__(self, part: float) -> None:
        self.part = part
        self.free_at = 0.0


class Pacing:
    """Shares the event loop's time between flows: decides which request takes its next step.

    Requests hardly overlap while they compute, so a seat says little about what one takes from the others. A
    request runs in steps, from one await to the next. Each step is timed, and the loop then rests from such
    work for a while in proportion: Raft, the controllers and other callers find it free at short intervals.
    Steps that come too early wait, and are resumed in a fair order. Light flows also have a lane of their
    own.
    """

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
