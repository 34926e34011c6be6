"""Assigns each Service a loopback address and ports, for nodes on which cluster IPs do not work.

The agent's userspace proxy serves each Service at an address in 127.<block>.0.0/16. Several agents can run on
one machine, so each has a different number as its `block`.

While the proxy listens on a port, even at a single loopback address, no other program can bind that port at
0.0.0.0. So the proxy uses the Service's own port, the one in its spec, only if no other program needs it.
Otherwise it *cedes* the port, and listens on a *substitute* port.
"""

import errno
import json
import zlib
from collections.abc import Collection
from dataclasses import astuple, dataclass, field
from ipaddress import ip_address
from typing import Final

from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import core, discovery
from orchestra_agent.network.kernel.sockets import bind_error
from orchestra_agent.network.services.catalog import ServiceKey
from orchestra_agent.network.services.endpoints import ProxyPort, proxied_ports
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE
from orchestra_agent.node.address import is_assigned

# The most ports that one agent serves at loopback addresses, over all Services.
PORTS_MAX: Final = 512
# Substitute ports lie below the ports that the agent allocates to containers (by default 20000-29999), so
# that the two ranges do not collide. Port 80 becomes 18080.
_SUBSTITUTES: Final = range(18_000, 20_000)


@dataclass(slots=True)
class Assignment:
    """The address and ports that a Service was given. They are saved, because running pods may rely on them.

    The saved form depends on the order of the fields. The dictionaries' keys are ports in the form `80/TCP`.
    """

    # The last two bytes of the Service's loopback address.
    low: int
    # How many of the PORTS_MAX ports the Service uses.
    port_count: int = 0
    # The substitute for each port that is or was ceded.
    substitutes: dict[str, int] = field(default_factory=dict)
    # The Service's own ports that are ceded to other programs, each with the reason. A port is not taken back
    # when it becomes free, because the other program may only be restarting.
    ceded: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class LoopbackPlan:
    """How one Service is served at its loopback address."""

    host: str
    # For each port of the Service, where clients should connect: at the substitute port if there is one.
    advertised: list[tuple[ProxyPort, core.ServicePort]] = field(default_factory=list)
    # Where the proxy listens. A Service's own port can be advertised and yet be missing here,
    # because the proxy leaves it to a pod of this machine that uses it or may need it.
    listening: list[tuple[ProxyPort, core.ServicePort]] = field(default_factory=list)
    # A copy of `Assignment.ceded`.
    ceded: dict[str, str] = field(default_factory=dict)
    # True if a pod is about to listen on one of the ports, so that the plan must be computed again soon.
    waits_for_pod: bool = False


def decode_assignments(content: bytes) -> tuple[int, dict[ServiceKey, Assignment]]:
    """Decodes `LoopbackAddresses.dump` into the block's number and the assignments. Raises: ValueError."""
    try:
        block, rows = json.loads(content)
        return int(block), {
            (str(namespace), str(name)): Assignment(
                int(low) & 0xFFFF,
                int(port_count),
                {port: int(number) & 0xFFFF for port, number in substitutes.items()},
                {port: str(why) for port, why in ceded.items()},
            )
            for namespace, name, low, port_count, substitutes, ceded in rows
        }
    except (TypeError, AttributeError, OverflowError, RecursionError) as error:
        raise ValueError(str(error)) from None


