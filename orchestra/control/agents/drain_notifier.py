"""Tells agents which of their pods are drained, so that they may stop them."""

import asyncio

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.drains import Drains
from orchestra.control.agents.sessions import Sessions
from orchestra.objects.kinds import ApiObject
from orchestra.pb import agent_v1_pb2 as agent


class DrainNotifier:
    """Sends what `drains` decides, and runs its deadlines with one timer, set only while a pod waits."""

    def __init__(self, sessions: Sessions, clock: Clock) -> None:
        self.drains = Drains()
        self._sessions = sessions
        self._clock = clock
        self._timer: asyncio.TimerHandle | None = None
        self._stopped = False

    def stop(self) -> None:
        """Cancels the timer for good."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def notify(self, drained: list[tuple[str, str]]) -> None:
        """Sends Drained to each pod's agent, if it is connected."""
        for node, uid in drained:
            session = self._sessions.get(node)
            if session is not None:
                session.outbox.send(agent.MasterMessage(drained=agent.Drained(uid=uid)))

    def pod_stopping(self, pod: ApiObject, *, until_deadline: bool, slice_due: bool) -> None:
        """Begins the drain of a pod that is being deleted. `Drains.pod_stopping` explains the flags."""
        now_ns = self._clock.monotonic_ns()
        self.notify(
            self.drains.pod_stopping(
                pod.spec.nodeName,
                pod.metadata.uid,
                now_ns,
                until_deadline=until_deadline,
                slice_due=slice_due,
            )
        )
        self._set_timer(now_ns)

    def _set_timer(self, now_ns: int) -> None:
        if self._timer is not None or self._stopped:
            return
        deadline_ns = self.drains.next_deadline_ns()
        if deadline_ns is None:
            return
        seconds = max(0, deadline_ns - now_ns) / NS_PER_SECOND
        self._timer = asyncio.get_running_loop().call_later(seconds, self._expired)

    def _expired(self) -> None:
        self._timer = None
        now_ns = self._clock.monotonic_ns()
        self.notify(self.drains.expired(now_ns))
        self._set_timer(now_ns)
