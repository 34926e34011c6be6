"""Tells agents which of their pods are drained, so that they may stop them."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.agents.feeds.drains import Drains
from orchestra.control.agents.sessions import Sessions
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# How many pods are announced in one turn of the loop.
_AT_ONCE: Final = 128
# It stands for the agents that have yet to connect. No node has this name.
_ABSENT: Final = ""


class DrainNotifier:
    """Sends what `drains` decides, and runs its deadlines with one timer, set only while a pod waits.

    `delay_ms` is `Rounds.delay_ms`.
    """

    def __init__(self, sessions: Sessions, clock: Clock, delay_ms: Callable[[], int]) -> None:
        self.drains = Drains()
        self._sessions = sessions
        self._clock = clock
        self._delay_ms = delay_ms
        self._unsent: deque[tuple[str, str]] = deque()
        self._timer: asyncio.TimerHandle | None = None
        self._arrival: asyncio.TimerHandle | None = None
        self._stopped = False

    def lead(self) -> None:
        """Lets pods wait for the agents of a large cluster, which take some time to find a new leader."""
        if delay_ms := self._delay_ms():
            self.drains.session_opened(_ABSENT)
            self._arrival = asyncio.get_running_loop().call_later(
                delay_ms / 1000, lambda: self.notify(self.drains.session_closed(_ABSENT))
            )

    def stop(self) -> None:
        """Cancels the timers for good."""
        self._stopped = True
        for timer in filter(None, (self._timer, self._arrival)):
            timer.cancel()

    def notify(self, drained: list[tuple[str, str]]) -> None:
        """Sends Drained to each pod's agent, if it is connected."""
        is_sending = bool(self._unsent)
        self._unsent.extend(drained)
        if drained and not is_sending:
            self._send()

    def _send(self) -> None:
        if len(self._unsent) > _AT_ONCE:
            asyncio.get_running_loop().call_soon(self._send)
        for _ in range(min(_AT_ONCE, len(self._unsent))):
            node, uid = self._unsent.popleft()
            session = self._sessions.get(node)
            if session is not None:
                session.outbox.send(agent.MasterMessage(drained=agent.Drained(uid=uid)))

    def pod_stopping(self, pod: core.Pod, *, until_deadline: bool, slice_due: bool) -> None:
        """Begins the drain of a pod that is being deleted. `Drains.pod_stopping` explains the flags."""
        now_ns = self._clock.monotonic_ns()
        delay_ns = self._delay_ms() * NS_PER_MS
        self.notify(
            self.drains.pod_stopping(
                pod.spec.nodeName,
                pod.metadata.uid,
                now_ns,
                until_deadline=until_deadline,
                slice_due=slice_due,
                delay_ns=delay_ns,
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
