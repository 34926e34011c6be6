"""Holds the TCP connections that a proxy has accepted for a Service that is scaled to zero.

The userspace proxy and the ingress proxy each have one `HeldConnections`, and one `ConnectionGate` for each
port of a Service that can sleep.

Nothing is read from a held connection, so its bytes wait in the kernel's buffer and at its client.
"""

import asyncio
import contextlib
import itertools
import select
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

from orchestra.aio.waiting import spawn_restarting
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.features.scale_to_zero.listening import until_listening
from orchestra_agent.features.scale_to_zero.waker import WAKE_REPEAT_S

# The most held connections in total and per Service, so that one Service cannot crowd out all others.
HELD_MAX: Final = 2048
HELD_PER_SERVICE_MAX: Final = 1024
# Connections are released in batches, because a pod's listen backlog is often only 128.
_BATCH = 50
_BATCH_PAUSE_S = 0.01
# The poll events of a socket that is reset, closed in both directions, or no longer open.
_GONE: Final = select.POLLERR | select.POLLHUP | select.POLLNVAL


class HeldConnections:
    """The held connections of one proxy. It limits their number, and keeps waking their Services.

    `wake` takes a Service as NAMESPACE/NAME. A connection is refused after it has been held for `hold_s`.
    """

    def __init__(self, wake: Callable[[str], None], *, hold_s: float = HOLD_SECONDS) -> None:
        self.wake = wake
        self.hold_s = hold_s
        # A held connection is identified by its *verdict*: a future whose result is whether it may continue.
        # This maps each verdict to the connection's gate and file descriptor, oldest first. It is always the
        # union of the gates' `waiting`.
        self._held: dict[asyncio.Future[bool], tuple[ConnectionGate, int]] = {}
        # The number of held connections of each Service.
        self._counts: Counter[str] = Counter()
        # The timer for `_tick`, which runs every WAKE_REPEAT_S seconds while connections are held.
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._held)

    async def wait(self, gate: "ConnectionGate", descriptor: int) -> bool:
        """Waits until the gate releases a socket, and returns True.

        Returns False if too many connections are held, if `hold_s` has passed, or if the client has gone.
        """
        if not self._make_room(gate.service):
            return False
        loop = asyncio.get_running_loop()
        verdict: asyncio.Future[bool] = loop.create_future()
        self._held[verdict] = gate, descriptor
        self._counts[gate.service] += 1
        gate.waiting[verdict] = descriptor
        if self._timer is None:
            self._timer = loop.call_later(WAKE_REPEAT_S, self._tick)
        expiry = loop.call_later(self.hold_s, self.decide, verdict, False)
        try:
            return await verdict
        finally:
            expiry.cancel()
            self.decide(verdict, False)

    def decide(self, verdict: "asyncio.Future[bool]", passes: bool) -> None:
        """Ends the wait of a connection with the result `passes`. Does nothing if the wait is over."""
        if (held := self._held.pop(verdict, None)) is None:
            return
        gate, _ = held
        del gate.waiting[verdict]
        self._counts[gate.service] -= 1
        if not self._counts[gate.service]:
            del self._counts[gate.service]
        if not verdict.done():
            verdict.set_result(passes)

    def _make_room(self, service: str) -> bool:
        """Returns whether one more connection fits. At a limit, it first evicts half-closed connections.

        A client that has sent a FIN has probably given up. But it may also have only finished sending, and
        still await its response, so it is evicted only when the room is needed.
        """
        if self._counts[service] >= HELD_PER_SERVICE_MAX:
            candidates = {
                verdict: fd for verdict, (gate, fd) in self._held.items() if gate.service == service
            }
        elif len(self._held) >= HELD_MAX:
            candidates = {verdict: fd for verdict, (_, fd) in self._held.items()}
        else:
            return True
        half_closed = _with_events(candidates, select.POLLRDHUP)
        for verdict in half_closed:
            self.decide(verdict, False)
        return bool(half_closed)

    def _tick(self) -> None:
        """Drops abandoned connections, and asks again to wake each Service that still sleeps."""
        for gate in {gate for gate, _ in self._held.values()}:
            gate.drop_abandoned()
            if gate.waiting and gate.is_asleep:
                self.wake(gate.service)
        self._timer = asyncio.get_running_loop().call_later(WAKE_REPEAT_S, self._tick) if self._held else None


