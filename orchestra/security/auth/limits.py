"""Per-caller limits on the request rate and on open streams, so that one caller cannot starve the others.

`access/filters/gate.py` counts every API call here, against one or two "budgets". A budget is a named token
bucket and a count of open streams. Each user has one, and the ServiceAccounts of a namespace also share one.

A master (control plane server) may serve its API from several processes. They send each other their counts as
`Charges`, so that the limits apply to the master as a whole.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.base.errors import TooManyRequests
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX, User

# A burst may have as many requests as the rate allows in this time.
BURST_SECONDS: Final = 2
# A node agent (Orchestra's kubelet) may always make this many requests per second and open this many streams,
# even if the configured limits are lower. It needs more than other callers, because it acts for all its pods.
_NODE_LIMIT_MIN: Final = 4096
# The shared budget of a namespace's ServiceAccounts is this many times the limit of one caller. Without a
# shared budget, a user with the role `edit` could avoid the limits by creating more ServiceAccounts.
_NAMESPACE_FACTOR: Final = 4
# While `CallerUsage` has at most this many token buckets, it does not remove the full ones.
_SWEEP_SIZE_MIN: Final = 1024


class CallerLimits(NamedTuple):
    """The limits for each caller at each master. 0 means no limit. Users in system:masters are exempt."""

    requests_per_second: int = 200
    # Concurrent watches, log streams and exec sessions.
    streams: int = 512
    # The most objects of one kind in one namespace, and also the most replicas of one workload. An admission
    # plugin enforces this, not this module.
    objects: int = 5000


class Charges:
    """The usage that one process of a master reports to the other processes, by the name of the budget."""

    def __init__(self) -> None:
        # The time in which the token bucket regains what the requests took: 1 / rate seconds per request.
        self.seconds: dict[str, float] = {}
        # The number of streams opened, minus the number closed.
        self.streams: dict[str, int] = {}

    def add(self, other: "Charges") -> None:
        """Adds other charges to these."""
        for name, seconds in other.seconds.items():
            self.seconds[name] = self.seconds.get(name, 0) + seconds
        self.add_streams(other.streams)

    def add_streams(self, streams: Mapping[str, int], sign: int = 1) -> None:
        """Adds stream counts, or subtracts them if `sign` is -1."""
        _add_counts(self.streams, streams, sign)


def _add_counts(counts: dict[str, int], more: Mapping[str, int], sign: int = 1) -> None:
    """Adds `sign` times `more` to `counts`, and removes the entries that become 0."""
    for name, count in more.items():
        if total := counts.pop(name, 0) + sign * count:
            counts[name] = total


class CallerUsage:
    """Counts each caller's requests and streams, and enforces the limits.

    The rate limit is the generic cell rate algorithm (GCRA), which behaves like a token bucket. A missing
    bucket counts as full, so the full ones are removed from time to time to save memory.
    """

    def __init__(self, limits: CallerLimits) -> None:
        self.limits = limits
        # By budget, the time at which its token bucket is full again. Each request adds 1 / rate seconds.
        self._refilled_at: dict[str, float] = {}
        # The size of `_refilled_at` above which the full buckets are removed.
        self._sweep_at = _SWEEP_SIZE_MIN
        # The open streams, by budget.
        self.streams: Counter[str] = Counter()
        # The usage that has not been reported to the master's other processes. None if there are no others.
        self.unshared: Charges | None = None

    def count_request(self, user: User, now: float) -> None:
        """Counts a request. `now` is in monotonic seconds. Raises: TooManyRequests."""
        for name, rate in _budgets(user, self.limits.requests_per_second):
            self._charge(name, rate, now)

    def _charge(self, name: str, rate: int, now: float) -> None:
        refilled_at = max(self._refilled_at.get(name, now), now) + 1 / rate
        wait_seconds = refilled_at - now - BURST_SECONDS
        if wait_seconds > 0:
            raise TooManyRequests(
                f'"{name}" makes more than {rate} requests a second: slow down, or raise the '
                "master's --caller-requests",
                retry_after_ms=math.ceil(wait_seconds * 1000),
                # The request had no effect, so the client may retry even a write.
                not_done=True,
            )
        if self.unshared is not None:
            self.unshared.seconds[name] = self.unshared.seconds.get(name, 0) + 1 / rate
        self._set_refill_time(name, refilled_at, now)

    def _set_refill_time(self, name: str, refilled_at: float, now: float) -> None:
        self._refilled_at[name] = refilled_at
        if len(self._refilled_at) > self._sweep_at:
            self._refilled_at = {name: at for name, at in self._refilled_at.items() if at > now}
            self._sweep_at = max(_SWEEP_SIZE_MIN, 2 * len(self._refilled_at))

    def open_stream(self, user: User) -> None:
        """Counts a stream as open until `close_stream` is called. Raises: TooManyRequests."""
        for name, limit in _budgets(user, self.limits.streams):
            if self.streams[name] >= limit:
                raise TooManyRequests(
                    f'"{name}" already has {limit} watches and streams open: close some, or raise the '
                    "master's --caller-streams",
                    retry_after_ms=1000,
                )
        self._count_streams(user, 1)

    def close_stream(self, user: User) -> None:
        """Stops counting a stream that has ended."""
        self._count_streams(user, -1)

    def _count_streams(self, user: User, change: int) -> None:
        changes = dict.fromkeys(_budget_names(user), change)
        _add_counts(self.streams, changes)
        if self.unshared is not None:
            self.unshared.add_streams(changes)

    def take_unshared(self) -> Charges:
        """Returns the usage that this process has counted since the last call."""
        charges, self.unshared = self.unshared or Charges(), Charges()
        return charges

    def add(self, charges: Charges, now: float) -> None:
        """Adds the usage that the master's other processes have reported."""
        for name, seconds in charges.seconds.items():
            self._set_refill_time(name, max(self._refilled_at.get(name, now), now) + seconds, now)
        _add_counts(self.streams, charges.streams)


def _budget_names(user: User) -> list[str]:
    """Returns the names of the budgets that count a user's streams.

    Streams are counted even while there is no limit, because a reload of the configuration may set one.
    """
    # Any limit but 0 gives the same names.
    return [name for name, _ in _budgets(user, limit=1)]


def _budgets(user: User, limit: int) -> tuple[tuple[str, int], ...]:
    """Returns the name and the limit of each budget that a user's calls count against."""
    if not limit or user.is_superuser:
        return ()
    if user.name.startswith(SERVICE_ACCOUNT_PREFIX):
        return (user.name, limit), (user.name.rpartition(":")[0] + ":*", limit * _NAMESPACE_FACTOR)
    # `user.node` is the node's name if the user is a node's agent, and otherwise "".
    return ((user.name, max(limit, _NODE_LIMIT_MIN) if user.node else limit),)
