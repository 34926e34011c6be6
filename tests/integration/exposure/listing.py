"""Reads `orchestra exposure -o json`."""

import json
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from tests.integration.sites_cluster import SitesCluster


class Opening(NamedTuple):
    type: str
    host: str
    # "" for the node's addresses.
    address: str
    protocol: str
    ports: tuple[int, ...]
    # NAMESPACE/TYPE/NAME.
    object: str
    public_at: frozenset[str]
    private_at: frozenset[str]
    inherited_at: frozenset[str]
    sign_in: str

    @property
    def is_of_owner(self) -> bool:
        """Whether it belongs to an application, and not to Orchestra itself."""
        return not self.object.startswith(("/", "kube-system/"))

    def covers(self, address: str) -> bool:
        return not self.address or ip_address(address) in ip_network(self.address)

    def admits(self, node: str, *, is_stranger: bool) -> bool:
        return node in self.public_at or (node in self.private_at and not is_stranger)


class Listing(NamedTuple):
    openings: list[Opening]
    # The kind of each node's public address.
    nodes: dict[str, str]
    trusted_networks: list[str]
    routed_networks: list[str]
    inherited_sites: list[str]

    def of_type(self, name: str) -> list[Opening]:
        return [each for each in self.openings if each.type == name]

    def of_port(self, address: str, protocol: str, port: int) -> list[Opening]:
        ports = (each for each in self.of_type("PORT") if each.protocol == protocol and port in each.ports)
        return [each for each in ports if each.covers(address)]

    def of_host(self, host: str, port: int) -> list[Opening]:
        return [each for each in self.of_type("HOST") if each.host == host and port in each.ports]

    def public_hosts(self, node: str) -> set[str]:
        return {each.host for each in self.of_type("HOST") if node in each.public_at}

    def public_ports(self, node: str) -> set[str]:
        """Returns the owner's objects whose ports a node serves to strangers."""
        return {each.object for each in self.of_type("PORT") if node in each.public_at and each.is_of_owner}


def is_in(address: str, networks: list[str]) -> bool:
    return any(ip_address(address) in ip_network(each) for each in networks)


def read_listing(cluster: SitesCluster) -> Listing:
    printed = json.loads(cluster.cli("exposure", "-o", "json"))
    openings = [
        Opening(
            each["type"],
            each.get("host", ""),
            each.get("address", ""),
            each.get("protocol", ""),
            tuple(each.get("ports", ())),
            f"{each.get('namespace', '')}/{each.get('object', '')}",
            frozenset(each.get("publicAt", ())),
            frozenset(each.get("privateAt", ())),
            frozenset(each.get("inheritedAt", ())),
            each.get("signIn", ""),
        )
        for each in printed["openings"]
    ]
    return Listing(
        openings,
        {each["name"]: each["publicAddress"] for each in printed["nodes"]},
        printed.get("trustedNetworks", []),
        printed.get("routedNetworks", []),
        printed.get("inheritedSites", []),
    )
