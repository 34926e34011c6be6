"""Distinguishes an agent that died from a machine that is lost.

A node's spawner outlives its agent. When the agent dies, the spawner calls the master within moments: it
vouches for the pods, which still run. Until then the node stays Ready, so that healthy pods keep their
traffic.
"""

import asyncio
import math
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent

log = get_logger("agents")

# How long a spawner has to call after its agent's stream broke: at least this, and this share of the grace
# period.
VOUCH_SECONDS: Final = 0.1
VOUCH_SHARE: Final = 0.25
# A dead node stays Ready meanwhile, and its pods get traffic.
VOUCH_SECONDS_MAX: Final = 5.0
# On top of that, to load OpenSSL and shake hands.
TLS_SECONDS: Final = 0.1
# How long an agent that says Goodbye may take to end, and its spawner to call.
ATTEND_SECONDS: Final = 5.0
# How long an agent that takes another way to the leader has, from the end of its session until the next is in
# sync.
RETURN_SECONDS: Final = 6.0
# The agent of a large cluster needs one slack to notice that its master has lost its power. It waits three
# more for the next master that it dials, which may be gone too.
RETURN_SLACKS: Final = 4
# That time goes on while other such agents arrive, because they keep each other waiting.
# It ends after this pause between two of them, and in any case after the maximum.
LULL_SECONDS: Final = 3.0
RETURN_SECONDS_MAX: Final = 60.0


@dataclass(frozen=True, slots=True)
class _Broken:
    """A stream that broke, and the timer after which the node counts as lost."""

    timer: asyncio.TimerHandle
    instance: str
    since_ns: int
    # Whether it is the spawner's call that broke.
    spawner: bool = False
    # When the agent stops being expected back, by the loop's clock; 0 if it is not expected.
    expected_until: float = 0.0


@dataclass(frozen=True, slots=True, eq=False)
class _Call:
    """A spawner's open Attend call. seconds: how long its pods run on without an agent."""

    instance: str
    seconds: int


