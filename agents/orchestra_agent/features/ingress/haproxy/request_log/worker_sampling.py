"""Tells a running HAProxy worker process which routes to sample, and reads the counters of their requests.

`sampling.py` explains the design.
"""

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Callable, Set
from typing import Final

from orchestra_agent.features.ingress.haproxy.request_log.labels import label_text_of
from orchestra_agent.features.ingress.haproxy.request_log.sampling import BUSY_MAP, TABLE

_ENTRY: Final = re.compile(r" key=(\d+) .* http_req_cnt=(\d+)")
# HAProxy's counters wrap around at this value.
_COUNTER_RANGE: Final = 2**32


class WorkerSampling:
    """The map of busy routes and the stick table of one worker process. All methods raise OSError.

    `ask` sends a command to that worker, and returns the reply.
    """

    def __init__(self, ask: Callable[[str], Awaitable[str]]) -> None:
        self._ask = ask
        self._lock = asyncio.Lock()
        # The suffixes that are in the map.
        self._busy: Set[str] = frozenset()
        # The key in the table of each suffix that has ever been in the map.
        self._keys: dict[str, int] = {}
        self._first_key = 1
        # The table's counters when they were last read, by their keys.
        self._counters: dict[int, int] = {}

    async def reset(self) -> None:
        """Empties the map that an earlier agent has left, and avoids that agent's keys in the table."""
        await self._ask(f"clear map {BUSY_MAP}")
        self._first_key = max(await self._read_table(), default=0) + 1

    async def update(self, busy: Set[str]) -> Counter[str]:
        """Replaces the map's suffixes. Returns the requests counted since the last call, by label text."""
        async with self._lock:
            if not busy and not self._busy:
                return Counter()
            for suffix in self._busy - busy:
                await self._ask(f"del map {BUSY_MAP} {suffix}")
            for suffix in busy - self._busy:
                key = self._keys.setdefault(suffix, self._first_key + len(self._keys))
                await self._ask(f"add map {BUSY_MAP} {suffix} {key}")
            self._busy = busy
            return self._new_requests(await self._read_table())

    async def _read_table(self) -> dict[int, int]:
        reply = await self._ask(f"show table {TABLE}")
        return {int(key): int(value) for key, value in _ENTRY.findall(reply)}

    def _new_requests(self, counters: dict[int, int]) -> Counter[str]:
        requests: Counter[str] = Counter()
        for suffix, key in self._keys.items():
            if key in counters:
                increase = (counters[key] - self._counters.get(key, 0)) % _COUNTER_RANGE
                # A counter that has gone back belongs to a new entry: a stopping worker empties its tables.
                is_new = increase >= _COUNTER_RANGE // 2
                requests[label_text_of(suffix)] += counters[key] if is_new else increase
        self._counters = counters
        return requests
