"""What the leader hears of the use of Services whose pods may sleep, from agents and from masters."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Protocol

from orchestra.control.controllers.network.sleeping_workloads import Sleepers
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


class Line(Protocol):
    """The way to one agent."""

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message."""
        ...

    def applied(self) -> Awaitable[None]:
        """Ends once the agent has applied all orders up to this call, or its session is over."""
        ...


class ServiceUse:
    """Stands between the hub and the controller of sleep. Services are NAMESPACE/NAME."""

    def __init__(self, sleepers: Sleepers | None = None) -> None:
        self._sleepers = sleepers
        # The hub sets it when this master stops leading.
        self.closed = asyncio.Event()
        # The hub sets this. It returns the agents that have applied their first orders, by node.
        self.lines: Callable[[], Mapping[str, Line]] = dict
        # The hub sets this. It returns how much later than in a small cluster agents may get a change.
        self.delay_ms: Callable[[], int] = lambda: 0
        # The controller sets this. It is called with a node and its answer, or None when its session ends.
        self.on_report: Callable[[str, agent.IdleReport | None], None] = lambda node, report: None
        self._open: Counter[str] = Counter()

    def want(self, used: str) -> None:
        """Wakes the workloads behind a Service, or the one with this uid, and restarts their idle time."""
        if self._sleepers is not None:
            self._sleepers.want(used)

    def is_open(self, used: str) -> bool:
        """Whether a request passes through a master now, to a Service or to the workload with this uid."""
        return used in self._open

    def using_pod(self, pod: core.Pod) -> AbstractContextManager[None]:
        """Keeps a pod's workload awake while the block runs."""
        sleeper = None if self._sleepers is None else self._sleepers.of_pod(pod)
        return nullcontext() if sleeper is None else self.using(sleeper.workload.metadata.uid)

    @contextmanager
    def using(self, service: str) -> Iterator[None]:
        """Wakes a Service's workloads, and keeps them awake while the block runs."""
        self._open[service] += 1
        self.want(service)
        try:
            yield
        finally:
            self._open[service] -= 1
            if not self._open[service]:
                del self._open[service]
            self.want(service)
