"""Passes reports about the use of Services to the scale-to-zero controller.

A use of a Service wakes its workload, or keeps it from being scaled down. An agent reports a use when a
client connects to the Service of a workload with zero replicas. That client waits until a pod is ready. The
API server reports a use when it proxies a request or a stream.

Controllers must not import the hub, so the hub and the controller share one `ServiceUse` and each set their
callbacks on it.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Protocol

from orchestra.control.controllers.network.sleeping_workloads import ScaleToZeroIndex
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core


class SurveyOutbox(Protocol):
    """The queue of messages to one agent."""

    def send(self, message: agent.MasterMessage) -> None:
        """Queues a message."""
        ...

    def applied(self) -> Awaitable[None]:
        """Completes when the agent has applied all updates up to this call, or its session has ended."""
        ...


class ServiceUse:
    """Connects the hub and the API with the scale-to-zero controller.

    The `target` of a use is either `NAMESPACE/NAME` of a Service, or the uid of a workload.
    """

    def __init__(self, scale_to_zero_index: ScaleToZeroIndex | None = None) -> None:
        self._scale_to_zero_index = scale_to_zero_index
        # The hub sets this event when this master stops being the leader.
        self.closed = asyncio.Event()
        # Provided by the hub. Returns, by node name, the outboxes of the agents that have finished the
        # initial sync of their session.
        self.agent_outboxes: Callable[[], Mapping[str, SurveyOutbox]] = dict
        # Provided by the hub. In a large cluster, the hub delays updates to limit their rate. This returns
        # the longest such delay, or 0. A survey waits until the agents have applied all earlier updates, so
        # the controller adds this delay to the survey's timeout.
        self.delay_ms: Callable[[], int] = lambda: 0
        # Provided by the controller. The hub calls it with a node's report of idle times, or with None when
        # the node's session ends.
        self.on_report: Callable[[str, agent.IdleReport | None], None] = lambda node, report: None
        # The number of requests in progress, by target.
        self._open_requests: Counter[str] = Counter()

    def record_use(self, target: str) -> None:
        """Wakes the target's workloads, and resets their idle time to zero."""
        if self._scale_to_zero_index is not None:
            self._scale_to_zero_index.record_use(target)

    def has_open_request(self, target: str) -> bool:
        """Whether a `using` block for the target is open, as during a proxied request."""
        return target in self._open_requests

    def using_pod(self, pod: core.Pod) -> AbstractContextManager[None]:
        """Keeps a pod's workload awake while the block runs."""
        entry = None if self._scale_to_zero_index is None else self._scale_to_zero_index.owner_of_pod(pod)
        return nullcontext() if entry is None else self.using(entry.workload.metadata.uid)

    @contextmanager
    def using(self, target: str) -> Iterator[None]:
        """Wakes the target's workloads, and keeps them awake while the block runs."""
        self._open_requests[target] += 1
        self.record_use(target)
        try:
            yield
        finally:
            self._open_requests[target] -= 1
            if not self._open_requests[target]:
                del self._open_requests[target]
            self.record_use(target)
