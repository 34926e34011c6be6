"""The state of priority levels, flows and requests, which seats and pacing share. Times are in seconds."""

import math
from collections import Counter, deque
from typing import Any, Final, NamedTuple

from orchestra.pb import flowcontrol

# As many as kube-apiserver has by default.
SEATS: Final = 600
# However large the numbers of a level are, it queues no more requests.
_QUEUED_MAX: Final = 10_000
# A flow that has lately used less than this part of the loop's time is light.
_LIGHT: Final = 0.1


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
