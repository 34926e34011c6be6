"""The userspace proxy's part in scaling to zero (docs/how-to/scale-to-zero.md).

While a Service sleeps, the proxy holds its TCP connections and UDP datagrams, asks the master to scale the
workload up, and delivers them once a pod listens. The proxy also reports how long each Service has been idle.

A port's gate holds the TCP connections, whereas datagrams are queued here. This module releases a gate as
soon as it is no longer shut.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.waiting import spawn_restarting
from orchestra_agent.features.scale_to_zero.held_connections import ConnectionGate, HeldConnections
from orchestra_agent.features.scale_to_zero.waker import WAKE_REPEAT_S
from orchestra_agent.network.userspace_proxy.balancer import PortBalancer
from orchestra_agent.network.userspace_proxy.datagrams import Send
from orchestra_agent.network.userspace_proxy.server import PortsOf

# The limits on the bytes of held datagrams: for one port, and for all ports.
PORT_BYTES_MAX = 256 << 10
_BYTES_MAX = 4 << 20
# The memory that is counted for a held datagram in addition to its payload.
OVERHEAD_BYTES: Final = 512
# The first and the longest wait for an ICMP "port unreachable" after sending a datagram. The longest is over
# a second, because after a burst of six, Linux sends only one such error per second to each remote machine.
_REFUSAL_WAIT_MIN_S = 0.01
_REFUSAL_WAIT_MAX_S = 1.1


class _Datagram(NamedTuple):
    # The event loop time at which it is dropped.
    expires_at: float
    # In bytes, including OVERHEAD_BYTES.
    size: int
    # Sends it to an endpoint. Returns the UDP flow that it used, or None if there is no endpoint.
    send: Send


class _Datagrams:
    """The held datagrams of one port, oldest first, and the task that delivers them."""

    def __init__(self) -> None:
        self.queue: deque[_Datagram] = deque()
        # The sum of the sizes in `queue`.
        self.size = 0
        # Set when the port's gate is released, so that its `holds` is false.
        self.opened = asyncio.Event()
        self.task: asyncio.Task[None] | None = None


class SleepingPorts:
    """Manages the ports of Services that can sleep.

    `wake` is the method of the agent's `ServiceWaker`. `ports_of` returns the balancers of a Service.
    """

    def __init__(self, wake: Callable[[str], None], ports_of: PortsOf) -> None:
        self.held_connections = HeldConnections(wake)
        self._ports_of = ports_of
        self._gates: dict[PortBalancer, ConnectionGate] = {}
        self._now = asyncio.get_running_loop().time
        # A port has an entry exactly while its delivery task runs. New datagrams then queue behind the rest.
        self._datagrams: dict[PortBalancer, _Datagrams] = {}
        # The sum of the sizes of all held datagrams.
        self._size = 0

    def update(self, port: PortBalancer, *, sleeps: bool) -> None:
        """Creates or updates the gate of a port whose Service can sleep, after the port's route has changed.

        `sleeps` is whether the Service is scaled to zero now.
        """
        if port not in self._gates:
            # With `waits_for_half_closed`, a client that has sent a FIN stays held, as it may want a reply.
            port.gate = self._gates[port] = ConnectionGate(
                self.held_connections,
                service="/".join(port.route.service),
                opened=partial(self._release, port),
                waits_for_half_closed=True,
            )
        addresses = [(each.host, each.port) for each in port.route.addresses]
        self._gates[port].update(is_asleep=sleeps and not addresses, endpoints=addresses)
        self._release(port)

    def forget(self, port: PortBalancer) -> None:
        """Stops holding traffic at a port that was removed, or whose Service can no longer sleep."""
        if port in self._gates:
            self._gates[port].close()
            self._release(port)
            del self._gates[port]
            port.gate = None

    def hold_datagram(self, port: PortBalancer, size: int, send: Send) -> bool:
        """Returns whether a datagram has to wait. If so, queues it, or drops it if a byte limit is hit."""
        held = self._datagrams.get(port)
        if held is None:
            if port.gate is None or not port.gate.holds:
                return False
            held = self._datagrams[port] = _Datagrams()
            held.task = spawn_restarting(partial(self._deliver, port, held), "held datagrams")
        size += OVERHEAD_BYTES
        if held.size + size <= PORT_BYTES_MAX and self._size + size <= _BYTES_MAX:
            held.queue.append(_Datagram(self._now() + self.held_connections.hold_s, size, send))
            held.size += size
            self._size += size
        port.used_at = self._now()
        if port in self._gates and self._gates[port].is_asleep:
            self.held_connections.wake(self._gates[port].service)
        return True

    def idle_ms(self, services: Sequence[str]) -> Mapping[str, int]:
        """Returns the idle time of each Service (NAMESPACE/NAME) that has ever had traffic here."""
        now = self._now()
        idle_ms = {}
        for service in services:
            namespace, _, name = service.partition("/")
            # `listens` is False if the proxy has closed its listening socket, because a hostNetwork pod needs
            # the same port number. The proxy then cannot see new traffic, so it counts the port as in use.
            times = [
                now
                if port.open_connections or port in self._datagrams or not port.route.listens
                else port.used_at
                for port in self._ports_of((namespace, name))
            ]
            if used_at := max(times, default=0):
                idle_ms[service] = int((now - used_at) * 1000)
        return idle_ms

    def _release(self, port: PortBalancer) -> None:
        if port in self._gates and not self._gates[port].is_shut:
            self._gates[port].release()
            if port in self._datagrams:
                self._datagrams[port].opened.set()

    async def _deliver(self, port: PortBalancer, held: _Datagrams) -> None:
        """Sends a port's held datagrams once its Service is awake.

        A pod without a readiness probe is ready before it listens. So the oldest datagram is sent repeatedly
        until the pod's kernel no longer refuses it, and only then are the others sent.
        """
        pause_s = _REFUSAL_WAIT_MIN_S
        while held.queue:
            if held.queue[0].expires_at <= self._now():
                self._take(held)
            elif port in self._gates and self._gates[port].holds:
                # Ask the master to scale up, and ask again every WAKE_REPEAT_S until the gate opens.
                self.held_connections.wake(self._gates[port].service)
                held.opened.clear()
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(WAKE_REPEAT_S):
                        await held.opened.wait()
            else:
                flow = held.queue[0].send()
                await asyncio.sleep(pause_s)
                pause_s = min(pause_s * 2, _REFUSAL_WAIT_MAX_S)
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
