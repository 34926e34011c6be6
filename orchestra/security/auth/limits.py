"""Bounds on each caller, so that one cannot starve the others."""

import math
from collections import Counter
from collections.abc import Mapping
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


class Charges:
    """What callers have used at some processes of a master, by the names of their budgets."""

    def __init__(self) -> None:
        # The time that it takes to pay their requests off.
        self.seconds: dict[str, float] = {}
        # The streams that they have opened, less those that they have closed.
        self.streams: dict[str, int] = {}

    def add(self, other: "Charges") -> None:
        """Adds other charges to these."""
        for name, seconds in other.seconds.items():
            self.seconds[name] = self.seconds.get(name, 0) + seconds
        self.add_streams(other.streams)

    def add_streams(self, streams: Mapping[str, int], sign: int = 1) -> None:
        """Adds streams, or takes them away if `sign` is -1."""
        _add_counts(self.streams, streams, sign)


def _add_counts(counts: dict[str, int], more: Mapping[str, int], sign: int = 1) -> None:
    for name, count in more.items():
        if total := counts.pop(name, 0) + sign * count:
            counts[name] = total


class Usage:
    """Counts each caller's requests and streams. Bound: about twice the callers of the last seconds."""

    def __init__(self, limits: CallerLimits) -> None:
        self.limits = limits
        # When each caller's requests so far are paid off.
        self._paid_at: dict[str, float] = {}
        self._sweep_at = _CALLERS_MIN
        self.streams: Counter[str] = Counter()
        # In a master of several processes: what has been counted here, until the others are told.
        self.unshared: Charges | None = None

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
        if self.unshared is not None:
            self.unshared.seconds[name] = self.unshared.seconds.get(name, 0) + 1 / rate
        self._owe(name, paid_at, now)

    def _owe(self, name: str, paid_at: float, now: float) -> None:
        self._paid_at[name] = paid_at
        if len(self._paid_at) > self._sweep_at:
            self._paid_at = {name: at for name, at in self._paid_at.items() if at > now}
            self._sweep_at = max(_CALLERS_MIN, 2 * len(self._paid_at))

    def opened(self, user: User) -> None:
        """Counts a stream, until `closed`. Raises: TooManyRequests."""
        for name, limit in _budgets(user, self.limits.streams):
            if self.streams[name] >= limit:
                raise TooManyRequests(
                    f'"{name}" already has {limit} watches and streams open: close some, or raise the '
                    "master's --caller-streams",
                    retry_after_ms=1000,
                )
        self._count_streams(user, 1)

    def closed(self, user: User) -> None:
        """A stream has ended."""
        self._count_streams(user, -1)

    def _count_streams(self, user: User, change: int) -> None:
        changes = dict.fromkeys(_accounts(user), change)
        _add_counts(self.streams, changes)
        if self.unshared is not None:
            self.unshared.add_streams(changes)

    def take_unshared(self) -> Charges:
        """Returns what has been counted here since the last call."""
        charges, self.unshared = self.unshared or Charges(), Charges()
        return charges

    def add(self, charges: Charges, now: float) -> None:
        """Counts what other processes have let pass."""
        for name, seconds in charges.seconds.items():
            self._owe(name, max(self._paid_at.get(name, now), now) + seconds, now)
        _add_counts(self.streams, charges.streams)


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
