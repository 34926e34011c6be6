"""Builds one pod's status, and decides when to report it to the master.

Changes are reported at once, except that the Pending status of a starting pod is held back briefly. Most pods
are running by then, which saves the master a write.
"""

import asyncio
from typing import TYPE_CHECKING

from orchestra.objects.nodes.disk_failure import DISK_FAILURE
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import is_static
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.node.operations import OPERATIONS
from orchestra_agent.pod_model.lifecycle.states import PodState
from orchestra_agent.pod_model.lifecycle.status import StatusFacts, is_preparing, status_of
from orchestra_agent.pods.context import WorkerContext
from orchestra_agent.pods.sandboxes.network_attachment import NetworkAttachment

if TYPE_CHECKING:
    from orchestra_agent.pods.devices import PodDevices

# How long the status of a starting pod is held back.
_PENDING_DELAY_S = 0.15
# When many pods start at once, the delay grows by this time for each other pod, up to the maximum.
_DELAY_PER_OTHER_POD_S = 0.03
_EXTRA_DELAY_MAX_S = 3.0


def _mark_killed(status: core.PodStatus) -> None:
    status.phase = "Failed"
    status.reason = DISK_FAILURE
    for condition in status.conditions:
        if condition.type in ("Ready", "ContainersReady"):
            condition.status = "False"


class StatusReporter:
    """Reports the status of one pod to the master."""

    def __init__(
        self,
        pod: core.Pod,
        state: PodState,
        network: NetworkAttachment,
        context: WorkerContext,
        devices: "PodDevices | None",
    ) -> None:
        # The pod's newest manifest.
        self.pod = pod
        self._state = state
        self._network = network
        self._context = context
        self._devices = devices
        # The status that was built last.
        self._status = core.PodStatus()
        self._status.CopyFrom(pod.status)
        # Whether the pod counts as finished, although a failed disk may hide the end of its containers.
        self.is_abandoned = False
        # The timer of a report that is being held back.
        self._timer: asyncio.TimerHandle | None = None

    def build(self, *, finished: bool = False) -> wire.PodReport:
        """Builds a report with the current status.

        `finished` tells the master that the pod's processes have ended and its resources are released, so
        that a deleted pod can be removed from the API.
        """
        meta = self.pod.metadata
        # In Orchestra, a container's status also lists its listening ports. They can differ from the spec's.
        facts = StatusFacts(
            self._context.node.address, self._network.ports, self._context.why_unseen(meta.uid)
        )
        before = self._status
        self._status = status_of(self._state, self.pod, facts, before, self._context.clock.wall_ns())
        OPERATIONS.count_terminations(before, self._status)
        if self._devices is not None:
            for container in self._status.containerStatuses:
                container.allocatedResourcesStatus.extend(self._devices.health_of(container.name))
        if self.is_abandoned and self._status.phase not in FINISHED:
            _mark_killed(self._status)
        return wire.PodReport(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            status=self._status,
            finished=finished or self.is_abandoned,
            # The master needs a static pod's manifest in order to create its mirror pod.
            manifest=self.pod if is_static(self.pod) else None,
        )

    def has_new_device_health(self) -> bool:
        """Whether the health of the pod's devices differs from that in the last report."""
        return self._devices is not None and any(
            each.allocatedResourcesStatus[:] != self._devices.health_of(each.name)
            for each in self._status.containerStatuses
        )

    def send(self) -> None:
        """Reports the status at once, or after a delay if the pod is Pending and nothing has failed."""
        if not is_preparing(self._state):
            self.send_now()
        elif self._timer is None:
            self._context.delayed_reports.add(self.pod.metadata.uid)
            self._timer = asyncio.get_running_loop().call_later(_PENDING_DELAY_S, self._extend_delay)

    def _extend_delay(self) -> None:
        seconds = min((len(self._context.delayed_reports) - 1) * _DELAY_PER_OTHER_POD_S, _EXTRA_DELAY_MAX_S)
        self._timer = asyncio.get_running_loop().call_later(seconds, self.send_now)

    def cancel(self) -> None:
        """Cancels a report that is being held back."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._context.delayed_reports.discard(self.pod.metadata.uid)

    def send_now(self) -> None:
        self.cancel()
        self._context.reporter.report(self.build())