class ConnectionGate:
    """Holds the connections to one port of the Service NAMESPACE/NAME while no pod can accept them.

    A gate goes through four states, in this order. `is_asleep` implies `is_shut`, which implies `holds`.

    1. `is_asleep`: the port has no endpoint, and a new connection wakes the Service.
    2. `is_shut`: there are endpoints, but they may still refuse connections: Kubernetes marks a pod without a
       readiness probe as ready as soon as it runs. The gate tries to connect to them, and calls `opened` when
       one no longer refuses, or after `hold_s`. This state is skipped if no connection is held.
    3. `holds`: the gate waits for the proxy to call `release`, which the proxy does once it is configured to
       forward connections to the new endpoints.
    4. Open: connections bypass the gate.

    With `waits_for_half_closed`, a client that has sent a FIN stays held, as it may still want a response.
    """

    def __init__(
        self, held: HeldConnections, service: str, opened: Callable[[], None], *, waits_for_half_closed: bool
    ) -> None:
        self.service = service
        self.is_asleep = False
        self.is_shut = False
        # Whether the proxy must pass new connections to `hold`.
        self.holds = False
        # The file descriptor of each held connection by its verdict, oldest first. Only HeldConnections
        # changes this dictionary.
        self.waiting: dict[asyncio.Future[bool], int] = {}
        self._held = held
        self._opened = opened
        # The poll events, besides those in _GONE, which show that a client has given up.
        self._abandon_events = 0 if waits_for_half_closed else select.POLLRDHUP
        self._endpoints: Collection[tuple[str, int]] = ()
        self._sources: Collection[str] = ()
        # The task that probes the endpoints. It exists only in state 2.
        self._probe_task: asyncio.Task[None] | None = None

    def update(
        self, is_asleep: bool, endpoints: Collection[tuple[str, int]], sources: Collection[str] = ()
    ) -> None:
        """Applies the port's current state.

        `sources` are the source IP addresses for the gate's test connections to the endpoints.
        """
        self.is_asleep = is_asleep
        self._endpoints = endpoints
        self._sources = sources
        needs_probe = not is_asleep and self.is_shut and self.waiting and endpoints
        if not needs_probe:
            self._stop_probing()
            self.is_shut = is_asleep
            self.holds |= is_asleep
        elif self._probe_task is None:
            self._probe_task = spawn_restarting(self._open_when_listening, "wake probe")
        if is_asleep and self.waiting:
            self._held.wake(self.service)

    async def hold(self, transport: asyncio.Transport) -> bool:
        """Wakes the Service and waits for `release`. Returns whether the connection may pass.

        The caller must resume reading from the transport.
        """
        transport.pause_reading()
        if self.is_asleep:
            self._held.wake(self.service)
        return await self._held.wait(self, transport.get_extra_info("socket").fileno())

    def release(self) -> None:
        """Lets the held connections pass, unless the gate is shut."""
        if self.holds and not self.is_shut:
            self.holds = False
            self.drop_abandoned()
            self._release_batch()

    def close(self) -> None:
        """Retires the gate, and lets all connections pass. The port is gone, or the Service cannot sleep."""
        self.update(is_asleep=False, endpoints=())
        self.release()

    def drop_abandoned(self) -> None:
        """Ends the wait of the connections whose clients have given up."""
        for verdict in _with_events(self.waiting, self._abandon_events):
            self._held.decide(verdict, False)

    def _release_batch(self) -> None:
        if not self.holds:
            for verdict in list(itertools.islice(self.waiting, _BATCH)):
                self._held.decide(verdict, True)
            if self.waiting:
                asyncio.get_running_loop().call_later(_BATCH_PAUSE_S, self._release_batch)

    def _stop_probing(self) -> None:
        if self._probe_task is not None:
            self._probe_task.cancel()
            self._probe_task = None

    async def _open_when_listening(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._held.hold_s):
                # Once no connection is held, the lambda returns no endpoints, which ends the probing.
                await until_listening(lambda: self._endpoints if self.waiting else (), self._sources)
        self.is_shut = False
        self._probe_task = None
        self._opened()


def _with_events(sockets: dict["asyncio.Future[bool]", int], events: int) -> list["asyncio.Future[bool]"]:
    """Returns the connections that are reset or closed both ways, or have one of poll's `events`."""
    poll = select.poll()
    for descriptor in sockets.values():
        poll.register(descriptor, events)
    matching = {descriptor for descriptor, happened in poll.poll(0) if happened & (events | _GONE)}
    return [verdict for verdict, descriptor in sockets.items() if descriptor in matching]
