"""Holds the connections that a proxy has accepted for a Service that sleeps, until a pod listens.

Nothing is read from a held connection, so its bytes wait in the kernel's buffer and at its client.
"""

import asyncio
import contextlib
import itertools
import select
from collections import Counter
from collections.abc import Callable, Collection
from typing import Final

from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.scale_to_zero.listening import until_listening
from orchestra_agent.network.scale_to_zero.waker import REPEAT_S

# One Service whose pods never get ready must leave room for the others.
HELD_MAX: Final = 2048
HELD_PER_SERVICE_MAX: Final = 1024
# Connections pass in batches, because a pod's queue of connections to accept often has only 128 places.
_BATCH = 50
_BATCH_PAUSE_S = 0.01
_GONE: Final = select.POLLERR | select.POLLHUP | select.POLLNVAL


class HeldConnections:
    """The held connections of one proxy. It bounds their number, and keeps asking to wake their Services."""

    def __init__(self, wake: Callable[[str], None], *, hold_s: float = HOLD_SECONDS) -> None:
        self.wake = wake
        self.hold_s = hold_s
        # The gate and the socket of each connection, from the oldest on. Its future says whether it may pass.
        self._held: dict[asyncio.Future[bool], tuple[Gate, int]] = {}
        self._counts: Counter[str] = Counter()
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._held)

    async def wait(self, gate: "Gate", descriptor: int) -> bool:
        """Waits until a gate releases a socket. Returns False if it is refused, or its client has gone."""
        if not self._make_room(gate.service):
            return False
        loop = asyncio.get_running_loop()
        verdict: asyncio.Future[bool] = loop.create_future()
        self._held[verdict] = gate, descriptor
        self._counts[gate.service] += 1
        gate.waiting[verdict] = descriptor
        self._timer = self._timer or loop.call_later(REPEAT_S, self._repeat)
        expiry = loop.call_later(self.hold_s, self.decide, verdict, False)
        try:
            return await verdict
        finally:
            expiry.cancel()
            self.decide(verdict, False)

    def decide(self, verdict: "asyncio.Future[bool]", passes: bool) -> None:
        """Ends the wait of a connection, unless it has ended."""
        if (held := self._held.pop(verdict, None)) is None:
            return
        gate = held[0]
        del gate.waiting[verdict]
        self._counts[gate.service] -= 1
        if not self._counts[gate.service]:
            del self._counts[gate.service]
        if not verdict.done():
            verdict.set_result(passes)

    def _make_room(self, service: str) -> bool:
        """Returns whether one more connection fits, if need be in place of one whose client has closed.

        Such a client has probably given up. But TCP does not tell it from one that still awaits its answer.
        """
        if self._counts[service] >= HELD_PER_SERVICE_MAX:
            rivals = {verdict: held[1] for verdict, held in self._held.items() if held[0].service == service}
        elif len(self._held) >= HELD_MAX:
            rivals = {verdict: held[1] for verdict, held in self._held.items()}
        else:
            return True
        ended = _with_events(rivals, select.POLLRDHUP)
        for verdict in ended:
            self.decide(verdict, False)
        return bool(ended)

    def _repeat(self) -> None:
        for gate in {gate for gate, _ in self._held.values()}:
            gate.forget_the_gone()
            if gate.waiting and gate.is_asleep:
                self.wake(gate.service)
        self._timer = asyncio.get_running_loop().call_later(REPEAT_S, self._repeat) if self._held else None


class Gate:
    """Where the connections to one port of the Service NAMESPACE/NAME wait.

    A pod without a readiness probe is ready before it listens. So while connections wait, the gate stays shut
    until an endpoint no longer refuses, and then calls `opened`. `waits_for_half_closed` says that a client
    which has closed its end may still want an answer.
    """

    def __init__(
        self, room: HeldConnections, service: str, opened: Callable[[], None], *, waits_for_half_closed: bool
    ) -> None:
        self.service = service
        self.is_asleep = self.is_shut = False
        # Whether new connections must be given to `hold`. It stays true after `is_shut`, until `release`.
        self.holds = False
        self.waiting: dict[asyncio.Future[bool], int] = {}
        self._room = room
        self._opened = opened
        self._ending = 0 if waits_for_half_closed else select.POLLRDHUP
        self._endpoints: Collection[tuple[str, int]] = ()
        self._sources: Collection[str] = ()
        self._trying: asyncio.Task[None] | None = None

    def follow(
        self, is_asleep: bool, endpoints: Collection[tuple[str, int]], sources: Collection[str] = ()
    ) -> None:
        """Takes the port's state. `sources` are the addresses from which the proxy connects to endpoints."""
        self.is_asleep = is_asleep
        self._endpoints = endpoints
        self._sources = sources
        if is_asleep or not (self.is_shut and self.waiting and endpoints):
            self._stop_trying()
            self.is_shut = is_asleep
            self.holds |= is_asleep
        elif self._trying is None:
            self._trying = asyncio.create_task(self._open_when_listening())
        if is_asleep and self.waiting:
            self._room.wake(self.service)

    async def hold(self, transport: asyncio.Transport) -> bool:
        """Wakes the Service and waits for `release`. Returns whether the connection may pass.

        The caller must resume reading from the transport.
        """
        transport.pause_reading()
        if self.is_asleep:
            self._room.wake(self.service)
        return await self._room.wait(self, transport.get_extra_info("socket").fileno())

    def release(self) -> None:
        """Lets the held connections pass, unless the gate is shut."""
        if self.holds and not self.is_shut:
            self.holds = False
            self.forget_the_gone()
            self._release_some()

    def close(self) -> None:
        """Lets all connections pass, because the port is gone or its Service no longer sleeps at all."""
        self.follow(False, ())
        self.release()

    def forget_the_gone(self) -> None:
        """Ends the wait of the connections whose clients have given up."""
        for verdict in _with_events(self.waiting, self._ending):
            self._room.decide(verdict, False)

    def _release_some(self) -> None:
        if not self.holds:
            for verdict in list(itertools.islice(self.waiting, _BATCH)):
                self._room.decide(verdict, True)
            if self.waiting:
                asyncio.get_running_loop().call_later(_BATCH_PAUSE_S, self._release_some)

    def _stop_trying(self) -> None:
        if self._trying is not None:
            self._trying.cancel()
            self._trying = None

    async def _open_when_listening(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._room.hold_s):
                await until_listening(lambda: self._endpoints if self.waiting else (), self._sources)
        self.is_shut = False
        self._trying = None
        self._opened()


def _with_events(sockets: dict["asyncio.Future[bool]", int], events: int) -> list["asyncio.Future[bool]"]:
    """Returns the connections that are reset or closed both ways, or have one of poll's `events`."""
    poll = select.poll()
    for descriptor in sockets.values():
        poll.register(descriptor, events)
    found = {descriptor for descriptor, happened in poll.poll(0) if happened & (events | _GONE)}
    return [verdict for verdict, descriptor in sockets.items() if descriptor in found]
