"""What the leader hears of the use of Services whose pods may sleep, from agents and from masters."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

from orchestra.pb import agent_v1_pb2 as agent


class Line(Protocol):
    """The way to one agent."""

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message."""
        ...

    def applied(self) -> Awaitable[None]:
        """Returns once the agent has applied all orders so far, or its session is over."""
        ...


class ServiceUse:
    """Stands between the hub and the controller, which do not know each other. Services are NAMESPACE/NAME.

    want: is called with a Service whose pods are needed now.
    """

    def __init__(self, want: Callable[[str], None] = lambda service: None) -> None:
        self.want = want
        # The hub sets this. It returns the agents that have applied their first orders, by node.
        self.lines: Callable[[], Mapping[str, Line]] = dict
        # The controller sets this. It is called with a node and its answer, or None when its session ends.
        self.on_report: Callable[[str, agent.IdleReport | None], None] = lambda node, report: None
        self._open: Counter[str] = Counter()

    def is_open(self, service: str) -> bool:
        """Whether a request passes through a master to the Service now."""
        return service in self._open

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
