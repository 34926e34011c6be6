"""Gives each Service a loopback address in place of its cluster IP, and decides on which ports to listen.

The proxy listens on the Service's own port only if that takes the port from no other program. Otherwise it
listens on a substitute port.
"""

import errno
import json
import zlib
from collections.abc import Collection
from dataclasses import astuple, field
from ipaddress import ip_address
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects.workloads.scale_to_zero import wakes
from orchestra.pb import core, discovery
from orchestra_agent.network.kernel.sockets import bind_error
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.endpoints import ProxyPort, proxied_ports
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE
from orchestra_agent.node.address import is_assigned

PORTS_MAX: Final = 512
# Substitute ports lie below the ports of containers. Port 80 becomes 18080.
_SUBSTITUTES: Final = range(18_000, 20_000)


@dataclass(slots=True)
class Assignment:
    """The address and ports that a Service was given. They are saved, because running pods may know them.

    The dictionaries name ports in the form `80/TCP`.
    """

    # The last two bytes of the Service's loopback address.
    low: int
    # How many ports the Service has.
    size: int = 0
    # The substitute for each port that has one.
    substitutes: dict[str, int] = field(default_factory=dict)
    # The Service's own ports that are left to other programs, each with the reason. A port is not taken back
    # when it becomes free, because the other program may only be restarting.
    ceded: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class Plan:
    """How one Service is served at its loopback address."""

    # The loopback address.
    host: str
    # Where clients are told to find each port.
    told: list[tuple[ProxyPort, core.ServicePort]] = field(default_factory=list)
    # Where the proxy listens.
    listen: list[tuple[ProxyPort, core.ServicePort]] = field(default_factory=list)
    # The Service's own ports that are left to other programs, each with the reason.
    ceded: dict[str, str] = field(default_factory=dict)
    # True if a pod is about to listen on one of the ports, so that the plan must be made again soon.
    waits: bool = False


