"""The userspace proxy's part in scaling to zero: it holds what comes for sleeping Services, and reports use.

The proxy loads this module with its first Service that wakes.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra_agent.network.scale_to_zero.held_connections import Gate, HeldConnections
from orchestra_agent.network.scale_to_zero.waker import REPEAT_S, Sleepers
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.userspace_proxy.balancer import Balancer
from orchestra_agent.network.userspace_proxy.datagrams import Send

# The bytes of the held datagrams of one port, and of all ports.
PORT_BYTES_MAX = 256 << 10
_BYTES_MAX = 4 << 20
# What a held datagram takes beside its content.
OVERHEAD_BYTES: Final = 512
# The first and the longest wait for the refusal of a datagram. Linux sends another machine six refusals at
# once, and then one a second.
_HASTE_S = 0.01
_PAUSE_S = 1.1


class _Datagram(NamedTuple):
    expires_at: float
    size: int
    send: Send


class _Datagrams:
    """The held datagrams of one port, from the oldest on, and the task that delivers them."""

    def __init__(self) -> None:
        self.queue: deque[_Datagram] = deque()
        self.size = 0
        self.opened = asyncio.Event()
        self.task: asyncio.Task[None] | None = None


class SleepingPorts:
    """Gives gates to the ports of Services that wake. `ports_of` returns the balancers of a Service."""

    def __init__(self, sleepers: Sleepers, ports_of: Callable[[ServiceKey], Iterable[Balancer]]) -> None:
        self.room = HeldConnections(sleepers.wake)
        self._ports_of = ports_of
        self._now = asyncio.get_running_loop().time
        self._datagrams: dict[Balancer, _Datagrams] = {}
        self._size = 0
        sleepers.add_source(self.idle_ms)

    def follow(self, port: Balancer, *, sleeps: bool) -> None:
        """Takes the new route of a port whose Service wakes."""
        if port.gate is None:
            opened = partial(self._release, port)
            port.gate = Gate(self.room, "/".join(port.route.service), opened, waits_for_half_closed=True)
        addresses = [(each.host, each.port) for each in port.route.addresses]
        port.gate.follow(sleeps and not addresses, addresses)
        self._release(port)

    def forget(self, port: Balancer) -> None:
        """Ends the holding at a port that is gone, or whose Service no longer wakes."""
        if port.gate is not None:
            port.gate.close()
            self._release(port)
            port.gate = None

    def hold_datagram(self, port: Balancer, size: int, send: Send) -> bool:
        """Takes a datagram that has to wait, and returns whether it has. One beyond the bounds is lost."""
        held = self._datagrams.get(port)
        if held is None:
            if port.gate is None or not port.gate.holds:
                return False
            held = self._datagrams[port] = _Datagrams()
            held.task = asyncio.create_task(self._deliver(port, held))
        size += OVERHEAD_BYTES
        if held.size + size <= PORT_BYTES_MAX and self._size + size <= _BYTES_MAX:
            held.queue.append(_Datagram(self._now() + self.room.hold_s, size, send))
            held.size += size
            self._size += size
        port.used_at = self._now()
        if port.gate is not None and port.gate.is_asleep:
            self.room.wake(port.gate.service)
        return True

    async def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns for how long the proxy has carried nothing for each Service that it has ever served."""
        now = self._now()
        found = {}
        for service in services:
            namespace, _, name = service.partition("/")
            # Where a pod has taken the proxy's port, its connections pass unseen.
            times = [
                now if port.clients or port in self._datagrams or not port.route.listens else port.used_at
                for port in self._ports_of((namespace, name))
            ]
            if used_at := max(times, default=0):
                found[service] = int((now - used_at) * 1000)
        return found

    def _release(self, port: Balancer) -> None:
        if port.gate is not None and not port.gate.is_shut:
            port.gate.release()
            if port in self._datagrams:
                self._datagrams[port].opened.set()

    async def _deliver(self, port: Balancer, held: _Datagrams) -> None:
        """Sends a port's held datagrams once its Service is awake.

        A pod without a readiness probe is ready before it listens. So the oldest datagram is sent until the
        pod's kernel no longer refuses it, and only then the others.
        """
        pause_s = _HASTE_S
        while held.queue:
            if held.queue[0].expires_at <= self._now():
                self._take(held)
            elif port.gate is not None and port.gate.holds:
                self.room.wake(port.gate.service)
                held.opened.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(REPEAT_S):
                        await held.opened.wait()
            else:
                flow = held.queue[0].send()
                await asyncio.sleep(pause_s)
                pause_s = min(pause_s * 2, _PAUSE_S)
                if flow is None or not flow.is_refused:
                    self._take(held)
                    while held.queue:
                        self._take(held).send()
        del self._datagrams[port]

    def _take(self, held: _Datagrams) -> _Datagram:
        oldest = held.queue.popleft()
        held.size -= oldest.size
        self._size -= oldest.size
        return oldest