class Vouching:
    """Waits for spawners after agents' streams have broken, and reports the outcome to Liveness.

    grace_seconds: how long a lost node keeps its pods. Bound: one entry for each node.
    """

    def __init__(self, liveness: Liveness, grace_seconds: float = 0.0) -> None:
        self._liveness = liveness
        self._small_seconds = min(max(VOUCH_SECONDS, grace_seconds * VOUCH_SHARE), VOUCH_SECONDS_MAX)
        self._broken: dict[str, _Broken] = {}
        # The newest call of each node.
        self._calls: dict[str, _Call] = {}
        self._closed = False
        # When an agent that was expected back has last arrived, by the loop's clock.
        self._returned_at = -math.inf

    @property
    def _slack_seconds(self) -> float:
        return self._liveness.slack_ns / NS_PER_SECOND

    @property
    def _seconds(self) -> float:
        """How long a spawner has to call. In a large cluster its call passes busy masters."""
        return self._small_seconds + self._slack_seconds * VOUCH_SHARE

    def broke(self, node: str, instance: str, now_ns: int, *, has_tls: bool = False) -> None:
        """An agent's stream ended without a Goodbye. The agent counts as gone from now on."""
        self.settle(node)
        call = self._calls.get(node)
        if call is not None and call.instance == instance:
            # The spawner's call can arrive first: a lost packet delays the end of a stream.
            self._liveness.disconnected(node, call.seconds, now_ns, instance)
            return
        timer = asyncio.get_running_loop().call_later(self._seconds + TLS_SECONDS * has_tls, self._lost, node)
        self._broken[node] = _Broken(timer, instance, now_ns)

    def expect(self, node: str, instance: str, now_ns: int) -> None:
        """An agent's session has ended for a reason that says nothing about the agent."""
        self._await_return(node, instance, now_ns, now_ns)

    def returning(self, node: str, instance: str, now_ns: int) -> None:
        """An agent has registered. If its last stream has only just broken, it gets the time to sync."""
        broken = self._broken.get(node)
        if broken is not None and broken.instance == instance and not broken.spawner:
            self._await_return(node, instance, broken.since_ns, now_ns)

    def _await_return(self, node: str, instance: str, since_ns: int, now_ns: int) -> None:
        self.settle(node)
        loop = asyncio.get_running_loop()
        since = loop.time() - (now_ns - since_ns) / NS_PER_SECOND
        timer = loop.call_at(since + RETURN_SECONDS + RETURN_SLACKS * self._slack_seconds, self._lost, node)
        self._broken[node] = _Broken(timer, instance, since_ns, expected_until=since + RETURN_SECONDS_MAX)

    def returned(self, node: str) -> None:
        """An agent's new session is in sync."""
        broken = self._broken.get(node)
        if broken is not None and broken.expected_until and self._slack_seconds:
            self._returned_at = asyncio.get_running_loop().time()
        self.settle(node)

    async def attend(
        self, request: agent.VouchRequest, seconds: int, monotonic_ns: Callable[[], int]
    ) -> None:
        """Serves a spawner's Attend call, which vouches for its pods for as long as it is open.

        Returns when the next agent has connected, or after `seconds`. Cancelled when the spawner is gone, and
        its pods with it.
        """
        node = request.node
        instance = request.instance
        call = self._calls[node] = _Call(instance, seconds)
        changed = asyncio.Event()
        unsubscribe = self._liveness.subscribe(lambda name: changed.set() if name == node else None)
        self.vouched(node, instance, seconds, monotonic_ns())
        try:
            async with asyncio.timeout(seconds):
                while self._is_newest(node, instance):
                    changed.clear()
                    await changed.wait()
        except TimeoutError:
            return
        except asyncio.CancelledError:
            # Meanwhile the spawner may have called again, or the next agent may have connected.
            if not self._closed and self._calls.get(node) is call and self._is_newest(node, instance):
                log.warning("spawner lost: its call broke", node=node)
                self.fell_silent(node, instance, monotonic_ns())
            raise
        finally:
            unsubscribe()
            if self._calls.get(node) is call:
                del self._calls[node]

    def _is_newest(self, node: str, instance: str) -> bool:
        """Whether no other agent has connected for the node since."""
        state = self._liveness.state(node)
        return state is not None and state.instance == instance

    def fell_silent(self, node: str, instance: str, now_ns: int) -> None:
        """A spawner's call broke: it has a moment to call again."""
        self._await_spawner(node, instance, self._seconds, now_ns)

    def said_goodbye(self, node: str, instance: str, now_ns: int) -> None:
        """An agent ended, and said that its spawner will call."""
        call = self._calls.get(node)
        if call is None or call.instance != instance:
            self._await_spawner(node, instance, ATTEND_SECONDS, now_ns)

    def _await_spawner(self, node: str, instance: str, seconds: float, now_ns: int) -> None:
        self.settle(node)
        timer = asyncio.get_running_loop().call_later(seconds, self._lost, node)
        self._broken[node] = _Broken(timer, instance, now_ns, spawner=True)

    def vouched(self, node: str, instance: str, seconds: int, now_ns: int) -> None:
        """A spawner says that an agent's pods still run, and that the next agent is due within `seconds`."""
        broken = self._broken.get(node)
        if broken is not None and broken.instance == instance:
            self.settle(node)
            if not broken.spawner:
                self._liveness.disconnected(node, seconds, broken.since_ns, instance)
        else:
            # The node counts as lost already, or the end of the agent's stream has not arrived yet.
            self._liveness.restart_expected(node, instance, seconds, now_ns)

    def settle(self, node: str) -> None:
        """Cancels the node's timer: something newer is known."""
        broken = self._broken.pop(node, None)
        if broken is not None:
            broken.timer.cancel()

    def close(self) -> None:
        """Cancels all timers; nothing is reported to Liveness from now on."""
        self._closed = True
        for node in tuple(self._broken):
            self.settle(node)

    def _lost(self, node: str) -> None:
        broken = self._broken.pop(node)
        loop = asyncio.get_running_loop()
        if (until := min(self._returned_at + LULL_SECONDS, broken.expected_until)) > loop.time():
            self._broken[node] = replace(broken, timer=loop.call_at(until, self._lost, node))
        elif broken.spawner:
            self._liveness.restart_given_up(node, broken.instance, broken.since_ns)
        else:
            self._liveness.disconnected(node, None, broken.since_ns, broken.instance)
