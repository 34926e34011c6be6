"""The queues of API Priority and Fairness: which request gets a seat, and which request runs next.

As in Kubernetes, a request belongs to a flow (usually one user's requests) within a priority level, and a
seat is the permission for one request to be in progress. `Seats` limits that concurrency. `Pacing` is
Orchestra's addition: it divides the event loop's time between the flows. It measures steps. A step is what a
request's coroutine runs between two suspensions. Each step's duration is charged to one of two lanes, which
are budgets of loop time: the main lane is for all flows, and the quick lane for flows that use little time.

All times are monotonic, in seconds.
"""

import math
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, Protocol

from orchestra.base.errors import TooManyRequests
from orchestra.pb import flowcontrol

# The seats of all priority levels together. It is kube-apiserver's default.
SEATS: Final = 600
# An upper bound on the queue lengths that a PriorityLevelConfiguration can ask for.
_QUEUED_MAX: Final = 10_000
# A flow is "light" if it has recently used less than this fraction of the loop's time, and else "heavy".
_LIGHT_USAGE_MAX: Final = 0.1

# How long a request waits for a seat, as in Kubernetes.
WAIT_SECONDS_MAX: Final = 15.0
# A request that has waited this long for I/O is idle. If another request needs a seat, the idle request loses
# its own, and continues without one.
IDLE_SECONDS: Final = 1.0
# The most seats that one flow may hold: LIGHT_SEATS while the flow is light, HEAVY_SEATS while it is heavy.
# Priority levels without queues ignore these limits.
LIGHT_SEATS: Final = 32
HEAVY_SEATS: Final = 4
# A level's unused flows are not removed while it has fewer flows than this.
_SWEEP_FLOWS_MIN: Final = 256
# A flow without requests counts as unused once its recent usage has decayed to this value.
_NEGLIGIBLE_USAGE: Final = 0.001
# Maps each `reason` label of Kubernetes' metric for rejected requests to the end of the error message.
_REASONS: Final = {
    "concurrency-limit": "has no free seat",
    "queue-full": "has too many such requests waiting",
    "time-out": f"had no free seat for {WAIT_SECONDS_MAX:g} s",
}

# The fractions of the loop's time that the two lanes of `Pacing` may use.
_QUICK_FRACTION: Final = 0.35
_MAIN_FRACTION: Final = 0.5
# The main lane's fraction once a single flow has been the only active one for _ALONE_SECONDS.
_ALONE_FRACTION: Final = 0.85
_ALONE_SECONDS: Final = 0.5
# An unused lane accumulates up to this much credit, so that a burst of short steps does not wait.
_BURST_SECONDS: Final = 0.04
# The most that one step is charged to its lane. When a request computes in a worker thread, `FlowControl`
# charges all of that time as one step. Without this cap, that would block the lane for long, although the
# loop was free. The time that is added to a flow's usage has no such cap.
_STEP_SECONDS_MAX: Final = 0.1


class LevelLimits(NamedTuple):
    """What a PriorityLevelConfiguration allows, in seats and in waiting requests."""

    # The level's own seats.
    nominal: int = 0
    # How many of them other levels may use, and how many seats of other levels this level may use.
    lendable: int = 0
    borrowable: int = 0
    # The most waiting requests of one flow, and of the level. Both are 0 if the level rejects and never
    # queues.
    flow_queue: int = 0
    level_queue: int = 0


def shares_of(level: flowcontrol.PriorityLevelConfiguration) -> int:
    """Returns the nominal concurrency shares of a limited or an exempt level."""
    return level.spec.limited.nominalConcurrencyShares or level.spec.exempt.nominalConcurrencyShares


def limits_of(level: flowcontrol.PriorityLevelConfiguration, all_shares: int) -> LevelLimits:
    """Returns the limits of a level, given the shares of all levels together."""
    limited = level.spec.limited
    queuing = limited.limitResponse.queuing
    nominal = math.ceil(SEATS * shares_of(level) / max(all_shares, 1))
    lendable = round(nominal * (limited.lendablePercent or level.spec.exempt.lendablePercent) / 100)
    if limited.HasField("borrowingLimitPercent"):
        borrowable = round(nominal * limited.borrowingLimitPercent / 100)
    else:
        # The configuration sets no borrowing limit. A level with queues may then borrow any number of seats.
        # A level without queues (limitResponse `Reject`) gets none, or it would hardly ever reject a request:
        # here a free seat is borrowed at once, whereas Kubernetes redistributes seats periodically.
        borrowable = SEATS if queuing.queues else 0
    queues = (min(n * queuing.queueLengthLimit, _QUEUED_MAX) for n in (queuing.handSize, queuing.queues))
    return LevelLimits(nominal, lendable, borrowable, *queues)


