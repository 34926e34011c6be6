"""Builds one pod's status, and decides when to report it."""

import asyncio

from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, is_preparing, status_of
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import Attachment

# The report of a starting pod waits this long. Most pods run by then, which saves the master a write.
_PENDING_REPORT_S = 0.15
# Where many pods start at once it waits longer: by this time for each of the others, up to the maximum.
_FOR_EACH_OTHER_S = 0.03
_FOR_OTHERS_MAX_S = 3.0


class StatusReporter:
    """Reports the status of one pod to the masters."""

    def __init__(self, pod: core.Pod, state: PodState, network: Attachment, context: WorkerContext) -> None:
        # The pod's newest manifest.
        self.pod = pod
        self._state = state
        self._network = network
        self._context = context
        self._status = core.PodStatus()
        self._status.CopyFrom(pod.status)
        self._pending: asyncio.TimerHandle | None = None

    def build(self, *, finished: bool = False) -> wire.PodReport:
        """The report with the current status."""
        facts = StatusFacts(self._context.node.address, self._network.ports)
        meta = self.pod.metadata
        self._status = status_of(self._state, self.pod, facts, self._status, self._context.clock.wall_ns())
        return wire.PodReport(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            status=self._status,
            finished=finished,
            manifest=self.pod if is_static(self.pod) else None,
        )

    def send(self) -> None:
        """Reports at once, or soon while the pod is starting."""
        if not is_preparing(self._state):
            self._send_now()
        elif self._pending is None:
            self._context.unreported.add(self.pod.metadata.uid)
            self._pending = asyncio.get_running_loop().call_later(_PENDING_REPORT_S, self._wait_for_others)

    def _wait_for_others(self) -> None:
        seconds = min((len(self._context.unreported) - 1) * _FOR_EACH_OTHER_S, _FOR_OTHERS_MAX_S)
        self._pending = asyncio.get_running_loop().call_later(seconds, self._send_now)

    def cancel(self) -> None:
        """Drops a report that waits."""
        if self._pending is not None:
            self._pending.cancel()
            self._pending = None
            self._context.unreported.discard(self.pod.metadata.uid)

    def _send_now(self) -> None:
        self.cancel()
        self._context.reporter.report(self.build())
