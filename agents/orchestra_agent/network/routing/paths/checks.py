"""Monitors the network paths to other nodes with ICMP probes, and diagnoses each path that loses a probe.

There are two levels of probing:

- Routine probes go to a few paths each second, round-robin. While all paths work, that is a few packets a
  second, however many nodes there are.
- A path that loses a routine probe becomes a suspect. Its diagnosis takes samples until the path is healthy
  again or its fault is known. A sample is the result of about two seconds of probes: small and large ones
  over the current route, and others through the tunnel and to the node's own address. It is "silent" if no
  small probe over the current route got a reply. A suspect that is not healthy is diagnosed again later.

A diagnosis can result in a route override: a smaller MTU, or the VXLAN tunnel instead of a direct route. The
node that switches to the tunnel asks the other node, through the tunnel, to do the same.
"""

import asyncio
import itertools
import random
from collections import deque
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

from orchestra.linux.ip import Ip, IpNetwork
from orchestra.objects.pods.path_faults import PathFault
from orchestra_agent.network.routing.paths.health import PathHealth, PathSample
from orchestra_agent.network.routing.paths.prober import PathProber, SentProbe
from orchestra_agent.network.routing.paths.probes import ProbeKind
from orchestra_agent.network.routing.peers import PeerPath, RouteOverride

_TICK_SECONDS: Final = 1.0
# Each tick sends routine probes to this many paths in round-robin order, and to at most this many new paths.
_PATHS_PER_TICK = 4
_NEW_PATHS_PER_TICK = 20
_CONCURRENT_DIAGNOSES_MAX: Final = 8
# An encrypted path may use a metered connection, so only one in this many of its routine probes is full-size.
_FULL_SIZE_EVERY: Final = 30
# `probe_now` probes at most this many paths, and further calls are then ignored for this time.
_URGENT_PATHS_MAX = 64
_URGENT_PAUSE_SECONDS = 2.0
# A rate limit: among all paths to nodes that are not ready, at most one diagnosis starts in this interval.
_UNREADY_INTERVAL_SECONDS: Final = 10.0
# The pause before the same path is diagnosed again, if its node is not ready and does not reply.
_UNREADY_RETRY_SECONDS: Final = 3 * _UNREADY_INTERVAL_SECONDS
# Once this many paths have needed the tunnel and no direct route works, undiagnosed paths use the tunnel too.
_TUNNELS_TO_GENERALIZE: Final = 3
# After this many silent samples in a row, a path's override is evidently no help. It is removed, so that the
# path's original route and MTU are tried again.
_SILENT_SAMPLES_TO_RESET: Final = 4
# The request to use the tunnel gets no reply, so it is sent this many times.
_TUNNEL_REQUEST_REPEATS: Final = 3
# Another node is "send-only" if its probes arrive here, but none of our packets reach it. It does not get our
# ARP replies either, so it can no longer send to us once our entry in its ARP cache expires. The symptom is
# therefore brief, and the node counts as send-only for this long after the symptom was last seen.
_SEND_ONLY_SECONDS: Final = 600.0


@dataclass(slots=True)
class _PathState:
    """What this node knows about one path. All times are those of the event loop."""

    path: PeerPath
    # The results of the diagnoses. None if there was none since the path was last healthy, or since the other
    # node's readiness changed.
    health: PathHealth | None = None
    # Whether the path replied when it was last checked; None before the first result. A lost routine probe
    # does not set this to False, but the diagnosis that follows can.
    is_replying: bool | None = None
    has_ever_replied: bool = False
    # How many times the path has had its turn for routine probes.
    routine_probes: int = 0
    # Whether routine probes are AGENT_PING instead of KERNEL_PING. Both are ICMP echo requests. Only the
    # other node's kernel answers a KERNEL_PING. An AGENT_PING also gets a reply from that node's agent, so it
    # works even if the kernel is set to ignore pings.
    needs_agent_ping: bool = False
    # The path is not diagnosed again before this time.
    next_diagnosis_at: float = 0.0
    # Whether the other node was ready when diagnoses were last scheduled. Updated only for suspects.
    was_ready: bool = False
    # Until this time, the other node counts as one that sends packets but receives none; 0 if it does not.
    send_only_until: float = 0.0

    @property
    def is_rate_limited(self) -> bool:
        """Whether a diagnosis has to wait for the rate limit of nodes that are not ready.

        A node whose site is cut off reaches no master, and so knows of no ready node. It still has to notice
        the loss of all other sites' nodes at once.
        """
        return not (self.was_ready or (self.path.is_encrypted and self.is_replying))


