"""Distinguishes a crashed or frozen agent, whose pods still run, from a lost machine.

When the agent dies, the spawner calls the master within moments to *vouch* for the pods: it confirms that
they still run. That call, Attend, stays open until the next agent has connected. For a frozen agent, the call
arrives before the session times out, and the spawner ends it once that agent has a session again.

An agent that ends its session on purpose sends the message Goodbye. When a stream breaks, the node stays
Ready for a short time, so that healthy pods keep their traffic. Only if no spawner calls and no agent returns
is the node reported as lost to `Liveness`.

An *instance* is the id of one agent process. In a large cluster heartbeats are sent less often, so an agent
notices a dead connection later. The *slack* (`Liveness.slack_ns`) is that additional delay. Times in
nanoseconds are monotonic.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# How long a spawner has to call after its agent's stream broke, in a small cluster. It is VOUCH_SHARE of the
# time from a node's loss to its pods' eviction, but between VOUCH_SECONDS and VOUCH_SECONDS_MAX. The maximum
# is needed because, if the machine has failed, traffic is still sent to its pods meanwhile.
VOUCH_SECONDS: Final = 0.1
VOUCH_SHARE: Final = 0.25
VOUCH_SECONDS_MAX: Final = 5.0
# Extra time for a spawner that has to load OpenSSL and do a TLS handshake.
TLS_SECONDS: Final = 0.1
# After an agent has announced its restart with Goodbye: how long it may take to exit, and its spawner to
# call.
ATTEND_SECONDS: Final = 5.0
# How long an agent that reconnects, for example through another master, has from the end of its session until
# it has applied the initial snapshot of the next.
RETURN_SECONDS: Final = 6.0
# The wait for such an agent is RETURN_SECONDS + RETURN_SLACKS * slack. This allows an extra 1 * slack to
# notice that its master is dead, and 3 * slack to give up on a second master, which may be dead too.
RETURN_SLACKS: Final = 4
# In a large cluster, agents that reconnect at the same time delay each other. So an expired wait is extended
# if another agent has finished reconnecting in the last LULL_SECONDS, up to RETURN_SECONDS_MAX in total.
LULL_SECONDS: Final = 3.0
RETURN_SECONDS_MAX: Final = 60.0


@dataclass(frozen=True, slots=True)
class _Wait:
    """A node whose stream has ended, with the timer after which the node counts as lost."""

    timer: asyncio.TimerHandle
    instance: str
    # When the stream ended.
    since_ns: int
    # Whether Liveness already expects the agent to restart, and this wait is for the spawner's Attend call.
    is_for_attend_call: bool = False
    # The latest `loop.time()` up to which the wait for a reconnecting agent may be extended. 0 for other
    # waits.
    expected_until: float = 0.0


@dataclass(frozen=True, slots=True, eq=False)
class _AttendCall:
    """A spawner's open Attend call."""

    # The agent process that has died or is frozen.
    instance: str
    # Within this time the next agent is due to connect.
    seconds: int