class LoopUsage:
    """The event loop time that was recently used, with exponential decay.

    The time constant is one second, so the value approximates a fraction of the loop's time, from 0 to 1.
    """

    __slots__ = ("_updated_at", "_usage")

    def __init__(self) -> None:
        # `_usage` is the value as of the time `_updated_at`.
        self._usage = self._updated_at = 0.0

    def recent_usage(self, now: float) -> float:
        """Returns the usage, decayed until `now`."""
        return self._usage * math.exp(min(self._updated_at - now, 0.0))

    def add_usage(self, seconds: float, now: float) -> None:
        """Adds seconds of the loop's time to the usage."""
        self._usage = self.recent_usage(now) + seconds
        self._updated_at = now


class PriorityLevel(LoopUsage):
    """The state of a priority level in this master."""

    def __init__(self, name: str) -> None:
        super().__init__()
        self.name = name
        self.limits = LevelLimits()
        # By the name of the FlowSchema and the value of its distinguisher.
        self.flows: dict[tuple[str, str], Flow] = {}
        # The requests that have a seat. In this module, a dictionary with None values is an ordered set.
        self.seated: dict[Ticket, None] = {}
        # The flows that have requests waiting for a seat, and the total number of those requests.
        self.backlog: dict[Flow, None] = {}
        self.queued = 0
        # For metrics: the requests that got a seat, and the refused ones by reason.
        self.dispatched = 0
        self.rejected: Counter[str] = Counter()


class Flow(LoopUsage):
    """The requests of one priority level that are treated as coming from one caller."""

    __slots__ = ("level", "queue", "request_count", "seats", "waiting_steps")

    def __init__(self, level: PriorityLevel) -> None:
        super().__init__()
        self.level = level
        # The number of requests that have not ended.
        self.request_count = 0
        # The number of those requests that have a seat.
        self.seats = 0
        # The requests that wait for a seat, the oldest first.
        self.queue: dict[Ticket, None] = {}
        # The requests whose next step `Pacing` delays, the oldest first.
        self.waiting_steps: deque[Ticket] = deque()

    def is_light(self, now: float) -> bool:
        """Whether the flow has recently used little of the loop's time."""
        return self._usage < _LIGHT_USAGE_MAX or self.recent_usage(now) < _LIGHT_USAGE_MAX


class WakeupFuture(Protocol):
    """The part of `asyncio.Future` that a waiting request uses. A lint rule forbids importing asyncio."""

    def done(self) -> bool:
        """Whether the wait is over."""
        ...

    def set_result(self, result: None, /) -> None:
        """Ends the wait."""
        ...


class Ticket:
    """The queuing state of one request, from its arrival to its end."""

    __slots__ = ("flow", "idle_since", "wakeup")

    # The future that `FlowControl` completes to resume the request. It is set before each wait.
    wakeup: WakeupFuture

    def __init__(self, flow: Flow) -> None:
        self.flow = flow
        # When the request began to wait for I/O, such as a client, a disk or a webhook. It is infinity, so
        # that the request does not count as idle, before its first step and while `Pacing` delays a step.
        self.idle_since = math.inf


def reject_request(level: PriorityLevel, reason: str) -> TooManyRequests:
    """Counts a rejected request, and returns its error. `reason` is the label in Kubernetes' metrics."""
    level.rejected[reason] += 1
    return TooManyRequests(
        f'Too many requests, please try again later: the priority level "{level.name}" {_REASONS[reason]}',
        retry_after_ms=1000,
        not_done=True,
    )


