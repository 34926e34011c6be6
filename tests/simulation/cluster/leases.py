"""The lease of a simulated node for pods that must never run twice, kept by its spawner."""

import asyncio
from typing import TYPE_CHECKING

from orchestra.objects.pods.fencing import needs_lease
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.registration import Registration
from orchestra_agent.pod_model.lifecycle import events

if TYPE_CHECKING:
    from tests.simulation.cluster.node import Node
    from tests.simulation.cluster.pods import ModelPod

LOOK_SECONDS = 0.05


class Lease:
    """The lease of a machine from boot to shutdown, across restarts of its agent. Starts with the first such
    pod.
    """

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._clock = node.clock
        self._until_ns = 0
        self._waiting: list[ModelPod] = []
        self._looks = False

    def registration(self) -> Registration:
        """For the session of a new agent process."""
        registration = Registration(self._clock.monotonic_ns)
        registration.lease_until_ns = self._until_ns
        return registration

    def admit(self, pod: "ModelPod") -> None:
        """Starts a pod once there is a lease."""
        self._waiting.append(pod)
        if not self._looks:
            self._looks = True
            assert self._node.process is not None
            self._node.process.start(self._look(), "lease")

    async def _look(self) -> None:
        while True:
            session: MasterSession | None = self._node.session
            if session is not None:
                if not session.registration.lease_wanted:
                    session.request_lease()
                self._until_ns = max(self._until_ns, session.registration.lease_until_ns)
            if self._clock.monotonic_ns() < self._until_ns:
                waiting, self._waiting = self._waiting, []
                for pod in waiting:
                    pod.do(pod.machine.begin(pod.now()))
            else:
                for pod in list(self._node.pods.values()):
                    if needs_lease(pod.pod) and pod not in self._waiting:
                        self._end(pod)
            await asyncio.sleep(LOOK_SECONDS)

    @staticmethod
    def _end(pod: "ModelPod") -> None:
        pod.step(events.PodFailed("LeaseLost", "no master"))
        for container, run in list(pod.running):
            pod.exit(container, run, 137, 9)
