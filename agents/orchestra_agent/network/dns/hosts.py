"""Indexes of Services for cluster DNS: from a host name to its addresses, and from an address to its names.

An endpoint's *host name* is the HOST in HOST.SERVICE.NAMESPACE.svc.DOMAIN: its `hostname`, or else its
address in the form `10-0-0-1`. Addresses are packed into 4 or 16 bytes.
"""

from collections.abc import Callable, Iterable
from functools import partial
from ipaddress import ip_address
from typing import NamedTuple, TypeAlias

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey

# A Service, and a host name below it. The host name is b"" for a cluster IP.
Owner: TypeAlias = tuple[ServiceKey, bytes]


class ServiceHost(NamedTuple):
    """The addresses and ports behind one DNS name, such as those of the endpoints that share a host name."""

    addresses: tuple[bytes, ...]
    # Each port is (name, protocol, number).
    ports: tuple[tuple[str, str, int], ...]


def pack_addresses(addresses: Iterable[str]) -> list[bytes]:
    """Returns the IP addresses among these strings as bytes.

    Other strings are skipped, such as the cluster IP "None", or a name in an EndpointSlice of the type FQDN.
    """
    packed = []
    for address in addresses:
        try:
            packed.append(ip_address(address).packed)
        except ValueError:
            continue
    return packed


def cluster_ips(service: core.Service) -> list[bytes]:
    """Returns the cluster IPs of a Service, packed."""
    return pack_addresses(service.spec.clusterIPs or [service.spec.clusterIP])


def is_headless(service: core.Service) -> bool:
    """Returns whether a Service has no cluster IP, so that its name resolves to its endpoints."""
    return service.spec.clusterIP == "None"


class _ReverseIndex:
    """Maps addresses to their owners. It is built at the first lookup, and then covers every Service."""

    def __init__(
        self, catalog: ServiceCatalog, hosts_of: Callable[[ServiceKey], dict[bytes, ServiceHost]]
    ) -> None:
        self._catalog = catalog
        self._hosts_of = hosts_of
        self._is_built = False
        self._owners: dict[bytes, list[Owner]] = {}
        # Each Service's keys in `_owners`, used to remove its entries when it changes.
        self._addresses_by_service: dict[ServiceKey, tuple[bytes, ...]] = {}
        self._outdated: set[ServiceKey] = set()

    def owners(self, address: bytes) -> list[Owner]:
        if not self._is_built:
            self._is_built = True
            for key in self._catalog.service_keys():
                self._add(key)
        while self._outdated:
            self.service_changed(self._outdated.pop())
        return self._owners.get(address, [])

    def mark_outdated(self, key: ServiceKey) -> None:
        """Leaves a changed Service to the next lookup. A deleted one goes now, so that no keys pile up."""
        if self._catalog.service(key) is None:
            self._outdated.discard(key)
            self.service_changed(key)
        elif self._is_built:
            self._outdated.add(key)

    def service_changed(self, key: ServiceKey) -> tuple[bytes, ...]:
        """Returns the addresses whose `owners` may differ now."""
        if not self._is_built:
            return ()
        before = self._addresses_by_service.pop(key, ())
        for address in before:
            if others := [owner for owner in self._owners.pop(address, ()) if owner[0] != key]:
                self._owners[address] = others
        self._add(key)
        return before + self._addresses_by_service.get(key, ())

    def _add(self, key: ServiceKey) -> None:
        if self._catalog.service(key) is None:
            return
        entries = [
            (address, name) for name, host in self._hosts_of(key).items() for address in host.addresses
        ]
        for address, name in entries:
            self._owners.setdefault(address, []).append((key, name))
        self._addresses_by_service[key] = tuple(address for address, _ in entries)


class HostIndex:
    """Indexes the catalog by host name and by address. Each index is built when a query first needs it."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        # The results of `hosts_of`, by Service and then by host name.
        self._hosts: dict[ServiceKey, dict[bytes, ServiceHost]] = {}
        self.by_target = _ReverseIndex(catalog, self.targets_of)
        # This one covers the endpoints of all Services, so it is much larger, and changes with every rollout.
        self.by_endpoint = _ReverseIndex(catalog, partial(self._read_slices, with_unready=False))

    def hosts_of(self, key: ServiceKey) -> dict[bytes, ServiceHost]:
        """Returns the ready endpoints of a Service, by host name."""
        if key not in self._hosts:
            hosts = self._read_slices(key, with_unready=False)
            if not hosts and self._catalog.offline:
                # `offline` means that the catalog was restored from this node's disk, and the control plane
                # has not sent the current EndpointSlices yet. Endpoints that were saved as unready may be
                # ready by now, so answer with those rather than with none.
                hosts = self._read_slices(key, with_unready=True)
            self._hosts[key] = hosts
        return self._hosts[key]

    def targets_of(self, key: ServiceKey) -> dict[bytes, ServiceHost]:
        """Returns the hosts that a Service's clients connect to, by host name.

        A Service that is not headless has a single host, whose name is empty and which has the cluster IPs.
        """
        service = self._catalog.service(key)
        if service is None:
            return {}
        if is_headless(service):
            return self.hosts_of(key)
        addresses = tuple(cluster_ips(service))
        ports = tuple((port.name, port.protocol, port.port) for port in service.spec.ports)
        return {b"": ServiceHost(addresses, ports)} if addresses else {}

    def service_changed(self, key: ServiceKey) -> tuple[bytes, ...]:
        """Updates the indexes for a changed Service. Returns the addresses that differ in `by_target`."""
        self._hosts.pop(key, None)
        self.by_endpoint.mark_outdated(key)
        return self.by_target.service_changed(key)

    def _read_slices(self, key: ServiceKey, *, with_unready: bool) -> dict[bytes, ServiceHost]:
        hosts: dict[bytes, ServiceHost] = {}
        for slice_ in self._catalog.slices(key):
            ports = tuple((port.name, port.protocol, port.port) for port in slice_.ports)
            for endpoint in slice_.endpoints:
                # As in kube-proxy, only the first address of an endpoint is used.
                addresses = tuple(pack_addresses(endpoint.addresses[:1]))
                if not addresses or not (is_ready(endpoint) or with_unready):
                    continue
                hostname = endpoint.hostname or endpoint.addresses[0].replace(".", "-").replace(":", "-")
                name = hostname.encode().lower()
                if (earlier := hosts.get(name)) is None:
                    hosts[name] = ServiceHost(addresses, ports)
                else:
                    hosts[name] = ServiceHost(
                        tuple({*earlier.addresses, *addresses}), tuple({*earlier.ports, *ports})
                    )
        return hosts
