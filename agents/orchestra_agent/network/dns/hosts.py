"""Indexes of Services for cluster DNS: from a host name to its addresses, and from an address to its names.

An endpoint's *host name* is the HOST in HOST.SERVICE.NAMESPACE.svc.DOMAIN: its `hostname`, or else its
address in the form `10-0-0-1`. Addresses are packed into 4 or 16 bytes.
"""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import NamedTuple

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey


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


class HostIndex:
    """Indexes the catalog by host name and by address. Each index is built when a query first needs it."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        # The results of `hosts_of`, by Service and then by host name.
        self._hosts: dict[ServiceKey, dict[bytes, ServiceHost]] = {}
        # Whether the next two dictionaries have been built. From then on they cover every Service.
        self._has_reverse_index = False
        # Maps an address to its (Service, host name) pairs. The host name is b"" for a cluster IP.
        self._names_by_address: dict[bytes, list[tuple[ServiceKey, bytes]]] = {}
        # Each Service's keys in `_names_by_address`, used to remove its entries when it changes.
        self._addresses_by_service: dict[ServiceKey, tuple[bytes, ...]] = {}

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

    def owners(self, address: bytes) -> list[tuple[ServiceKey, bytes]]:
        """Returns the (Service, host name) pairs that have this address.

        That is the Service whose cluster IP it is, or the headless Services with an endpoint there.
        """
        if not self._has_reverse_index:
            self._has_reverse_index = True
            for key in self._catalog.service_keys():
                self._index(key)
        return self._names_by_address.get(address, [])

    def service_changed(self, key: ServiceKey) -> tuple[bytes, ...]:
        """Updates the indexes for a changed Service. Returns the addresses whose `owners` may differ now."""
        self._hosts.pop(key, None)
        if not self._has_reverse_index:
            return ()
        before = self._addresses_by_service.pop(key, ())
        for address in before:
            if others := [owner for owner in self._names_by_address.pop(address, ()) if owner[0] != key]:
                self._names_by_address[address] = others
        self._index(key)
        return before + self._addresses_by_service.get(key, ())

    def _index(self, key: ServiceKey) -> None:
        """Adds a Service to the reverse index."""
        service = self._catalog.service(key)
        if service is None:
            return
        if is_headless(service):
            entries = [
                (address, name) for name, host in self.hosts_of(key).items() for address in host.addresses
            ]
        else:
            entries = [(address, b"") for address in cluster_ips(service)]
        for address, name in entries:
            self._names_by_address.setdefault(address, []).append((key, name))
        self._addresses_by_service[key] = tuple(address for address, _ in entries)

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
