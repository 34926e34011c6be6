"""The leases of a simulated node for pods that must never run twice, kept by its spawner."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from orchestra.aio.waiting import first_of
from orchestra.objects.pods.fencing import needs_lease, needs_long_lease
from orchestra_agent.masters.session.long_lease import LongLeaseHolder, best_candidates
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.registration import Registration
from orchestra_agent.pod_model.lifecycle import events
from orchestra_agent.runtime.contract import LongLeaseState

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
                        _kill(pod)
            await asyncio.sleep(LOOK_SECONDS)


def _kill(pod: "ModelPod") -> None:
    pod.step(events.PodFailed("LeaseLost", "no master"))
    for container, run in list(pod.running):
        pod.exit(container, run, 137, 9)


class LongLease:
    """The spawner and the network probes around the agent's real `LongLeaseHolder`, from boot to shutdown."""

    def __init__(self, node: "Node") -> None:
        self._node = node
        self._state: LongLeaseState | None = None
        self._killer: asyncio.TimerHandle | None = None
        self._waiting: list[ModelPod] = []
        self._has_news = asyncio.Event()

    def admit(self, pod: "ModelPod") -> None:
        """Starts a pod once the lease covers it."""
        self._waiting.append(pod)
        self._has_news.set()

    async def run(self, session: MasterSession) -> None:
        """The part of one agent process. Like the real agent, it starts with the first such pod."""
        while not any(needs_long_lease(each.pod) for each in self._node.pods.values()):
            self._has_news.clear()
            await self._has_news.wait()
        holder = LongLeaseHolder(session, self, self._state)
        for uid, pod in self._node.pods.items():
            if needs_long_lease(pod.pod) and pod not in self._waiting:
                holder.adopt(uid)
        await first_of(holder.run(), self._start_pods(holder.admit))

    async def _start_pods(self, admit: Callable[[str], Awaitable[None]]) -> None:
        while True:
            self._has_news.clear()
            while self._waiting:
                await admit(self._waiting[0].pod.metadata.uid)
                pod = self._waiting.pop(0)
                pod.do(pod.machine.begin(pod.now()))
            await self._has_news.wait()

    def pod_uids(self) -> list[str]:
        return [*self._node.pods, *(each.pod.metadata.uid for each in self._waiting)]

    def candidates(self) -> list[str]:
        node = self._node
        reachable = [
            name
            for name, other in node.peers.items()
            if other.up and node.reaches(name) and other.reaches(node.name)
        ]
        return best_candidates(node.name, reachable, lambda name: node.peers[name].site != node.site)

    async def ask_witnesses(self, witnesses: Sequence[str]) -> bool:
        await asyncio.sleep(0.001)
        answers = [self._ask(self._node.peers[name]) for name in witnesses]
        await asyncio.sleep(0.2 if any(answers) else 1.0)
        return any(answers)

    def _ask(self, witness: "Node") -> bool:
        if witness.session is None or witness.stopped or not self._node.reaches(witness.name):
            return False
        return witness.session.answer_as_witness() and witness.reaches(self._node.name)

    async def enforce(self, state: LongLeaseState) -> None:
        await asyncio.sleep(0.001)
        self._state = state
        if self._killer is not None:
            self._killer.cancel()
        if state.duration_ms:
            seconds = (state.kill_at_ns - self._node.clock.monotonic_ns()) / 1e9
            self._killer = self._node.loop.call_later(max(0, seconds), self._kill_pods)

    def _kill_pods(self) -> None:
        for uid, pod in list(self._node.pods.items()):
            if self._state is not None and uid in self._state.pods:
                _kill(pod)

    async def stop_pod(self, uid: str) -> None:
        if uid in self._node.pods:
            self._node.pods[uid].step(events.PodFailed("LeaseLost", "no master and no witness"))