class CrashDetector:
    """Waits for spawners and agents after streams have broken, and reports the outcome to Liveness.

    `grace_seconds` is how long after a node's loss its pods are evicted. Each node has at most one wait.
    """

    def __init__(self, liveness: Liveness, grace_seconds: float = 0.0) -> None:
        self._liveness = liveness
        # How long a spawner has to call in a small cluster.
        self._base_vouch_seconds = min(max(VOUCH_SECONDS, grace_seconds * VOUCH_SHARE), VOUCH_SECONDS_MAX)
        # By node.
        self._waits: dict[str, _Wait] = {}
        # The newest Attend call of each node.
        self._calls: dict[str, _AttendCall] = {}
        self._closed = False
        # The `loop.time()` at which a reconnecting agent has last applied its initial snapshot. It is only
        # recorded if the slack is above 0.
        self._returned_at = -math.inf

    @property
    def _slack_seconds(self) -> float:
        return self._liveness.slack_ns / NS_PER_SECOND

    @property
    def _vouch_seconds(self) -> float:
        """How long a spawner has to call. It grows with the slack, since a large cluster's master is busy."""
        return self._base_vouch_seconds + self._slack_seconds * VOUCH_SHARE

    def stream_broke(self, node: str, instance: str, now_ns: int, *, has_tls: bool = False) -> None:
        """Starts to wait for the spawner of an agent whose stream has ended without a Goodbye message."""
        self.cancel_wait(node)
        if self._report_restart_if_attended(node, instance, now_ns):
            return
        seconds = self._vouch_seconds + (TLS_SECONDS if has_tls else 0)
        timer = asyncio.get_running_loop().call_later(seconds, self._wait_expired, node)
        self._waits[node] = _Wait(timer, instance, now_ns)

    def expect_reconnect(self, node: str, instance: str, now_ns: int) -> None:
        """Starts to wait for an agent whose session has ended although it is probably still running."""
        self.cancel_wait(node)
        if not self._report_restart_if_attended(node, instance, now_ns):
            self._await_return(node, instance, now_ns, now_ns)

    def _report_restart_if_attended(self, node: str, instance: str, now_ns: int) -> bool:
        """Reports an agent as restarting if its spawner's Attend call is open, and returns whether it is.

        That call can arrive before the agent's stream ends, if the agent is frozen or a packet was lost.
        """
        call = self._calls.get(node)
        if call is None or call.instance != instance:
            return False
        self._liveness.disconnected(node, restarting_seconds=call.seconds, now_ns=now_ns, instance=instance)
        return True

    def agent_registered(self, node: str, instance: str, now_ns: int) -> None:
        """Notes that an agent has sent Register, the first message of a new session.

        If the stream of the same instance has just broken, the agent has not crashed. The short wait for its
        spawner is then replaced by the longer wait for a reconnecting agent (RETURN_SECONDS).
        """
        wait = self._waits.get(node)
        if wait is not None and wait.instance == instance and not wait.is_for_attend_call:
            self._await_return(node, instance, wait.since_ns, now_ns)

    def _await_return(self, node: str, instance: str, since_ns: int, now_ns: int) -> None:
        self.cancel_wait(node)
        loop = asyncio.get_running_loop()
        since = loop.time() - (now_ns - since_ns) / NS_PER_SECOND
        timer = loop.call_at(
            since + RETURN_SECONDS + RETURN_SLACKS * self._slack_seconds, self._wait_expired, node
        )
        self._waits[node] = _Wait(timer, instance, since_ns, expected_until=since + RETURN_SECONDS_MAX)

    def agent_synced(self, node: str) -> None:
        """Ends the wait for an agent that has applied the initial snapshot of its new session."""
        wait = self._waits.get(node)
        if wait is not None and wait.expected_until and self._slack_seconds:
            self._returned_at = asyncio.get_running_loop().time()
        self.cancel_wait(node)

    async def attend(
        self, request: agent.VouchRequest, seconds: int, monotonic_ns: Callable[[], int]
    ) -> None:
        """Serves a spawner's Attend call, which vouches for the node's pods for as long as it is open.

        Returns when the next agent has connected, or after `seconds`, the time allowed for that. If the
        spawner dies, its containers are killed, and this coroutine is cancelled.
        """
        node = request.node
        instance = request.instance
        if not self._is_newest(node, instance):
            # This must not displace the call on which the node relies.
            return
        call = self._calls[node] = _AttendCall(instance, seconds)
        changed = asyncio.Event()
        unsubscribe = self._liveness.subscribe(lambda name: changed.set() if name == node else None)
        self.spawner_vouched(node, instance, seconds, monotonic_ns())
        try:
            async with asyncio.timeout(seconds):
                while self._is_newest(node, instance):
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            # A frozen agent's session may have ended long after the call began.
            if self._is_awaited(node, call):
                self._liveness.restart_given_up(node, instance, monotonic_ns())
        except asyncio.CancelledError:
            if self._is_awaited(node, call):
                log.warning("spawner lost: its call broke", node=node)
                self.attend_call_broke(node, instance, monotonic_ns())
            raise
        finally:
            unsubscribe()
            if self._calls.get(node) is call:
                del self._calls[node]

    def _is_awaited(self, node: str, call: _AttendCall) -> bool:
        """Whether the node relies on this call: it has no session, and its spawner has not called again."""
        state = self._liveness.state(node)
        has_no_session = state is not None and state.instance == call.instance and not state.connected
        return has_no_session and not self._closed and self._calls.get(node) is call

    def _is_newest(self, node: str, instance: str) -> bool:
        """Whether `instance` is still the agent process that has connected last for this node."""
        state = self._liveness.state(node)
        return state is not None and state.instance == instance

    def attend_call_broke(self, node: str, instance: str, now_ns: int) -> None:
        """Gives a spawner whose Attend call has broken a moment to call again."""
        self._await_spawner(node, instance, self._vouch_seconds, now_ns)

    def expect_attend_call(self, node: str, instance: str, now_ns: int) -> None:
        """Starts to wait for a spawner's Attend call, unless it has arrived already.

        It is called if the Goodbye message of a restarting agent says that its spawner will call.
        """
        call = self._calls.get(node)
        if call is None or call.instance != instance:
            self._await_spawner(node, instance, ATTEND_SECONDS, now_ns)

    def _await_spawner(self, node: str, instance: str, seconds: float, now_ns: int) -> None:
        self.cancel_wait(node)
        timer = asyncio.get_running_loop().call_later(seconds, self._wait_expired, node)
        self._waits[node] = _Wait(timer, instance, now_ns, is_for_attend_call=True)

    def spawner_vouched(self, node: str, instance: str, seconds: int, now_ns: int) -> None:
        """Records a spawner's report that its pods still run, and a new agent is due within `seconds`."""
        wait = self._waits.get(node)
        if wait is not None and wait.instance == instance:
            self.cancel_wait(node)
            if not wait.is_for_attend_call:
                self._liveness.disconnected(
                    node, restarting_seconds=seconds, now_ns=wait.since_ns, instance=instance
                )
        else:
            # Either the node counts as lost already, and this marks it as restarting instead. Or the end of
            # the agent's stream has not arrived yet, and this does nothing.
            self._liveness.restart_expected(node, instance, seconds, now_ns)

    def node_is_silent(self, node: str) -> None:
        """Ends the wait for a reconnecting agent, because a node at its site reports that it is down."""
        wait = self._waits.get(node)
        if wait is not None and wait.expected_until:
            self.cancel_wait(node)
            self._liveness.disconnected(
                node, restarting_seconds=None, now_ns=wait.since_ns, instance=wait.instance
            )

    def cancel_wait(self, node: str) -> None:
        """Ends the wait for a node, if there is one, without reporting anything."""
        wait = self._waits.pop(node, None)
        if wait is not None:
            wait.timer.cancel()

    def close(self) -> None:
        """Cancels all timers; nothing is reported to Liveness from now on."""
        self._closed = True
        for node in tuple(self._waits):
            self.cancel_wait(node)

    def _wait_expired(self, node: str) -> None:
        """Reports the node as lost, or extends the wait if other agents are still reconnecting."""
        wait = self._waits.pop(node)
        loop = asyncio.get_running_loop()
        if (until := min(self._returned_at + LULL_SECONDS, wait.expected_until)) > loop.time():
            self._waits[node] = replace(wait, timer=loop.call_at(until, self._wait_expired, node))
        elif wait.is_for_attend_call:
            # The spawner has not called, so no new agent is expected any more.
            self._liveness.restart_given_up(node, wait.instance, wait.since_ns)
        else:
            # No restart is expected, so the node counts as lost.
            self._liveness.disconnected(
                node, restarting_seconds=None, now_ns=wait.since_ns, instance=wait.instance
            )