def decode_assignments(content: bytes) -> tuple[int, dict[ServiceKey, Assignment]]:
    """Decodes `LoopbackAddresses.dump` into the block's number and the assignments. Raises: ValueError."""
    try:
        block, rows = json.loads(content)
        return int(block), {
            (str(namespace), str(name)): Assignment(
                int(low) & 0xFFFF,
                int(size),
                {port: int(number) & 0xFFFF for port, number in substitutes.items()},
                {port: str(why) for port, why in ceded.items()},
            )
            for namespace, name, low, size, substitutes, ceded in rows
        }
    except (TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise ValueError(str(error)) from None


class LoopbackAddresses:
    """Hands out the addresses in 127.<block>.0.0/16 to Services. Bound: 512 ports in all."""

    def __init__(self, block: int, assignments: dict[ServiceKey, Assignment]) -> None:
        self._block = block
        self._assignments = assignments
        self._used = {0, *(each.low for each in assignments.values())}
        self.room = PORTS_MAX - sum(each.size for each in assignments.values())

    def dump(self) -> bytes:
        """Encodes the block's number and the assignments, for the next agent."""
        rows = [(*key, *astuple(each)) for key, each in sorted(self._assignments.items())]
        return json.dumps([self._block, rows]).encode()

    def release(self, key: ServiceKey) -> None:
        """Takes a Service's address back, if it has one."""
        if (assignment := self._assignments.pop(key, None)) is not None:
            self._used.discard(assignment.low)
            self.room += assignment.size

    def plan(
        self,
        service: core.Service,
        slices: Collection[discovery.EndpointSlice],
        awaited: Collection[ProxyPort],
    ) -> Plan | None:
        """Decides where a Service is served, or returns None if there is no room for its ports.

        `awaited` has the places where pods of this machine are about to listen.
        """
        ports = {f"{port.port}/{port.protocol or 'TCP'}": port for port in proxied_ports(service)}
        assignment = self._assign(service, ports)
        if assignment is None:
            return None
        plan = Plan(self._host(assignment.low))
        for name, port in ports.items():
            own = ProxyPort(port.port, port.protocol or "TCP", plan.host)
            error = self._error(own)
            pods = _local_endpoints_on(own, slices)
            if error == errno.EACCES:
                assignment.ceded[name] = "only root may listen on it"
            elif (service.metadata.namespace, service.metadata.name) == KUBERNETES_SERVICE:
                # Every cluster has this Service, whether or not its owner needs it.
                assignment.ceded[name] = "the machine's web server may need it"
            elif pods:
                # If one of them listens at 0.0.0.0, it answers at the Service's address by itself.
                assignment.ceded.pop(name, None)
            elif error == errno.EADDRINUSE:
                assignment.ceded[name] = "another program listens on it at every address"
            if name in assignment.ceded:
                if name not in assignment.substitutes:
                    taken = {*assignment.substitutes.values(), *(each.port for each in ports.values())}
                    assignment.substitutes[name] = self._substitute(own, taken)
            # Before there is an endpoint, nobody knows whether the Service's own pods need the port. But
            # the pods of a Service that sleeps start only after a connection.
            elif error != errno.EADDRINUSE and (any(each.endpoints for each in slices) or wakes(slices)):
                pods |= {place.host for place in awaited if place[:2] == own[:2]}
                if pods and errno.EADDRINUSE not in {bind_error(host, *own[:2]) for host in pods}:
                    plan.waits = True
                else:
                    plan.listen.append((own, port))
            told = own._replace(port=assignment.substitutes.get(name, own.port))
            plan.told.append((told, port))
            if told != own:
                plan.listen.append((told, port))
        plan.ceded = dict(assignment.ceded)
        return plan

    def _assign(self, service: core.Service, ports: dict[str, core.ServicePort]) -> Assignment | None:
        key = (service.metadata.namespace, service.metadata.name)
        before = self._assignments.get(key)
        self.release(key)
        if len(ports) > self.room:
            return None
        found = before or Assignment(_low_bytes(service))
        while found.low in self._used:
            found.low = (found.low + 1) & 0xFFFF
        own = {port.port for port in ports.values()}
        found.size = len(ports)
        found.substitutes = {
            n: port for n, port in found.substitutes.items() if n in ports and port not in own
        }
        found.ceded = {name: why for name, why in found.ceded.items() if name in ports}
        self._assignments[key] = found
        self._used.add(found.low)
        self.room -= found.size
        return found

    def _substitute(self, own: ProxyPort, taken: set[int]) -> int:
        first = own.port % 1000
        numbers = (number for number in _SUBSTITUTES[first:] if number not in taken)
        return next((n for n in numbers if not self._error(own._replace(port=n))), _SUBSTITUTES[first])

    def _error(self, place: ProxyPort) -> int:
        """Returns the errno that keeps the proxy from binding a port, or 0.

        It tries the block's first address, which no Service has.
        """
        return bind_error(self._host(0), place.port, place.protocol)

    def _host(self, low: int) -> str:
        return f"127.{self._block}.{low >> 8}.{low & 0xFF}"


def _low_bytes(service: core.Service) -> int:
    try:
        return int(ip_address(service.spec.clusterIP)) & 0xFFFF
    except ValueError:
        # A master of version 0.3.0 gives no cluster IPs.
        return zlib.crc32(f"{service.metadata.namespace}/{service.metadata.name}".encode()) & 0xFFFF


def _local_endpoints_on(place: ProxyPort, slices: Collection[discovery.EndpointSlice]) -> set[str]:
    """Returns this machine's addresses at which endpoints, ready or not, have the port of `place`."""
    hosts = {
        host
        for slice_ in slices
        if slice_.addressType != "FQDN"
        if any((port.port, port.protocol or "TCP") == place[:2] for port in slice_.ports)
        for endpoint in slice_.endpoints
        for host in endpoint.addresses[:1]
    }
    return set(filter(is_assigned, hosts))
