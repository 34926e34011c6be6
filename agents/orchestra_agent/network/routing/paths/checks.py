"""Patrols the paths to the other nodes, and examines those that lose a probe.

While all is well, that is a few packets a second, however many nodes there are. The node that finds the
tunnel to work where the routes do not takes it, and tells the other end through it.
"""

import asyncio
import itertools
import random
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.base.records import dataclass
from orchestra.linux.ip import IpNetwork
from orchestra.objects.pods.path_faults import PathFault
from orchestra_agent.network.routing.paths.health import PathHealth, PathSample
from orchestra_agent.network.routing.paths.prober import PathProber, SentProbe
from orchestra_agent.network.routing.paths.probes import ProbeKind
from orchestra_agent.network.routing.peers import PeerPath, RouteOverride

_TICK_S: Final = 1.0
# Each tick patrols this many paths in turn, and this many that are new.
_PER_TICK = 4
_NEW_PER_TICK = 20
_EXAMINERS: Final = 8
# An alarm tries at most this many paths, and is then ignored for some seconds.
_ALARM_PATHS = 64
_ALARM_PAUSE_S = 2.0
# Of all paths to nodes that are off, one is examined in this time, and each at most in three times that.
_ASLEEP_PAUSE_S: Final = 10.0
# Once this many paths have needed the tunnel and none has worked without, untried ones take it too.
_TUNNELS_TO_PRESUME: Final = 3
# A tunnel that is silent for this many samples is left, because the routes may work by now.
_TUNNEL_PATIENCE: Final = 4
# A node that receives nothing soon stops sending too, because its ARP fails. It counts as deaf for this long.
_DEAF_S: Final = 600.0


@dataclass(slots=True)
class _State:
    """What is known of one path."""

    path: PeerPath
    # None while the path is well.
    health: PathHealth | None = None
    # Whether the last probe was answered; None before the first.
    answers: bool | None = None
    has_answered: bool = False
    # Whether only the other agent answers, because its kernel or its firewall ignores pings.
    needs_call: bool = False
    # The loop's time before which the path is not examined again.
    rests_until: float = 0.0
    # Whether the masters saw the other node alive when the path was last examined.
    was_awake: bool = False
    # The loop's time until which the other node counts as one that sends but does not receive.
    deaf_until: float = 0.0