def _identity(path: PeerPath) -> tuple[str, Ip, bool]:
    """Returns the properties after whose change the earlier results of a path do not apply."""
    return path.node, path.address, path.is_encrypted


class PathChecks:
    """Finds a working route and MTU for each path, and the faults that cannot be worked around.

    `is_ready` returns whether a node is known to be Ready, so that it should reply to probes. Only then is
    its silence a fault of the network. `on_change` is called when `overrides` or the result of `faults`,
    `send_only_nodes` or `unresponsive_nodes` may have changed.
    """

    def __init__(
        self, is_ready: Callable[[str], bool], on_change: Callable[[], None], rng: random.Random
    ) -> None:
        self._is_ready = is_ready
        self._on_change = on_change
        self._rng = rng
        self.prober = PathProber(first_token=rng.getrandbits(32), on_tunnel_request=self._use_tunnel)
        # In all of these collections, a path is identified by the pod CIDR that it leads to.
        # The overrides that the routes should have. A path that needs none has no entry.
        self.overrides: dict[IpNetwork, RouteOverride] = {}
        self._states: dict[IpNetwork, _PathState] = {}
        # All paths, in the order of their next routine probes.
        self._round_robin: deque[IpNetwork] = deque()
        # The paths that have not been probed yet, each with the time at which its first probe is due.
        self._first_probe_at: dict[IpNetwork, float] = {}
        # The paths that have lost a probe and have not proved healthy since. A subset of `_states`.
        self._suspects: dict[IpNetwork, _PathState] = {}
        # The running diagnoses.
        self._diagnoses: dict[IpNetwork, asyncio.Task[None]] = {}
        # The time from which the next path to a node that is not ready may be diagnosed.
        self._next_unready_at = 0.0
        self._probe_requested = asyncio.Event()

    def set_paths(self, paths: Mapping[IpNetwork, PeerPath]) -> None:
        """Replaces the paths. Call it after their routes have been written to the kernel."""
        before = self._states
        now = asyncio.get_running_loop().time()
        self._states = {}
        for cidr, path in paths.items():
            state = before.get(cidr)
            if state is None or _identity(state.path) != _identity(path):
                state = _PathState(path)
                # The random delay keeps the nodes of a large cluster from all probing a new node at once.
                self._first_probe_at[cidr] = now + self._rng.uniform(0, len(paths) / _NEW_PATHS_PER_TICK)
            state.path = path
            self._states[cidr] = state
        if before.keys() != paths.keys():
            self._round_robin = deque(self._rng.sample(list(paths), len(paths)))
        self._first_probe_at = {cidr: time for cidr, time in self._first_probe_at.items() if cidr in paths}
        self._suspects = {
            cidr: state for cidr, state in self._suspects.items() if self._states.get(cidr) is state
        }
        self.overrides = {cidr: override for cidr, override in self.overrides.items() if cidr in paths}
        self.prober.set_paths(paths.values())
        self._generalize_tunnel()

    def faults(self) -> list[PathFault]:
        """Returns the faults on the paths to nodes that are ready."""
        return [
            state.health.fault
            for state in self._suspects.values()
            if state.was_ready and state.health is not None and state.health.fault is not None
        ]

    def send_only_nodes(self) -> list[str]:
        """Returns the nodes that are not ready and are send-only (see _SEND_ONLY_SECONDS)."""
        return [
            state.path.node
            for state in self._suspects.values()
            if state.send_only_until and not state.was_ready
        ]

    def unresponsive_nodes(self) -> set[str]:
        """Returns the nodes that do not reply, although they are ready or have replied before."""
        silent = (state for state in self._suspects.values() if state.is_replying is False)
        return {state.path.node for state in silent if state.has_ever_replied or state.was_ready}

    async def find_silent(self, nodes: Collection[str]) -> set[str]:
        """Returns those of the nodes to which an encrypted path does not reply.

        It probes the paths that are new or have lost a probe, and so may take a second.
        """
        doubtful = [
            state
            for cidr, state in self._states.items()
            if state.path.is_encrypted
            and state.path.node in nodes
            and (not state.is_replying or cidr in self._suspects)
        ]
        probed = [state.path for state in doubtful[:_URGENT_PATHS_MAX]]
        silent = {state.path.node for state in doubtful[_URGENT_PATHS_MAX:] if not state.is_replying}
        if probed:
            results = await self.prober.quick_check(probed)
            silent |= {
                path.node for path, has_replied in zip(probed, results, strict=True) if not has_replied
            }
        return silent

    def probe_now(self) -> None:
        """Probes many paths at once, because there is a sign that some node has become unreachable."""
        self._probe_requested.set()

    async def run(self) -> None:
        """Sends probes and runs diagnoses until it is cancelled."""
        # `run` may be called again after a cancellation. A diagnosis task that was cancelled before it began
        # never ran its `finally`, and so is still listed.
        self._diagnoses.clear()
        # The cancellation may also have left probes that wait for replies.
        self.prober.forget_all()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._serve_probe_requests())
            while True:
                await self._routine_tick()
                self._start_diagnoses(tasks)

    # -- routine probes ----------------------------------------------------------------------------

    async def _routine_tick(self) -> None:
        """Probes the paths that are due, waits for one tick, and evaluates the replies."""
        now = asyncio.get_running_loop().time()
        due_new = (cidr for cidr, time in self._first_probe_at.items() if time <= now)
        due = list(itertools.islice(due_new, _NEW_PATHS_PER_TICK))
        for cidr in due:
            del self._first_probe_at[cidr]
        due += itertools.islice(self._round_robin, _PATHS_PER_TICK)
        self._round_robin.rotate(-_PATHS_PER_TICK)
        states = [self._states[cidr] for cidr in dict.fromkeys(due) if cidr not in self._diagnoses]
        sent = [self._send_routine_probes(state) for state in states]
        await asyncio.sleep(_TICK_SECONDS)
        # If our event loop was blocked, a reply may still be unread in the socket. Its probe then counts as
        # lost, which only causes a needless diagnosis.
        self.prober.forget(itertools.chain(*sent))
        for state, (regular, full_size) in zip(states, sent, strict=True):
            if not regular.is_answered:
                # A node that is not ready and has never replied is probably down. It becomes a suspect only
                # if the rate limit for such nodes would let its diagnosis start now.
                may_diagnose_unready = self._next_unready_at <= now + _TICK_SECONDS
                if state.has_ever_replied or may_diagnose_unready or self._is_ready(state.path.node):
                    self._add_suspect(state)
                continue
            state.needs_agent_ping = not regular.is_answered_by_kernel
            self._set_replying(state, is_replying=True)
            if full_size is not regular and full_size.is_answered:
                # The full MTU works again, so it need no longer be lowered.
                self._set_override(state.path, mtu=0)

    def _send_routine_probes(self, state: _PathState) -> tuple[SentProbe, SentProbe]:
        """Sends and returns a probe of the path's current MTU, and a probe of the device's full MTU.

        The second shows when a lowered MTU can be raised again. If the sizes are equal, one probe is both.
        """
        path = state.path
        kind = ProbeKind.AGENT_PING if state.needs_agent_ping else ProbeKind.KERNEL_PING
        state.routine_probes += 1
        if path.is_encrypted and state.routine_probes % _FULL_SIZE_EVERY != 1:
            small = self.prober.send(path, kind)
            return small, small
        mtu = self._current_mtu(path)
        regular = self.prober.send(path, kind, mtu)
        full_size = self.prober.send(path, kind, path.mtu) if mtu < path.mtu else regular
        return regular, full_size

    async def _serve_probe_requests(self) -> None:
        while await self._probe_requested.wait():
            states = [self._states[cidr] for cidr in itertools.islice(self._round_robin, _URGENT_PATHS_MAX)]
            # For each path, whether it replies within a quarter of a second.
            results = await self.prober.quick_check([state.path for state in states])
            for state, has_replied in zip(states, results, strict=True):
                if not has_replied:
                    self._add_suspect(state)
                    self._set_replying(state, is_replying=False)
            await asyncio.sleep(_URGENT_PAUSE_SECONDS)
            self._probe_requested.clear()

    def _add_suspect(self, state: _PathState) -> None:
        # The path may have been removed or replaced while its probe was in flight.
        if self._states.get(state.path.pod_cidr) is state:
            self._suspects.setdefault(state.path.pod_cidr, state)

    def _set_replying(self, state: _PathState, *, is_replying: bool) -> None:
        was_silent = state.is_replying is False
        is_silent = not is_replying
        state.is_replying = is_replying
        state.has_ever_replied |= is_replying
        if was_silent and is_replying:
            # The path has recovered. A prompt diagnosis confirms that, and clears the fault.
            state.next_diagnosis_at = 0
            state.send_only_until = 0
        if was_silent != is_silent:
            self._on_change()

    # -- diagnoses ---------------------------------------------------------------------------------

    def _start_diagnoses(self, tasks: asyncio.TaskGroup) -> None:
        now = asyncio.get_running_loop().time()
        due = []
        for cidr, state in self._suspects.items():
            is_ready = self._is_ready(state.path.node)
            if state.was_ready != is_ready:
                # Results from while the node was down, or was going down, show nothing about the network.
                state.was_ready = is_ready
                state.health = None
                state.next_diagnosis_at = 0
                self._on_change()
            if (
                state.next_diagnosis_at <= now
                and (not state.is_rate_limited or self._next_unready_at <= now)
                and cidr not in self._diagnoses
            ):
                due.append(state)
        # Paths without a rate limit come first, and within each group the path that has waited longest.
        due.sort(key=lambda state: (state.is_rate_limited, state.next_diagnosis_at))
        for state in due[: _CONCURRENT_DIAGNOSES_MAX - len(self._diagnoses)]:
            if state.is_rate_limited:
                if now < self._next_unready_at:
                    break
                self._next_unready_at = now + _UNREADY_INTERVAL_SECONDS
            self._diagnoses[state.path.pod_cidr] = tasks.create_task(self._diagnose(state))

    async def _diagnose(self, state: _PathState) -> None:
        """Takes a few samples, until the path is healthy or its fault is known."""
        cidr = state.path.pod_cidr
        try:
            if state.is_replying is not False:
                # A sample takes two seconds. This check is faster, and updates `unresponsive_nodes` early.
                (has_replied,) = await self.prober.quick_check([state.path])
                self._set_replying(state, is_replying=has_replied)
            for _ in range(_SILENT_SAMPLES_TO_RESET + 1):
                health = await self._take_sample(state)
                is_down = health.silent_samples > 0 and not state.was_ready
                if health.is_healthy or health.fault is not None or is_down:
                    break
        finally:
            del self._diagnoses[cidr]
        if self._suspects.get(cidr) is state:
            if health.is_healthy:
                del self._suspects[cidr]
                state.health = None
                # The routine probe may have been lost because the other kernel ignores pings. If that kernel
                # answers the next routine probe, `_routine_tick` resets this.
                state.needs_agent_ping = True
            elif not (state.has_ever_replied or state.was_ready):
                del self._suspects[cidr]
        if state.was_ready or state.is_replying:
            # Every node diagnoses its own path to a faulty node. A pause in proportion to the number of nodes
            # limits the probes that the faulty node receives in total.
            pause = len(self._states) / _NEW_PATHS_PER_TICK
        else:
            pause = _UNREADY_RETRY_SECONDS
        state.next_diagnosis_at = asyncio.get_running_loop().time() + pause

    async def _take_sample(self, state: _PathState) -> PathHealth:
        """Takes one sample, applies what follows from it, and returns the path's updated health."""
        path = state.path
        sample = await self.prober.sample(path, self._current_mtu(path))
        self._set_replying(state, is_replying=not sample.is_silent)
        has_no_usable_mtu = False
        if sample.loses_large_packets:
            has_no_usable_mtu = await self._lower_mtu(state)
        if state.health is None:
            state.health = PathHealth(path.node, is_encrypted=path.is_encrypted)
        health = state.health
        before = (health.fault, state.send_only_until)
        now = asyncio.get_running_loop().time()
        if sample.is_one_way:
            state.send_only_until = now + _SEND_ONLY_SECONDS
        elif now > state.send_only_until:
            state.send_only_until = 0
        health.add(sample, can_route_directly=path.can_route_directly, has_no_usable_mtu=has_no_usable_mtu)
        self._choose_route(state, sample, health)
        if (health.fault, state.send_only_until) != before:
            self._on_change()
        return health

    async def _lower_mtu(self, state: _PathState) -> bool:
        """Searches for the path's MTU, and sets it as an override.

        Returns True if small packets pass, but not those of IP's minimum MTU (576 in IPv4, 1280 in IPv6).
        """
        if mtu := await self.prober.find_mtu(state.path):
            self._set_override(state.path, mtu=mtu if mtu < state.path.mtu else 0)
            return False
        # If small packets are lost too by now, the size was not the cause.
        (small_packets_pass,) = await self.prober.quick_check([state.path])
        return small_packets_pass

    def _choose_route(self, state: _PathState, sample: PathSample, health: PathHealth) -> None:
        """Switches a path to the tunnel if only that works, and removes its override if it stays silent."""
        if sample.needs_tunnel:
            self._use_tunnel(state.path)
            for _ in range(_TUNNEL_REQUEST_REPEATS):
                self.prober.forget([self.prober.send(state.path, ProbeKind.USE_TUNNEL)])
        elif health.silent_samples >= _SILENT_SAMPLES_TO_RESET and state.was_ready:
            self._set_override(state.path, use_tunnel=False, mtu=0)

    def _use_tunnel(self, path: PeerPath) -> None:
        if path.can_route_directly and not self.overrides.get(path.pod_cidr, RouteOverride()).use_tunnel:
            self._set_override(path, use_tunnel=True, mtu=0)
            self._generalize_tunnel()

    def _generalize_tunnel(self) -> None:
        """Switches the undiagnosed paths to the tunnel, if no direct route seems to work.

        Many clouds drop all packets with pod addresses, and diagnosing each pair of nodes would take long.
        """
        if sum(override.use_tunnel for override in self.overrides.values()) < _TUNNELS_TO_GENERALIZE:
            return
        direct = [
            state
            for cidr, state in self._states.items()
            if state.path.can_route_directly and cidr not in self.overrides
        ]
        if not any(state.is_replying for state in direct):
            for state in direct:
                if state.health is None:
                    self._set_override(state.path, use_tunnel=True, mtu=0)

    def _current_mtu(self, path: PeerPath) -> int:
        lowered = self.overrides.get(path.pod_cidr, RouteOverride()).mtu
        return min(lowered, path.mtu) if lowered else path.mtu

    def _set_override(self, path: PeerPath, *, mtu: int, use_tunnel: bool | None = None) -> None:
        """Sets a path's override. The MTU 0 means that of the device, and None keeps the choice of route."""
        before = self.overrides.pop(path.pod_cidr, RouteOverride())
        override = RouteOverride(before.use_tunnel if use_tunnel is None else use_tunnel, mtu)
        if override != RouteOverride():
            self.overrides[path.pod_cidr] = override
        if override != before:
            self._on_change()
