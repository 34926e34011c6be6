"""Decides at which addresses a node serves each published port, and how. It is pure.

An *occupant* is something that already has a port: a program, a pod, the proxy for Ingresses, a node port or
an older Service. The node never serves a port at an address where an occupant has it. The *essential*
addresses are those at which users expect the port: localhost, the node's address, and the Service's host IP.
If an occupant has one of them, the port is not served at any address, and the node reports a problem.

A served address gets nftables rules where the kernel can forward it, which is faster and keeps the client's
address. Otherwise it gets a socket of the userspace proxy. Each port also has at least one socket, so that a
program that starts later is told that the port is in use.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.linux.ip import Ip
from orchestra_agent.network.services.endpoints import ProxyPort
from orchestra_agent.network.services.frontends import PROTOCOL_NUMBERS, NatFrontend, parse_ip

LOCALHOST: Final = (ip_address("127.0.0.1"), ip_address("::1"))
# The most sockets that a node opens for the published ports of all Services.
SOCKETS_MAX: Final = 8192


class Port(NamedTuple):
    """A port number with its protocol, "TCP" or "UDP"."""

    number: int
    protocol: str

    def __str__(self) -> str:
        return f"{self.number}/{self.protocol}"


class Occupant(NamedTuple):
    """Something that has a port at an address, which may be a wildcard."""

    address: Ip
    # A clause for the user, such as "nginx (process 7) listens on it".
    why: str
    is_pod: bool = False

    def has(self, address: Ip) -> bool:
        """Whether it has the port at an address. A socket at :: usually accepts IPv4 too."""
        if self.address.is_unspecified:
            return self.address.version == 6 or address.version == 4
        return self.address == address


@dataclass(frozen=True, slots=True)
class NodeAddresses:
    """The addresses at which a node may serve ports."""

    # The node's own address, and its gateway addresses in the pod network.
    node: Ip
    gateways: tuple[Ip, ...]
    # The machine's other addresses, including localhost, but not those of other nodes on this machine.
    machine: tuple[Ip, ...]
    # Whether other nodes run on this machine. Only one of them serves `machine` for each Service.
    is_shared: bool = False
    # Whether the nftables rules are in a namespace of their own, so that they apply only to pods.
    is_rootless: bool = False

    def is_on_machine(self, host: str) -> bool:
        """Whether a text, such as the address of an endpoint, is an address of this machine."""
        ip = parse_ip(host)
        return ip is not None and (ip.is_loopback or ip == self.node or ip in self.machine)


@dataclass(frozen=True, slots=True)
class Request:
    """What one Service asks of the node."""

    # NAMESPACE/NAME.
    name: str
    ports: tuple[Port, ...]
    # The only address to serve, or a wildcard for all of one IP version. None for all addresses.
    host_ip: Ip | None = None
    # Whether this node, and not another on the same machine, serves `NodeAddresses.machine`.
    serves_machine: bool = True
    # The IP versions in which the kernel can forward to the Service's endpoints.
    kernel_versions: tuple[int, ...] = ()
    # Whether all endpoints are on this machine. The kernel cannot forward from loopback to another machine.
    is_local: bool = True
    # The ports on which the Service's own pod listens in the machine's network. They need no forwarding.
    served_by_pod: frozenset[Port] = frozenset()
    # The ports on which a pod that has not started yet may listen in the machine's network. They get no
    # socket, which would keep that pod from listening.
    kept_for_pod: frozenset[Port] = frozenset()


@dataclass(slots=True)
class Publication:
    """How the node serves one Service."""

    # Whether the node has an address that the Service asks for.
    has_address: bool = True
    sockets: list[ProxyPort] = field(default_factory=list)
    frontends: list[NatFrontend] = field(default_factory=list)
    # Why each port that is not served is unavailable, as a clause for the user.
    problems: dict[Port, str] = field(default_factory=dict)

    def withdraw(self, failed: Iterable[ProxyPort]) -> None:
        """Gives up the ports of these sockets, which could not be opened, at all addresses."""
        for place in failed:
            self.problems[Port(place.port, place.protocol)] = f"the agent cannot listen on it at {place.host}"
        numbers = {(PROTOCOL_NUMBERS[port.protocol], port.number) for port in self.problems}
        self.sockets = [each for each in self.sockets if Port(each.port, each.protocol) not in self.problems]
        self.frontends = [each for each in self.frontends if (each.protocol, each.port) not in numbers]


def plan(
    requests: Sequence[Request], addresses: NodeAddresses, occupants: Mapping[Port, Sequence[Occupant]]
) -> list[Publication]:
    """Returns a publication for each request. Of two requests for one port, the earlier one gets it."""
    taken = {port: list(found) for port, found in occupants.items()}
    publications = []
    sockets_left = SOCKETS_MAX
    for request in requests:
        publication = _publish(request, addresses, taken, sockets_left)
        sockets_left -= len(publication.sockets)
        publications.append(publication)
    return publications


def _publish(
    request: Request, addresses: NodeAddresses, taken: dict[Port, list[Occupant]], sockets_left: int
) -> Publication:
    """Plans one Service, and adds the ports that it gets to `taken`."""
    own = (addresses.node, *addresses.gateways)
    requested = _requested_addresses(request.host_ip, (*own, *addresses.machine))
    served = [each for each in requested if request.serves_machine or each not in addresses.machine]
    essential = [each for each in served if each in (*LOCALHOST, addresses.node, request.host_ip)]
    by_kernel = {each for each in served if _can_kernel_forward(request, addresses, each)}
    # A port is reserved at all requested addresses, even at an address that another node of this machine
    # serves. All nodes of a machine thus agree on which Service has the port.
    reservations = [Occupant(each, f"the Service {request.name} has it") for each in requested]
    publication = Publication(has_address=bool(served))
    for port in request.ports:
        if port in request.served_by_pod:
            continue
        is_kept = port in request.kept_for_pod
        others = [each for each in taken.get(port, ()) if not (is_kept and each.is_pod)]
        why = next((each.why for each in others if any(map(each.has, essential))), "")
        free = [address for address in served if not any(each.has(address) for each in others)]
        listening = [] if is_kept else _socket_addresses(free, by_kernel, addresses)
        if served and not free and not why:
            why = others[0].why
        if not why and len(publication.sockets) + len(listening) > sockets_left:
            why = f"a node opens at most {SOCKETS_MAX} sockets for published ports"
        if why:
            publication.problems[port] = why
            continue
        taken.setdefault(port, []).extend(reservations)
        publication.sockets += [ProxyPort(port.number, port.protocol, str(each)) for each in listening]
        protocol = PROTOCOL_NUMBERS[port.protocol]
        publication.frontends += [
            NatFrontend(each, protocol, port.number) for each in free if each in by_kernel
        ]
    return publication


def _requested_addresses(host_ip: Ip | None, available: Iterable[Ip]) -> list[Ip]:
    unique = list(dict.fromkeys(available))
    if host_ip is None:
        return unique
    if host_ip.is_unspecified:
        return [each for each in unique if each.version == host_ip.version]
    return [host_ip] if host_ip in unique else []


def _can_kernel_forward(request: Request, addresses: NodeAddresses, address: Ip) -> bool:
    if address.version not in request.kernel_versions:
        return False
    if address.is_loopback and (address.version == 6 or not request.is_local):
        return False
    # The rules of a node outlast its agent, and would capture the connections if another node took over.
    return not (addresses.is_shared and address in addresses.machine)


def _socket_addresses(free: Sequence[Ip], by_kernel: Collection[Ip], addresses: NodeAddresses) -> list[Ip]:
    """Returns those of the `free` addresses that get a socket. The kernel forwards at `by_kernel`."""
    if addresses.is_rootless:
        # The rules apply only to pods, so every other client needs a socket.
        return [each for each in free if each not in addresses.gateways]
    # Programs usually bind a wildcard address or 127.0.0.1, and a socket at the latter prevents both.
    return [each for each in free if each not in by_kernel or each in LOCALHOST] or list(free[:1])


def describe_problems(problems: Mapping[Port, str]) -> str:
    """Returns a message about a Service's unavailable ports. It names a few, and counts the rest."""
    clauses = [f"port {port}: {why}" for port, why in sorted(problems.items())[:3]]
    if len(problems) > len(clauses):
        clauses.append(f"{len(problems) - len(clauses)} more ports")
    return "; ".join(clauses)
