"""Computes the addresses in the status of Ingresses from the nodes that serve HTTP and HTTPS. It is pure."""

from collections.abc import Collection
from ipaddress import ip_address
from typing import NamedTuple

from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.features.ingress.control.proxies import FrontStatus
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Default, Exposure, Verdict, decide
from orchestra.objects.network.sites import is_dns_name, is_public
from orchestra.pb import core, networking


class StatusReport(NamedTuple):
    """The status and the warnings to report: either those common to all Ingresses, or those of one."""

    status: networking.IngressStatus
    problems: tuple[Problem, ...]


def common_report(http: FrontStatus, https: FrontStatus, service: core.Service | None) -> StatusReport:
    """Returns the status and the warnings that are common to all Ingresses.

    The status has the addresses of the load-balancer Service if it has any, and otherwise those of the nodes
    that serve both ports. If no node serves both, it has the nodes that serve one. In a cluster with several
    sites, the public address of a node takes the place of all private addresses.
    """
    status = networking.IngressStatus()
    if not http.nodes and not https.nodes:
        return StatusReport(status, (Problem("NotServed", f"No node serves Ingresses: {http.why_unserved}"),))
    problems = tuple(
        Problem("NotServed", f"No node serves {name}: {each.why_unserved}")
        for name, each in (("HTTP", http), ("HTTPS", https))
        if not each.nodes
    )
    is_across_sites = http.is_public or https.is_public
    # The ports on which each node serves HTTP and HTTPS, by the node's `public_addresses`.
    node_ports: dict[tuple[str, ...], list[int]] = {}
    for node in (*http.nodes, *https.nodes):
        if node.public_addresses or not is_across_sites:
            node_ports.setdefault(node.public_addresses, []).append(node.port)
    # Nodes have loopback addresses only in a local cluster, which runs entirely on one machine.
    has_reachable_node = any(
        is_dns_name(each) or not ip_address(each).is_loopback
        for addresses in node_ports
        for each in addresses
    )
    if service is not None and has_reachable_node:
        for each in service.status.loadBalancer.ingress:
            if not is_across_sites or not each.ip or is_public(each.ip):
                status.loadBalancer.ingress.add(ip=each.ip or None, hostname=each.hostname or None)
    if not status.loadBalancer.ingress:
        # List the nodes with both ports, or if there are none, the nodes with one.
        required_count = min(max(map(len, node_ports.values())), 2)
        for addresses, ports in node_ports.items():
            if len(ports) < required_count:
                continue
            for address in addresses:
                entry = status.loadBalancer.ingress.add()
                if is_dns_name(address):
                    entry.hostname = address
                else:
                    entry.ip = address
                # List the ports only if they are not the standard ones.
                if set(ports) != {80, 443}:
                    for port in sorted(set(ports)):
                        entry.ports.add(port=port, protocol="TCP")
    return StatusReport(status, problems)


class PrivateAddresses(NamedTuple):
    """The status of the Ingresses that all public nodes keep from strangers, and what decides that."""

    status: networking.IngressStatus
    public_nodes: frozenset[NodePlace]
    policy: Policy | None

    def apply_to(self, hosts: Collection[tuple[Exposure, Default]]) -> bool:
        verdicts = (decide(*host, node, self.policy) for host in hosts for node in self.public_nodes)
        return all(each is Verdict.PRIVATE for each in verdicts)


def private_addresses(
    http: FrontStatus, https: FrontStatus, service: core.Service | None, policy: Policy | None
) -> PrivateAddresses | None:
    """Returns None if no public node runs the proxy."""
    public_nodes = frozenset(node.place for node in (*http.nodes, *https.nodes) if node.place)
    if not public_nodes:
        return None
    report = common_report(http.for_private_clients(), https.for_private_clients(), service)
    return PrivateAddresses(report.status, public_nodes, policy)
