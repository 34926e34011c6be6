"""Per-caller limits on the request rate and on open streams, so that one caller cannot starve the others.

Every API call counts against one or two "budgets". A budget is a named token bucket and a count of open
streams. Each user has one, and the ServiceAccounts of a namespace also share one.
"""

import math
from collections import Counter
from typing import Final, NamedTuple

from orchestra.base.errors import TooManyRequests
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX, User

# A burst may have as many requests as the rate allows in this time.
BURST_SECONDS: Final = 2
# An agent may always make this many requests per second and open this many streams, even if the configured
# limits are lower. It needs more than other callers, because it acts for all its pods.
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
        self._streams: Counter[str] = Counter()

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
                not_done=True,
            )
        self._refilled_at[name] = refilled_at
        if len(self._refilled_at) > self._sweep_at:
            self._refilled_at = {name: at for name, at in self._refilled_at.items() if at > now}
            self._sweep_at = max(_SWEEP_SIZE_MIN, 2 * len(self._refilled_at))

    def open_stream(self, user: User) -> None:
        """Counts a stream as open until `close_stream` is called. Raises: TooManyRequests."""
        for name, limit in _budgets(user, self.limits.streams):
            if self._streams[name] >= limit:
                raise TooManyRequests(
                    f'"{name}" already has {limit} watches and streams open: close some, or raise the '
                    "master's --caller-streams",
                    retry_after_ms=1000,
                )
        self._streams.update(_budget_names(user))

    def close_stream(self, user: User) -> None:
        for name in _budget_names(user):
            self._streams[name] -= 1
            if not self._streams[name]:
                del self._streams[name]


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
    return ((user.name, max(limit, _NODE_LIMIT_MIN) if user.node else limit),)
