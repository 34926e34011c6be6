"""Bounds on each caller, so that one cannot starve the others."""

import math
from collections import Counter
from typing import Final, NamedTuple

from orchestra.base.errors import TooManyRequests
from orchestra.security.auth.model import SERVICE_ACCOUNT_PREFIX, User

# A caller may save up the requests of this many seconds.
BURST_SECONDS: Final = 2
# An agent makes a call for each log, command and token of its pods.
_NODE_CALLS: Final = 4096
# Anyone with `edit` can make ServiceAccounts. Those of a namespace together count as this many callers.
_ACCOUNTS: Final = 4
_CALLERS_MIN: Final = 1024


class CallerLimits(NamedTuple):
    """For each caller, at each master; 0 for no limit. Superusers have none.

    streams: watches, logs and commands at a time. objects: of one kind in one namespace, and replicas.
    """

    requests_per_second: int = 200
    streams: int = 512
    objects: int = 5000


class Usage:
    """Counts each caller's requests and streams. Bound: about twice the callers of the last seconds."""

    def __init__(self, limits: CallerLimits) -> None:
        self.limits = limits
        # When each caller's requests so far are paid off.
        self._paid_at: dict[str, float] = {}
        self._sweep_at = _CALLERS_MIN
        self._streams: Counter[str] = Counter()

    def request(self, user: User, now: float) -> None:
        """Counts a request. now: monotonic seconds. Raises: TooManyRequests."""
        for name, rate in _budgets(user, self.limits.requests_per_second):
            self._charge(name, rate, now)

    def _charge(self, name: str, rate: int, now: float) -> None:
        paid_at = max(self._paid_at.get(name, now), now) + 1 / rate
        if (early := paid_at - now - BURST_SECONDS) > 0:
            raise TooManyRequests(
                f'"{name}" makes more than {rate} requests a second: slow down, or raise the '
                "master's --caller-requests",
                retry_after_ms=math.ceil(early * 1000),
                not_done=True,
            )
        self._paid_at[name] = paid_at
        if len(self._paid_at) > self._sweep_at:
            self._paid_at = {name: at for name, at in self._paid_at.items() if at > now}
            self._sweep_at = max(_CALLERS_MIN, 2 * len(self._paid_at))

    def opened(self, user: User) -> None:
        """Counts a stream, until `closed`. Raises: TooManyRequests."""
        for name, limit in _budgets(user, self.limits.streams):
            if self._streams[name] >= limit:
                raise TooManyRequests(
                    f'"{name}" already has {limit} watches and streams open: close some, or raise the '
                    "master's --caller-streams",
                    retry_after_ms=1000,
                )
        self._streams.update(_accounts(user))

    def closed(self, user: User) -> None:
        """A stream has ended."""
        for name in _accounts(user):
            self._streams[name] -= 1
            if not self._streams[name]:
                del self._streams[name]


def _accounts(user: User) -> list[str]:
    """The names of a user's budgets. Streams count without a limit too: a reload may set one."""
    return [name for name, _ in _budgets(user, 1)]


def _budgets(user: User, limit: int) -> tuple[tuple[str, int], ...]:
    """What a user's calls count against: names, with their limits."""
    if not limit or user.is_superuser:
        return ()
    if user.name.startswith(SERVICE_ACCOUNT_PREFIX):
        return (user.name, limit), (user.name.rpartition(":")[0] + ":*", limit * _ACCOUNTS)
    return ((user.name, max(limit, _NODE_CALLS) if user.node else limit),)