class PathChecks:
    """Finds the way to each other node, and what is broken.

    `is_awake` says whether the masters see a node ready and able to answer: only then is its silence a
    fault. `changed` is called when `ways` or one of the verdicts may have changed.
    """

    def __init__(
        self, is_awake: Callable[[str], bool], changed: Callable[[], None], rng: random.Random
    ) -> None:
        self._is_awake = is_awake
        self._changed = changed
        self._rng = rng
        self.prober = PathProber(rng.getrandbits(32), self._take_tunnel)
        # The ways that differ from what the routing table suggests.
        self.ways: dict[IpNetwork, RouteOverride] = {}
        self._states: dict[IpNetwork, _State] = {}
        self._turns: deque[IpNetwork] = deque()
        # The paths that have not been tried, each with the loop's time at which that is due.
        self._new: dict[IpNetwork, float] = {}
        # The paths that are not known to be well. Those that are not being examined wait in this order.
        self._suspects: dict[IpNetwork, _State] = {}
        self._examining: dict[IpNetwork, asyncio.Task[None]] = {}
        # The loop's time from which a path to a node that is off may be examined.
        self._asleep_at = 0.0
        self._alarm = asyncio.Event()

    def use(self, paths: Mapping[IpNetwork, PeerPath]) -> None:
        """Sets the paths, after the routes have been set."""
        before = self._states
        now = asyncio.get_running_loop().time()
        self._states = {}
        for to, path in paths.items():
            state = before.get(to)
            if state is None or (state.path.node, state.path.address) != (path.node, path.address):
                # In a large cluster the others do not all try a new node at once.
                state = _State(path)
                self._new[to] = now + self._rng.uniform(0, len(paths) / _NEW_PER_TICK)
            state.path = path
            self._states[to] = state
        if before.keys() != paths.keys():
            self._turns = deque(self._rng.sample(list(paths), len(paths)))
        self._new = {to: at for to, at in self._new.items() if to in paths}
        self._suspects = {to: state for to, state in self._suspects.items() if self._states.get(to) is state}
        self.ways = {to: way for to, way in self.ways.items() if to in paths}
        self.prober.use(paths.values())
        self._presume()

    def faults(self) -> list[PathFault]:
        """Returns what is broken between this node and others that are awake."""
        found = (state.health.fault for state in self._suspects.values() if state.health and state.was_awake)
        return [fault for fault in found if fault is not None]

    def deaf_nodes(self) -> list[str]:
        """Returns the nodes that the masters take for off, but that sent after they had stopped answering."""
        return [each.path.node for each in self._suspects.values() if each.deaf_until and not each.was_awake]

    def silent_nodes(self) -> set[str]:
        """Returns the nodes that ought to answer, and do not."""
        silent = (state for state in self._suspects.values() if state.answers is False)
        return {state.path.node for state in silent if state.has_answered or state.was_awake}

    def alarm(self) -> None:
        """Tries the paths at once, because there is a sign that a node is out of reach."""
        self._alarm.set()

    async def run(self) -> None:
        """Patrols until it is cancelled."""
        self._examining.clear()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_alarms())
            while True:
                await self._patrol()
                self._start_examiners(tasks)

    # -- while all is well -------------------------------------------------------------------------

    async def _patrol(self) -> None:
        now = asyncio.get_running_loop().time()
        due = list(itertools.islice((to for to, at in self._new.items() if at <= now), _NEW_PER_TICK))
        for to in due:
            del self._new[to]
        due += itertools.islice(self._turns, _PER_TICK)
        self._turns.rotate(-_PER_TICK)
        states = [self._states[to] for to in dict.fromkeys(due) if to not in self._examining]
        sent = [self._ping(state) for state in states]
        await asyncio.sleep(_TICK_S)
        # After a stall of this agent, answers may still be unread. The examination then finds all well.
        self.prober.forget(itertools.chain(*sent))
        for state, (usual, full) in zip(states, sent, strict=True):
            if not usual.is_answered:
                # A node that has been off all along can wait for its turn.
                if state.has_answered or self._asleep_at <= now + _TICK_S or self._is_awake(state.path.node):
                    self._suspect(state)
                continue
            state.needs_call = not usual.by_kernel
            self._note(state, answers=True)
            if full is not usual and full.is_answered:
                self._set_way(state.path, mtu=0)

    def _ping(self, state: _State) -> tuple[SentProbe, SentProbe]:
        """Sends a probe of the path's MTU, and one of the devices' MTU if that is larger."""
        path = state.path
        kind = ProbeKind.CALL if state.needs_call else ProbeKind.PING
        usual = self.prober.send(path, kind, mtu := self._mtu(path))
        return usual, self.prober.send(path, kind, path.mtu) if mtu < path.mtu else usual

    async def _follow_alarms(self) -> None:
        while await self._alarm.wait():
            states = [self._states[to] for to in itertools.islice(self._turns, _ALARM_PATHS)]
            for state, answers in zip(
                states, await self.prober.glance([each.path for each in states]), strict=True
            ):
                if not answers:
                    self._suspect(state)
                    self._note(state, answers=False)
            await asyncio.sleep(_ALARM_PAUSE_S)
            self._alarm.clear()

    def _suspect(self, state: _State) -> None:
        if self._states.get(state.path.to) is state:
            self._suspects.setdefault(state.path.to, state)

    def _note(self, state: _State, *, answers: bool) -> None:
        before, state.answers = state.answers, answers
        state.has_answered |= answers
        if answers and before is False:
            state.rests_until = state.deaf_until = 0
        if (before is False) == answers:
            self._changed()

    # -- suspects ----------------------------------------------------------------------------------

    def _start_examiners(self, tasks: asyncio.TaskGroup) -> None:
        now = asyncio.get_running_loop().time()
        due = []
        for to, state in self._suspects.items():
            if state.was_awake != (is_awake := self._is_awake(state.path.node)):
                # What was found while the node was off, or on its way there, says nothing about the network.
                state.was_awake = is_awake
                state.health = None
                state.rests_until = 0
                self._changed()
            if (
                state.rests_until <= now
                and (is_awake or self._asleep_at <= now)
                and to not in self._examining
            ):
                due.append(state)
        # The node that has waited longest comes first, and nodes that are off come last.
        due.sort(key=lambda state: (not state.was_awake, state.rests_until))
        for state in due[: _EXAMINERS - len(self._examining)]:
            if not state.was_awake:
                if now < self._asleep_at:
                    break
                self._asleep_at = now + _ASLEEP_PAUSE_S
            self._examining[state.path.to] = tasks.create_task(self._examine(state))

    async def _examine(self, state: _State) -> None:
        """Takes samples until the path is well, or its fault is known."""
        to = state.path.to
        try:
            if state.answers is not False:
                self._note(state, answers=(await self.prober.glance([state.path]))[0])
            for _ in range(_TUNNEL_PATIENCE + 1):
                health = await self._take_sample(state)
                if health.is_well or health.fault is not None or (health.silent and not state.was_awake):
                    break
        finally:
            del self._examining[to]
        if health.is_well and self._suspects.get(to) is state:
            del self._suspects[to]
            state.health = None
            state.needs_call = True
        elif not (state.has_answered or state.was_awake) and self._suspects.get(to) is state:
            del self._suspects[to]
        # The more nodes there are, the more of them examine the one that has the fault.
        pause = len(self._states) / _NEW_PER_TICK if state.was_awake or state.answers else 3 * _ASLEEP_PAUSE_S
        state.rests_until = asyncio.get_running_loop().time() + pause

    async def _take_sample(self, state: _State) -> PathHealth:
        path = state.path
        sample = await self.prober.sample(path, self._mtu(path))
        self._note(state, answers=not sample.is_silent)
        is_too_narrow = sample.loses_large and not await self._narrow(state)
        health = state.health = state.health or PathHealth(path.node)
        before = (health.fault, state.deaf_until)
        now = asyncio.get_running_loop().time()
        if sample.is_one_way or now > state.deaf_until:
            state.deaf_until = now + _DEAF_S if sample.is_one_way else 0
        health.add(sample, is_near=path.is_near, is_too_narrow=is_too_narrow)
        self._choose_way(state, sample, health)
        if (health.fault, state.deaf_until) != before:
            self._changed()
        return health

    async def _narrow(self, state: _State) -> bool:
        """Finds the path's MTU and has the route use it. Returns whether there is one."""
        if mtu := await self.prober.find_mtu(state.path):
            self._set_way(state.path, mtu=mtu if mtu < state.path.mtu else 0)
        # If small packets have stopped too, the sizes were not the cause.
        return bool(mtu) or not (await self.prober.glance([state.path]))[0]

    def _choose_way(self, state: _State, sample: PathSample, health: PathHealth) -> None:
        if sample.wants_tunnel:
            self._take_tunnel(state.path)
            self.prober.forget([self.prober.send(state.path, ProbeKind.TAKE_TUNNEL) for _ in range(3)])
        elif health.silent >= _TUNNEL_PATIENCE and state.was_awake:
            self._set_way(state.path, tunnel=False, mtu=0)

    def _take_tunnel(self, path: PeerPath) -> None:
        if path.is_near and not self.ways.get(path.to, RouteOverride()).tunnel:
            self._set_way(path, tunnel=True, mtu=0)
            self._presume()

    def _presume(self) -> None:
        if sum(way.tunnel for way in self.ways.values()) < _TUNNELS_TO_PRESUME:
            return
        plain = [each for to, each in self._states.items() if each.path.is_near and to not in self.ways]
        if not any(state.answers for state in plain):
            for state in plain:
                if state.health is None:
                    self._set_way(state.path, tunnel=True, mtu=0)

    def _mtu(self, path: PeerPath) -> int:
        return min(self.ways.get(path.to, RouteOverride()).mtu or path.mtu, path.mtu)

    def _set_way(self, path: PeerPath, *, mtu: int, tunnel: bool | None = None) -> None:
        before = self.ways.pop(path.to, RouteOverride())
        way = RouteOverride(before.tunnel if tunnel is None else tunnel, mtu)
        if way != RouteOverride():
            self.ways[path.to] = way
        if way != before:
            self._changed()
