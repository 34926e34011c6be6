"""Times API calls beside whatever else the cluster does.

Calls begin by the clock, and not when the one before has ended. Otherwise a stall would count as one slow call.
"""

import asyncio
import contextlib
import itertools
import random
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Coroutine, Sequence
from typing import Any

from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.scale import workload
from scripts.benchmarks.scale.api import Api, CallFailed
from scripts.benchmarks.scale.filling import PROBES
from scripts.benchmarks.scale.progress import say

# The time between two probe pods.
_POD_SECONDS = 0.2
# No call begins while those of so many seconds are under way. More would only keep a slow server from recovering.
_BACKLOG_SECONDS = 4.0
# Each of three masters gets each of the five kinds of lists.
_WARM_UP_ROUNDS = 15


class Latencies:
    """The times of each kind of call. One that has failed counts with the time until then."""

    def __init__(self, api: Api, applications: Sequence[workload.Application], nodes: int) -> None:
        self._api = api
        self._applications = applications
        self._nodes = nodes
        self._random = random.Random(0)
        self._taken: defaultdict[str, list[float]] = defaultdict(list)
        self._failed: Counter[str] = Counter()
        self._skipped = 0

    async def _time(self, call: str, method: str, path: str, body: workload.Manifest | None = None) -> bool:
        began = time.perf_counter()
        try:
            await self._api.call(method, path, body)
        except CallFailed as error:
            say(f"a timed call has failed: {error}")
            self._failed[call] += 1
            return False
        finally:
            self._taken[call].append((time.perf_counter() - began) * 1000)
        return True

    async def _pod(self, _: int) -> None:
        """Creates, reads, changes and deletes a pod."""
        pods = f"/api/v1/namespaces/{PROBES}/pods"
        name = f"probe-{time.time_ns()}"
        pod = workload.pod({"app": "probe"})
        pod["metadata"]["name"] = name
        if await self._time("create", "POST", pods, pod):
            await self._time("get", "GET", f"{pods}/{name}")
            await self._time("patch", "PATCH", f"{pods}/{name}", {"metadata": {"labels": {"seen": "yes"}}})
            await self._time("delete", "DELETE", f"{pods}/{name}?gracePeriodSeconds=0")

    async def _list(self, number: int) -> None:
        chosen = self._random.choice(self._applications)
        node = self._random.randrange(self._nodes)
        pods = f"/api/v1/namespaces/{chosen.namespace}/pods"
        lists = {
            "list_namespace": pods,
            "list_by_label": f"{pods}?labelSelector=app={chosen.name}",
            "list_by_node": f"/api/v1/pods?fieldSelector=spec.nodeName=sim-{node}",
            "first_page_pods": "/api/v1/pods?limit=500",
            "first_page_nodes": "/api/v1/nodes?limit=500",
        }
        call, path = list(lists.items())[number % len(lists)]
        await self._time(call, "GET", path)

    async def warm_up(self) -> Figure:
        """Makes the first calls, for which servers load code and build an index. Returns the slowest."""
        for number in range(_WARM_UP_ROUNDS):
            await self._pod(number)
            await self._list(number)
        slowest, call = max((max(taken), call) for call, taken in self._taken.items())
        self._taken.clear()
        self._failed.clear()
        return Figure("api_slowest_first_call_ms", slowest, "ms", notes={"call": call})

    @contextlib.asynccontextmanager
    async def measuring(self, lists_per_s: float) -> AsyncIterator[None]:
        """Makes API calls during the block, and waits at its end for the calls that are still running."""

        async def repeat(seconds: float, call: Callable[[int], Coroutine[Any, Any, None]]) -> None:
            under_way: set[asyncio.Task[None]] = set()
            for number in itertools.count():
                if len(under_way) * seconds < _BACKLOG_SECONDS:
                    task = tasks.create_task(call(number))
                    under_way.add(task)
                    task.add_done_callback(under_way.discard)
                else:
                    self._skipped += 1
                await asyncio.sleep(seconds)

        async with asyncio.TaskGroup() as tasks:
            clocks = [
                tasks.create_task(repeat(_POD_SECONDS, self._pod)),
                tasks.create_task(repeat(1 / lists_per_s, self._list)),
            ]
            yield
            for each in clocks:
                each.cancel()

    def figures(self) -> list[Figure]:
        """One figure for each kind of call."""
        found = []
        for call, taken in sorted(self._taken.items()):
            found.append(latency(f"api_{call}_ms", taken))
            found[-1].notes.update(max=round(max(taken)), failed=self._failed[call])
        if self._skipped:
            found.append(Figure("api_skipped_for_backlog", self._skipped, "probes"))
        return found
