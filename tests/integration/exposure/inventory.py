"""Finds what there is to try, from the nodes' kernels and the cluster's objects. It never reads the listing."""

import json
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from tests.integration.sites_cluster import POD_PORT, SitesCluster

_WILDCARDS: Final = {"ip": "0.0.0.0", "ip6": "::"}
_PROTOCOLS: Final = {6: "TCP", 17: "UDP"}


class Listener(NamedTuple):
    """A socket, or a rule that translates a port."""

    # It may be the wildcard of an IP family.
    address: str
    protocol: str
    port: int

    def is_at(self, address: str) -> bool:
        return self.address in (address, "::" if ":" in address else "0.0.0.0")


class Route(NamedTuple):
    # "*" for a rule without a host name.
    host: str
    path: str

    @property
    def name(self) -> str:
        """The host name that a client asks for."""
        return "unknown.example.org" if self.host == "*" else self.host


class Inner(NamedTuple):
    """A port of a pod or a cluster IP."""

    listener: Listener
    # The pod's node, or "" for a Service.
    node: str
    # Whether one of the test's applications is behind it.
    is_application: bool


def addresses_of(cluster: SitesCluster, node: str) -> set[str]:
    devices = json.loads(cluster.run(node, "ip", "-json", "address", "show", "scope", "global"))
    return {each["local"] for device in devices for each in device["addr_info"] if each}


def listeners_of(cluster: SitesCluster, node: str) -> set[Listener]:
    return {*sockets_of(cluster, node), *_translated_ports(cluster, node)}


def sockets_of(cluster: SitesCluster, node: str) -> Iterator[Listener]:
    for line in cluster.run(node, "ss", "--no-header", "-lntu").splitlines():
        protocol, _, _, _, local, *_ = line.split()
        host, _, port = local.rpartition(":")
        for address in _WILDCARDS.values() if host == "*" else [re.sub(r"[][]|%.*", "", host)]:
            yield Listener(address, protocol.upper(), int(port))


def _translated_ports(cluster: SitesCluster, node: str) -> Iterator[Listener]:
    """Yields the keys of all nftables maps that are [ADDRESS .] PROTOCOL . PORT."""
    for item in json.loads(cluster.run(node, "nft", "--json", "--numeric", "list", "ruleset"))["nftables"]:
        found = item.get("map", {})
        if found.get("type", [])[-2:] == ["inet_proto", "inet_service"]:
            for key, _ in found.get("elem", ()):
                *_, address, protocol, port = _WILDCARDS[found["family"]], *key["concat"]
                yield Listener(address, _PROTOCOLS[protocol], port)


def web_ports(cluster: SitesCluster, node: str) -> set[int]:
    """Returns the ports at which the node's HAProxy listens."""
    lines = cluster.run(node, "ss", "--no-header", "-lntp").splitlines()
    return {int(line.split()[3].rpartition(":")[2]) for line in lines if '"haproxy"' in line}


def load_balancers(cluster: SitesCluster) -> Iterator[Listener]:
    """Yields the ports at the addresses from the pool."""
    for each in cluster.read("services", "-A")["items"]:
        if "loadBalancerClass" not in each["spec"]:
            for address in each.get("status", {}).get("loadBalancer", {}).get("ingress", ()):
                yield from (
                    Listener(address["ip"], it["protocol"], it["port"]) for it in each["spec"]["ports"]
                )


def routes_of(cluster: SitesCluster) -> set[Route]:
    http_routes = cluster.read("httproutes", "-A")["items"]
    return {Route(host, "/") for each in http_routes for host in each["spec"]["hostnames"]} | {
        Route(rule.get("host") or "*", path["path"])
        for ingress in cluster.read("ingresses", "-A")["items"]
        for rule in ingress["spec"]["rules"]
        for path in rule["http"]["paths"]
    }


def inner_ports(cluster: SitesCluster) -> Iterator[Inner]:
    for each in cluster.read("pods,services", "-A")["items"]:
        spec = each["spec"]
        if each["kind"] == "Service":
            for address in set(spec["clusterIPs"]) - {"None"}:
                for port in spec["ports"]:
                    yield Inner(Listener(address, port["protocol"], port["port"]), "", "selector" in spec)
        elif not spec.get("hostNetwork"):
            for address in each["status"].get("podIPs", ()):
                for protocol in _PROTOCOLS.values():
                    yield Inner(Listener(address["ip"], protocol, POD_PORT), spec["nodeName"], True)
