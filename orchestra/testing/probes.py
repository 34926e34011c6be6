"""A traffic probe of a test cluster, on the cluster's event loop."""

import asyncio
from typing import Final

from orchestra.client.probing import run_probe
from orchestra.objects.probe_traffic import Traffic, TrafficCounter
from orchestra.testing.errors import ClusterError
from orchestra.testing.relays import Ways, connect

# How long a Service may take to answer its first request.
_START_SECONDS: Final = 30.0
_START_INTERVAL_SECONDS: Final = 0.05


class RunningProbe:
    """Requests `path` from a Service, or with "" only connects."""

    def __init__(self, service: str, ways: Ways, path: str, interval: float, timeout: float) -> None:
        self.service = service
        self._ways = ways
        self._path = path
        self._interval = interval
        self._timeout = timeout
        self._counter = TrafficCounter()
        self._stop = asyncio.Event()
        self._started = 0.0
        self._task: asyncio.Task[Traffic] | None = None
        # The node through which each request in flight goes.
        self._in_flight: dict[asyncio.Task[object], str] = {}

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        ways = self._ways()
        task = asyncio.current_task()
        if ways and task is not None:
            self._in_flight[task] = ways[0].machine
            task.add_done_callback(self._in_flight.pop)
        _, connection = await connect(ways)
        return await asyncio.open_connection(sock=connection)

    def requests_through(self, machine: str) -> list[asyncio.Task[object]]:
        return [task for task, name in self._in_flight.items() if name == machine]

    async def _run(self, counter: TrafficCounter, interval: float, stop: asyncio.Event) -> Traffic:
        return await run_probe(
            self._connect, counter, host=self.service, path=self._path, interval=interval,
            timeout=self._timeout, stop=stop,
        )  # fmt: skip

    async def start(self) -> None:
        """Starts to count once the Service answers, which is no outage yet. Raises: ClusterError."""
        loop = asyncio.get_running_loop()
        warm_up = TrafficCounter()
        answered = asyncio.Event()
        began = loop.time()
        task = asyncio.create_task(self._run(warm_up, _START_INTERVAL_SECONDS, answered))
        try:
            while not task.done():
                traffic = warm_up.traffic(loop.time() - began)
                if traffic.requests > traffic.failed:
                    break
                if traffic.duration > _START_SECONDS:
                    raise ClusterError(f"service/{self.service} does not answer: {traffic}")
                await asyncio.sleep(_START_INTERVAL_SECONDS / 5)
        finally:
            answered.set()
            await task
        self._started = loop.time()
        self._task = asyncio.create_task(self._run(self._counter, self._interval, self._stop))

    async def stop(self) -> None:
        self._stop.set()
        if self._task is not None:
            await self._task

    async def traffic(self) -> Traffic:
        """Returns the results so far."""
        if self._task is not None and self._task.done():
            return self._task.result()
        return self._counter.traffic(asyncio.get_running_loop().time() - self._started)
