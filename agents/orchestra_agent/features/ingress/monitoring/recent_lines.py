"""Keeps the latest log lines of each route, for `orchestra logs ingress/NAME`.

The log of the proxy's pod mixes the lines of all tenants, in a format that need not name their routes. These
copies are sorted by HAProxy's own record of each request, so no text in a request can put a line into another
route's log.
"""

import heapq
from collections import deque
from collections.abc import Container
from itertools import takewhile
from typing import Final, NamedTuple

ROUTE_BYTES_MAX: Final = 256 << 10
TOTAL_BYTES_MAX: Final = 4 << 20
# About what Python needs for a line besides its text.
_OVERHEAD_BYTES: Final = 130
# About what an empty `deque` needs.
_ROUTE_OVERHEAD_BYTES: Final = 700


class Line(NamedTuple):
    """A line without its line break."""

    # When the agent got it, in nanoseconds since the Unix epoch. It is greater for each later line.
    time_ns: int
    text: bytes


class RecentLines:
    """The lines by route, which is named as KIND/NAMESPACE/NAME."""

    def __init__(self) -> None:
        # The oldest first.
        self._lines: dict[str, deque[Line]] = {}
        # The memory of each route's lines in bytes, and the sum. A route without lines has no entry.
        self._sizes: dict[str, int] = {}
        self._total_size = 0
        # The time of the newest line of any route.
        self.newest_ns = 0

    def add(self, route: str, text: bytes, now_ns: int) -> None:
        """Appends a line, and drops old ones to stay within the limits."""
        self.newest_ns = max(now_ns, self.newest_ns + 1)
        size = len(text) + _OVERHEAD_BYTES
        if route not in self._lines:
            self._lines[route] = deque()
            size += _ROUTE_OVERHEAD_BYTES
        self._lines[route].append(Line(self.newest_ns, text))
        self._sizes[route] = self._sizes.get(route, 0) + size
        self._total_size += size
        self._shorten(route, ROUTE_BYTES_MAX)
        if self._total_size > TOTAL_BYTES_MAX:
            self._make_room()

    def _make_room(self) -> None:
        """Halves the largest logs, so that busy routes cannot displace the lines of a quiet one.

        It frees an eighth of the memory at once, because it has to look at all routes.
        """
        largest_first = [(-size, route) for route, size in self._sizes.items()]
        heapq.heapify(largest_first)
        while self._total_size > TOTAL_BYTES_MAX * 7 // 8:
            _, route = heapq.heappop(largest_first)
            self._shorten(route, self._sizes[route] // 2)
            if route in self._sizes:
                heapq.heappush(largest_first, (-self._sizes[route], route))

    def after(self, route: str, time_ns: int) -> list[Line]:
        """Returns a route's lines that are newer than a time, the oldest first."""
        newest_first = reversed(self._lines.get(route, ()))
        return list(takewhile(lambda line: line.time_ns > time_ns, newest_first))[::-1]

    def keep_only(self, routes: Container[str]) -> None:
        """Forgets all other routes."""
        for route in [route for route in self._lines if route not in routes]:
            self._forget(route)

    def _forget(self, route: str) -> None:
        del self._lines[route]
        self._total_size -= self._sizes.pop(route)

    def _shorten(self, route: str, bytes_max: int) -> None:
        lines = self._lines[route]
        while lines and self._sizes[route] > bytes_max:
            size = len(lines.popleft().text) + _OVERHEAD_BYTES
            self._sizes[route] -= size
            self._total_size -= size
        if not lines:
            self._forget(route)