class LoopbackAddresses:
    """Allocates the addresses in 127.<block>.0.0/16 to Services, for at most PORTS_MAX ports in total."""

    def __init__(self, block: int, assignments: dict[ServiceKey, Assignment]) -> None:
        self._block = block
        self._assignments = assignments
        # The last two bytes of the allocated addresses. 0 is reserved for `_probe_bind`.
        self._used = {0, *(each.low for each in assignments.values())}
        # How many more ports may be served.
        self.free_ports = PORTS_MAX - sum(each.port_count for each in assignments.values())

    def dump(self) -> bytes:
        """Encodes the block's number and the assignments, so that the agent finds them after a restart."""
        rows = [(*key, *astuple(each)) for key, each in sorted(self._assignments.items())]
        return json.dumps([self._block, rows]).encode()

    def release(self, key: ServiceKey) -> None:
        """Frees a Service's address, if it has one."""
        if (assignment := self._assignments.pop(key, None)) is not None:
            self._used.discard(assignment.low)
            self.free_ports += assignment.port_count

    def plan(
        self,
        service: core.Service,
        slices: Collection[discovery.EndpointSlice],
        awaited: Collection[ProxyPort],
    ) -> LoopbackPlan | None:
        """Decides where a Service is served, or returns None if its ports would exceed PORTS_MAX.

        `awaited` has the ports on which pods of this machine are about to listen.
        """
        # These are the Service's TCP and UDP ports, because the proxy does not support SCTP.
        ports = {f"{port.port}/{port.protocol or 'TCP'}": port for port in proxied_ports(service)}
        assignment = self._assign(service, ports)
        if assignment is None:
            return None
        plan = LoopbackPlan(self._host(assignment.low))
        for name, port in ports.items():
            own = ProxyPort(port.port, port.protocol or "TCP", plan.host)
            error = self._probe_bind(own)
            pod_hosts = _local_endpoints_on(own, slices)
            if error == errno.EACCES:
                assignment.ceded[name] = "only root may listen on it"
            elif (service.metadata.namespace, service.metadata.name) == KUBERNETES_SERVICE:
                # The Service `kubernetes` exists in every cluster. If the proxy listened on its port 443, no
                # web server on this machine could ever bind 0.0.0.0:443.
                assignment.ceded[name] = "the machine's web server may need it"
            elif pod_hosts:
                # The Service's own pods use the port, so it does not count as ceded to another program. A pod
                # that listens at 0.0.0.0 also answers at the Service's loopback address, without the proxy.
                assignment.ceded.pop(name, None)
            elif error == errno.EADDRINUSE:
                assignment.ceded[name] = "another program listens on it at every address"
            if name in assignment.ceded:
                if name not in assignment.substitutes:
                    taken = {*assignment.substitutes.values(), *(each.port for each in ports.values())}
                    assignment.substitutes[name] = self._choose_substitute(own, taken)
            # Until there is an endpoint, it is unknown whether the Service's own pods need the port, so the
            # proxy does not take it. The exception is a workload that Orchestra scales to zero while it is
            # idle (`service_may_sleep`): the proxy must listen, because the next connection starts its pods.
            elif error != errno.EADDRINUSE and (
                any(each.endpoints for each in slices) or service_may_sleep(slices)
            ):
                pod_hosts |= {proxy_port.host for proxy_port in awaited if is_same_port(proxy_port, own)}
                # `pod_hosts` are the addresses at which pods need this port. The proxy listens only after a
                # pod has bound it, so as not to block that pod. `bind_error` is a trial bind's errno, or 0.
                bind_errors = {bind_error(host, own.port, own.protocol) for host in pod_hosts}
                if pod_hosts and errno.EADDRINUSE not in bind_errors:
                    plan.waits_for_pod = True
                else:
                    plan.listening.append((own, port))
            advertised = own._replace(port=assignment.substitutes.get(name, own.port))
            plan.advertised.append((advertised, port))
            if advertised != own:
                plan.listening.append((advertised, port))
        plan.ceded = dict(assignment.ceded)
        return plan

    def _assign(self, service: core.Service, ports: dict[str, core.ServicePort]) -> Assignment | None:
        """Creates or updates a Service's assignment. Returns None, and frees it, if the ports do not fit."""
        key = (service.metadata.namespace, service.metadata.name)
        before = self._assignments.get(key)
        self.release(key)
        if len(ports) > self.free_ports:
            return None
        assignment = before or Assignment(_preferred_low_bytes(service))
        while assignment.low in self._used:
            assignment.low = (assignment.low + 1) & 0xFFFF
        own_numbers = {port.port for port in ports.values()}
        assignment.port_count = len(ports)
        assignment.substitutes = {
            name: number
            for name, number in assignment.substitutes.items()
            if name in ports and number not in own_numbers
        }
        assignment.ceded = {name: why for name, why in assignment.ceded.items() if name in ports}
        self._assignments[key] = assignment
        self._used.add(assignment.low)
        self.free_ports -= assignment.port_count
        return assignment

    def _choose_substitute(self, own: ProxyPort, taken: set[int]) -> int:
        """Returns a free substitute port. The search starts at the number with the same last three digits."""
        candidates = _SUBSTITUTES[own.port % 1000 :]
        for number in candidates:
            if number not in taken and not self._probe_bind(own._replace(port=number)):
                return number
        return candidates[0]

    def _probe_bind(self, proxy_port: ProxyPort) -> int:
        """Returns the errno that keeps the proxy from binding a port, or 0.

        It tries 127.<block>.0.0, which no Service has, so the proxy's own sockets do not interfere.
        """
        return bind_error(self._host(0), proxy_port.port, proxy_port.protocol)

    def _host(self, low: int) -> str:
        return f"127.{self._block}.{low >> 8}.{low & 0xFF}"


def is_same_port(one: ProxyPort, other: ProxyPort) -> bool:
    """Returns whether both have the same port number and protocol, at whatever addresses."""
    return one.port == other.port and one.protocol == other.protocol


def _preferred_low_bytes(service: core.Service) -> int:
    """Returns the last two bytes of the cluster IP, or of a hash of the name if there is no cluster IP."""
    try:
        return int(ip_address(service.spec.clusterIP)) & 0xFFFF
    except ValueError:
        # The Service is headless.
        return zlib.crc32(f"{service.metadata.namespace}/{service.metadata.name}".encode()) & 0xFFFF


def _local_endpoints_on(proxy_port: ProxyPort, slices: Collection[discovery.EndpointSlice]) -> set[str]:
    """Returns this machine's addresses at which endpoints, ready or not, have the port of `proxy_port`."""
    hosts = {
        host
        for slice_ in slices
        if slice_.addressType != "FQDN"
        if any(
            (port.port, port.protocol or "TCP") == (proxy_port.port, proxy_port.protocol)
            for port in slice_.ports
        )
        for endpoint in slice_.endpoints
        for host in endpoint.addresses[:1]
    }
    return set(filter(is_assigned, hosts))
