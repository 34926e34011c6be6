"""The account of the packets that a node holds for sleeping Services, and their limits. Pure."""

from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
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
    """The first packet of a connection, or a datagram, that the kernel keeps."""

    # The kernel's name for it.
    number: int
    frontend: NatFrontend
    source: Ip
    source_port: int
    size: int
    # Whether it has arrived by a device, as opposed to being sent by a program of the node.
    is_forwarded: bool


@dataclass(slots=True)
class _Line:
    """The packets of one Service, oldest first, each with its deadline."""

    packets: dict[object, tuple[Packet, float]] = field(default_factory=dict)
    size: int = 0


class WaitingRoom:
    """Decides which packets may wait. The caller gives a verdict on each packet that a method returns."""

    def __init__(self) -> None:
        self._lines: dict[ServiceKey, _Line] = {}
        self._count = self._size = 0

    def __contains__(self, service: ServiceKey) -> bool:
        return service in self._lines

    def services(self) -> list[ServiceKey]:
        """Returns the Services for which packets wait."""
        return list(self._lines)

    def add(self, service: ServiceKey, packet: Packet, now: float) -> list[Packet]:
        """Lets a packet wait if there is room. Returns the packets to drop, which may include this one.

        A repeated SYN replaces the earlier one, which the kernel may have dropped meanwhile.
        """
        line = self._lines.setdefault(service, _Line())
        is_datagram = packet.frontend.protocol == _UDP
        name = packet.number if is_datagram else (packet.frontend, packet.source, packet.source_port)
        earlier, deadline = line.packets.get(name, (None, now + HOLD_SECONDS))
        count, size = (1, packet.size) if earlier is None else (0, packet.size - earlier.size)
        if (
            len(line.packets) + count > SERVICE_PACKETS_MAX
            or line.size + size > SERVICE_BYTES_MAX
            or self._count + count > PACKETS_MAX
            or self._size + size > BYTES_MAX
        ):
            if not line.packets:
                del self._lines[service]
            return [packet]
        line.packets[name] = packet, deadline
        line.size = line.size + size
        self._size = self._size + size
        self._count = self._count + count
        return [] if earlier is None else [earlier]

    def frontends(self, service: ServiceKey) -> set[NatFrontend]:
        """Returns the frontends of a Service at which packets wait."""
        return {packet.frontend for packet, _ in self._lines[service].packets.values()}

    def take(self, service: ServiceKey, frontends: set[NatFrontend]) -> list[Packet]:
        """Removes and returns the packets to some frontends of a Service, oldest first."""
        waiting = self._lines[service].packets.items()
        return self._remove(service, [name for name, (each, _) in waiting if each.frontend in frontends])

    def expire(self, now: float) -> list[Packet]:
        """Removes and returns the packets that have waited for too long."""
        return [
            packet
            for service, line in list(self._lines.items())
            for packet in self._remove(service, [name for name, (_, at) in line.packets.items() if at <= now])
        ]

    def _remove(self, service: ServiceKey, names: list[object]) -> list[Packet]:
        line = self._lines[service]
        found = [line.packets.pop(name)[0] for name in names]
        size = sum(each.size for each in found)
        line.size = line.size - size
        self._size = self._size - size
        self._count = self._count - len(found)
        if not line.packets:
            del self._lines[service]
        return found