class Seats:
    """Limits the requests that each priority level has in progress. Further requests wait, or are rejected.

    Each flow has a queue of its own, so Kubernetes' shuffle sharding is not needed. That queue holds
    `handSize` * `queueLengthLimit` requests, as many as one flow can queue in Kubernetes. `get_flow` removes
    unused flows from time to time, to bound the memory.
    """

    def __init__(self) -> None:
        self.levels: dict[str, PriorityLevel] = {}
        # The levels with waiting requests. A deleted level stays here until its queues are empty.
        self.backlog: dict[PriorityLevel, None] = {}
        # The number of flows in a level at which its unused flows are removed.
        self._sweep_at = _SWEEP_FLOWS_MIN

    def configure(self, levels: Iterable[flowcontrol.PriorityLevelConfiguration]) -> None:
        """Applies a new configuration. Requests keep their seats and their positions in the queues."""
        named = {each.metadata.name: each for each in levels}
        shares = sum(map(shares_of, named.values()))
        self.levels = {name: self.levels.get(name) or PriorityLevel(name) for name in named}
        for name, each in named.items():
            self.levels[name].limits = limits_of(each, shares)

    def get_flow(self, level_name: str, name: tuple[str, str], now: float) -> Flow:
        """Returns the flow with this name in a level, and creates it if necessary."""
        level = self.levels[level_name]
        flow = level.flows.get(name)
        if flow is None:
            if len(level.flows) >= self._sweep_at:
                level.flows = {
                    key: each
                    for key, each in level.flows.items()
                    if each.request_count or each.recent_usage(now) > _NEGLIGIBLE_USAGE
                }
                self._sweep_at = max(
                    _SWEEP_FLOWS_MIN, *(2 * len(each.flows) for each in self.levels.values())
                )
            flow = level.flows[name] = Flow(level)
        return flow

    def arrive(self, ticket: Ticket, now: float) -> bool:
        """Seats a request and returns True, or queues it and returns False. Raises: TooManyRequests."""
        flow = ticket.flow
        level = flow.level
        limits = level.limits
        if not limits.flow_queue:
            if not self._has_room(level):
                self._unseat_idle(level, now)
                if not self._has_room(level):
                    raise reject_request(level, "concurrency-limit")
        elif flow.queue or not _may_take_seat(flow, now) or not self._has_room(level):
            # A flow's first waiting request is accepted even if other flows have filled the level's queue.
            if len(flow.queue) >= limits.flow_queue or (flow.queue and level.queued >= limits.level_queue):
                raise reject_request(level, "queue-full")
            flow.queue[ticket] = level.backlog[flow] = self.backlog[level] = None
            level.queued += 1
            return False
        _grant_seat(ticket)
        return True

    def leave(self, ticket: Ticket) -> None:
        """Frees a request's seat, or removes it from its queue. Call `dispatch` afterwards."""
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
        """Seats waiting requests while there is room, and yields them.

        The flow with the fewest seats goes first, and among equals the flow with the lowest recent usage.
        """
        for level in sorted(self.backlog, key=lambda each: len(each.seated) / (each.limits.nominal or 1)):
            while self._has_room(level):
                flows = [each for each in level.backlog if _may_take_seat(each, now)]
                if not flows:
                    break
                flow = min(flows, key=lambda each: (each.seats, each.recent_usage(now)))
                ticket = next(iter(flow.queue))
                self.leave(ticket)
                _grant_seat(ticket)
                yield ticket

    def unseat_idle(self, now: float) -> None:
        """Frees the seats of idle requests in levels with waiting requests. Call `dispatch` afterwards."""
        for level in self.backlog:
            self._unseat_idle(level, now)

    def _unseat_idle(self, level: PriorityLevel, now: float) -> None:
        for ticket in [each for each in level.seated if now - each.idle_since >= IDLE_SECONDS]:
            self.leave(ticket)

    def _has_room(self, level: PriorityLevel) -> bool:
        """Whether a level can seat one more request.

        It can always use its nominal seats, even if it has lent them, and as in Kubernetes at least one seat.
        """
        taken = len(level.seated)
        limits = level.limits
        if taken < limits.nominal or not taken:
            return True
        if taken >= limits.nominal + limits.borrowable:
            return False
        # The seats that each level could lend. A level that has borrowed seats contributes a negative number.
        spare = (
            min(each.limits.lendable, each.limits.nominal - len(each.seated)) for each in self.levels.values()
        )
        return sum(spare) > 0


def _may_take_seat(flow: Flow, now: float) -> bool:
    return flow.seats < HEAVY_SEATS or (flow.seats < LIGHT_SEATS and flow.is_light(now))


