"""Finds the addresses of Services and their endpoints by name, and the names of an address. Pure."""

from collections.abc import Iterable
from ipaddress import ip_address
from typing import NamedTuple

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.pb import core
from orchestra_agent.network.services.catalog import Key, ServiceCatalog


class Host(NamedTuple):
    """The endpoints of a Service that share one host name."""

    addresses: tuple[bytes, ...]
    # Each port is (name, protocol, number).
    ports: tuple[tuple[str, str, int], ...]


def packed(addresses: Iterable[str]) -> list[bytes]:
    """Returns the IP addresses among these strings as bytes.

    Other strings are skipped: a cluster IP may be "None", and an endpoint may be a host name.
    """
    found = []
    for address in addresses:
        try:
            found.append(ip_address(address).packed)
        except ValueError:
            continue
    return found


def cluster_ips(service: core.Service) -> list[bytes]:
    """The cluster IPs of a Service."""
    return packed(service.spec.clusterIPs or [service.spec.clusterIP])


def is_headless(service: core.Service) -> bool:
    """Whether the name of a Service stands for its endpoints."""
    return service.spec.clusterIP == "None"


class Hosts:
    """Indexes the catalog by host name and by address. Each index is built when a query first needs it."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._hosts: dict[Key, dict[bytes, Host]] = {}
        self._reversed = False
        # Maps an address to its Services and host names. The host name is b"" for a cluster IP.
        self._owners: dict[bytes, list[tuple[Key, bytes]]] = {}
        self._owned: dict[Key, tuple[bytes, ...]] = {}

    def of(self, key: Key) -> dict[bytes, Host]:
        """The ready endpoints of a Service, by host name."""
        if key not in self._hosts:
            found = self._read(key, with_unready=False)
            if not found and self._catalog.offline:
                # Readiness from the disk may be outdated. Routes follow the same rule.
                found = self._read(key, with_unready=True)
            self._hosts[key] = found
        return self._hosts[key]

    def owners(self, address: bytes) -> list[tuple[Key, bytes]]:
        """Returns the (Service, host name) pairs that have this address.

        That is the Service whose cluster IP it is, or the headless Services with an endpoint there.
        """
        if not self._reversed:
            self._reversed = True
            for key in self._catalog.service_keys():
                self._index(key)
        return self._owners.get(address, [])

    def changed(self, key: Key) -> tuple[bytes, ...]:
        """Updates the indexes for a changed Service. Returns the addresses whose `owners` may differ now."""
        self._hosts.pop(key, None)
        if not self._reversed:
            return ()
        before = self._owned.pop(key, ())
        for address in before:
            if others := [owner for owner in self._owners.pop(address, ()) if owner[0] != key]:
                self._owners[address] = others
        self._index(key)
        return before + self._owned.get(key, ())

    def _index(self, key: Key) -> None:
        service = self._catalog.service(key)
        if service is None:
            return
        if is_headless(service):
            named = [(each, name) for name, host in self.of(key).items() for each in host.addresses]
        else:
            named = [(each, b"") for each in cluster_ips(service)]
        for address, name in named:
            self._owners.setdefault(address, []).append((key, name))
        self._owned[key] = tuple(address for address, _ in named)

    def _read(self, key: Key, *, with_unready: bool) -> dict[bytes, Host]:
        hosts: dict[bytes, Host] = {}
        for slice_ in self._catalog.slices(key):
            ports = tuple((port.name, port.protocol, port.port) for port in slice_.ports)
            for endpoint in slice_.endpoints:
                addresses = tuple(packed(endpoint.addresses[:1]))
                if not addresses or not (is_ready(endpoint) or with_unready):
                    continue
                name = (
                    (endpoint.hostname or endpoint.addresses[0].replace(".", "-").replace(":", "-"))
                    .encode()
                    .lower()
                )
                if (known := hosts.get(name)) is None:
                    hosts[name] = Host(addresses, ports)
                else:
                    hosts[name] = Host(tuple({*known.addresses, *addresses}), tuple({*known.ports, *ports}))
        return hosts
