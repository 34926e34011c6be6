"""Tells an agent when a terminating pod of its node is drained, so that it may stop the pod.

`Drains` decides without I/O. This module adds the timers, and sends the Drained messages.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from orchestra.base.clock import Clock
from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.agents.feeds.drains import Drains
from orchestra.control.agents.sessions import SessionTable
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

# At most this many Drained messages are queued in one event loop iteration.
_MESSAGES_PER_ITERATION: Final = 128
# A placeholder node name that stands for all agents that have yet to connect to a new leader.
_UNCONNECTED_AGENTS: Final = ""


class DrainNotifier:
    """Sends the decisions of `Drains`, and sets a timer for the earliest deadline while any pod is draining.

    In a large cluster the leader limits the rate at which it sends changes of Services and EndpointSlices to
    the agents. `delay_ms` returns by how much that may delay a change, and 0 in a small cluster. Deadlines
    are postponed by that time, and a new leader waits equally long for the agents to connect.
    """

    def __init__(self, sessions: SessionTable, clock: Clock, delay_ms: Callable[[], int]) -> None:
        self.drains = Drains()
        self._sessions = sessions
        self._clock = clock
        self._delay_ms = delay_ms
        # The (node, pod uid) of the drained pods whose messages are not queued yet.
        self._unsent: deque[tuple[str, str]] = deque()
        # Fires at the earliest deadline of a drain.
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_ns = 0
        # Fires when a new leader stops waiting for agents that have not connected.
        self._arrival_timer: asyncio.TimerHandle | None = None
        self._stopped = False

    def start_leading(self) -> None:
        """Makes drains wait for the agents of a large cluster, which need time to find a new leader."""
        if delay_ms := self._delay_ms():
            # Register a fake agent, which never confirms anything. Drains wait for it as for a real one,
            # until `_arrival_timer` removes it.
            self.drains.session_opened(_UNCONNECTED_AGENTS)
            self._arrival_timer = asyncio.get_running_loop().call_later(
                delay_ms / 1000, lambda: self.notify(self.drains.session_closed(_UNCONNECTED_AGENTS))
            )

    def stop(self) -> None:
        """Cancels the timers permanently."""
        self._stopped = True
        for timer in filter(None, (self._timer, self._arrival_timer)):
            timer.cancel()

    def notify(self, drained: list[tuple[str, str]]) -> None:
        """Sends Drained for each (node, pod uid) to that node's agent, if it is connected."""
        is_send_scheduled = bool(self._unsent)
        self._unsent.extend(drained)
        if drained and not is_send_scheduled:
            self._send()

    def _send(self) -> None:
        if len(self._unsent) > _MESSAGES_PER_ITERATION:
            asyncio.get_running_loop().call_soon(self._send)
        for _ in range(min(_MESSAGES_PER_ITERATION, len(self._unsent))):
            node, uid = self._unsent.popleft()
            session = self._sessions.get(node)
            if session is not None:
                session.outbox.send(agent.MasterMessage(drained=agent.Drained(uid=uid)))

    def pod_stopping(self, pod: core.Pod, *, until_deadline: bool, awaits_slice: bool) -> None:
        """Begins the drain of a pod that is being deleted.

        until_deadline: do not end the drain before its deadline. This is for a pod that was terminating
            before this server became the leader: agents that have not connected yet may still route to it.
        awaits_slice: also wait for an EndpointSlice that lists the pod as terminating. This is for a ready
            pod that is in no slice yet, since a lagging EndpointSlice controller may still add it as ready.
        """
        now_ns = self._clock.monotonic_ns()
        delay_ns = self._delay_ms() * NS_PER_MS
        self.notify(
            self.drains.pod_stopping(
                pod.spec.nodeName,
                pod.metadata.uid,
                now_ns,
                until_deadline=until_deadline,
                awaits_slice=awaits_slice,
                delay_ns=delay_ns,
            )
        )
        self._set_timer(now_ns)

    def _set_timer(self, now_ns: int) -> None:
        deadline_ns = self.drains.next_deadline_ns()
        if deadline_ns is None or self._stopped:
            return
        if self._timer is not None:
            # A new pod's deadline may come before that of an overdue one.
            if self._timer_due_ns <= deadline_ns:
                return
            self._timer.cancel()
        self._timer_due_ns = deadline_ns
        seconds = max(0, deadline_ns - now_ns) / NS_PER_SECOND
        self._timer = asyncio.get_running_loop().call_later(seconds, self._expired)

    def _expired(self) -> None:
        self._timer = None
        now_ns = self._clock.monotonic_ns()
        self.notify(self.drains.expired(now_ns))
        self._set_timer(now_ns)