def _grant_seat(ticket: Ticket) -> None:
    level = ticket.flow.level
    level.seated[ticket] = None
    level.dispatched += 1
    ticket.flow.seats += 1


class Lane:
    """A budget of event loop time, as a token bucket."""

    __slots__ = ("fraction", "free_at")

    def __init__(self, fraction: float) -> None:
        # The fraction of the loop's time that the steps in this lane may use.
        self.fraction = fraction
        # The earliest time at which the lane's next step may begin.
        self.free_at = 0.0


class Pacing:
    """Divides the event loop's time between flows, by deciding which request runs its next step.

    Only one request computes at a time, so seats alone do not limit how much a flow delays the others. Each
    step is therefore timed, and blocks its lane: if the lane may use half of the loop's time, a step of 1 ms
    blocks it for 2 ms. The remaining time is left for other work, such as the controllers. A step that finds
    its lane blocked waits, and waiting steps resume in a fair order.

    All flows share the main lane. Light flows can also use the quick lane, and so bypass the waiting steps.
    """

    def __init__(self) -> None:
        self.main = Lane(_MAIN_FRACTION)
        self._quick = Lane(_QUICK_FRACTION)
        # The flows with steps that wait for the main lane.
        self.waiting: dict[PriorityLevel, dict[Flow, None]] = {}
        # The request that has been resumed and has not taken its step yet.
        self._resumed: Ticket | None = None
        # The flow of the most recent step.
        self._last_flow: Flow | None = None
        # The last time at which a step followed one of another flow, or a request that bypasses pacing
        # arrived. The main lane gets _ALONE_FRACTION once this is _ALONE_SECONDS ago.
        self._shared_at = -_ALONE_SECONDS

    def note_exempt(self, now: float) -> None:
        """Notes a request that bypasses pacing. It competes for the loop, so no flow is alone right now."""
        self._shared_at = now

    def free_lane(self, flow: Flow, now: float) -> Lane | None:
        """Returns a lane in which a flow may run a step now, or None if the request has to `wait`."""
        if self._quick.free_at <= now and flow.is_light(now):
            return self._quick
        if self.main.free_at <= now and not self.waiting and self._resumed is None:
            return self.main
        return None

    def charge(self, flow: Flow, lane: Lane, began: float, now: float) -> None:
        """Charges a step that ran from `began` until `now` to its flow, its level and its lane."""
        seconds = now - began
        flow.add_usage(seconds, now)
        flow.level.add_usage(seconds, now)
        if flow is not self._last_flow:
            self._last_flow = flow
            self._shared_at = now
        is_alone = lane is self.main and now - self._shared_at > _ALONE_SECONDS
        fraction = _ALONE_FRACTION if is_alone else lane.fraction
        lane.free_at = max(lane.free_at, began - _BURST_SECONDS) + min(seconds, _STEP_SECONDS_MAX) / fraction

    def wait(self, ticket: Ticket) -> None:
        """Queues a request's next step, until `resume` returns the request."""
        flow = ticket.flow
        flow.waiting_steps.append(ticket)
        self.waiting.setdefault(flow.level, {})[flow] = None

    def stop_waiting(self, ticket: Ticket) -> None:
        """Ends a request's wait, whether the request was resumed or cancelled."""
        if ticket is self._resumed:
            self._resumed = None
        else:
            self._remove(ticket)

    @property
    def next_resume_at(self) -> float | None:
        """When to call `resume`. None if no step waits, or if a resumed request has yet to run its step."""
        return self.main.free_at if self.waiting and self._resumed is None else None

    def resume(self, now: float) -> Ticket:
        """Returns the waiting request that runs next.

        It picks the level with the lowest recent usage per nominal seat, and in that level the flow with the
        lowest recent usage.
        """
        level = min(self.waiting, key=lambda each: each.recent_usage(now) / (each.limits.nominal or 1))
        flow = min(self.waiting[level], key=lambda each: each.recent_usage(now))
        self._resumed = ticket = flow.waiting_steps[0]
        self._remove(ticket)
        return ticket

    def _remove(self, ticket: Ticket) -> None:
        flow = ticket.flow
        flow.waiting_steps.remove(ticket)
        if not flow.waiting_steps:
            flows = self.waiting[flow.level]
            del flows[flow]
            if not flows:
                del self.waiting[flow.level]
