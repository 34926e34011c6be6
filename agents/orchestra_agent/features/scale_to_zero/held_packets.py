"""Bookkeeping and limits for the packets that a node holds for Services that are scaled to zero.

The packets themselves wait in a netfilter queue in the kernel until the agent gives a *verdict* on each: drop
it or let it continue.

A packet expires after HOLD_SECONDS. Times, such as `now`, are in seconds on the event loop's clock.
"""

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend

# The limits for one Service, and for the node.
SERVICE_PACKETS_MAX = 1024
PACKETS_MAX = 4096
SERVICE_BYTES_MAX = 1 << 20
BYTES_MAX = 4 << 20
_UDP: Final = PROTOCOL_NUMBERS["UDP"]


class Packet(NamedTuple):
    """A packet in the kernel's queue: the first packet of a connection, or a UDP datagram."""

    # The packet's id in the kernel's queue, by which a verdict refers to it.
    number: int
    frontend: NatFrontend
    source: Ip
    source_port: int
    # In bytes.
    size: int
    # Whether it arrived on a network device, as opposed to being sent by a program on the node. With
    # `source`, it identifies clients outside the cluster.
    is_forwarded: bool


# Identifies a held packet: a datagram by its id, and a SYN by its connection, as (frontend, source, source
# port).
_PacketKey = int | tuple[NatFrontend, Ip, int]


@dataclass(slots=True)
class _ServiceQueue:
    """The records of one Service's held packets. The packets are all in the kernel's queue."""

    # Each packet with the time at which it expires, oldest first.
    packets: dict[_PacketKey, tuple[Packet, float]] = field(default_factory=dict)
    # The sum of their sizes.
    size: int = 0


class HeldPackets:
    """Tracks the held packets. The caller must give a verdict on each packet that a method returns."""

    def __init__(self) -> None:
        # A Service has an entry only while it has packets.
        self._queues: dict[ServiceKey, _ServiceQueue] = {}
        # The number of packets, and the sum of their sizes, over all Services.
        self._count = 0
        self._size = 0

    def __contains__(self, service: ServiceKey) -> bool:
        return service in self._queues

    def services(self) -> list[ServiceKey]:
        """Returns the Services for which packets wait."""
        return list(self._queues)

    def add(self, service: ServiceKey, packet: Packet, now: float) -> list[Packet]:
        """Holds a packet if the limits allow it. Returns the packets to drop, which may include this one.

        A retransmitted SYN replaces the earlier SYN of its connection, and inherits its deadline. The newer
        one is kept because the kernel can drop queued packets by itself, as when their interface goes down.
        """
        queue = self._queues.setdefault(service, _ServiceQueue())
        is_datagram = packet.frontend.protocol == _UDP
        key = packet.number if is_datagram else (packet.frontend, packet.source, packet.source_port)
        earlier, deadline = queue.packets.get(key, (None, now + HOLD_SECONDS))
        added_count = 1 if earlier is None else 0
        added_size = packet.size if earlier is None else packet.size - earlier.size
        if (
            len(queue.packets) + added_count > SERVICE_PACKETS_MAX
            or queue.size + added_size > SERVICE_BYTES_MAX
            or self._count + added_count > PACKETS_MAX
            or self._size + added_size > BYTES_MAX
        ):
            if not queue.packets:
                del self._queues[service]
            return [packet]
        queue.packets[key] = packet, deadline
        queue.size += added_size
        self._size += added_size
        self._count += added_count
        return [] if earlier is None else [earlier]

    def frontends(self, service: ServiceKey) -> set[NatFrontend]:
        """Returns the frontends of a Service at which packets wait."""
        return {packet.frontend for packet, _ in self._queues[service].packets.values()}

    def take(self, service: ServiceKey, frontends: set[NatFrontend]) -> list[Packet]:
        """Removes and returns a Service's packets to the given frontends, oldest first."""
        waiting = self._queues[service].packets.items()
        return self._remove(service, [key for key, (packet, _) in waiting if packet.frontend in frontends])

    def expire(self, now: float) -> list[Packet]:
        """Removes and returns the packets that have waited for HOLD_SECONDS. The caller drops them."""
        expired = []
        for service, queue in list(self._queues.items()):
            keys = [key for key, (_, deadline) in queue.packets.items() if deadline <= now]
            expired += self._remove(service, keys)
        return expired

    def _remove(self, service: ServiceKey, keys: list[_PacketKey]) -> list[Packet]:
        queue = self._queues[service]
        removed = [queue.packets.pop(key)[0] for key in keys]
        size = sum(packet.size for packet in removed)
        queue.size -= size
        self._size -= size
        self._count -= len(removed)
        if not queue.packets:
            del self._queues[service]
        return removed
