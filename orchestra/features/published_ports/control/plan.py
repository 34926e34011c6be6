"""Computes the status of a Service with published ports from the nodes' reports. It is pure.

Only ready nodes count. A node is *pending* for a Service until it has reported on the Service's current
ports.
"""

from collections.abc import Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

from orchestra.objects.copying import copy_of
from orchestra.objects.network.published_ports import HOST_IP, PORTS_PUBLISHED, host_ip_of
from orchestra.objects.network.sites import is_public
from orchestra.objects.times import time_from_ns
from orchestra.pb import core

# The status lists the addresses of at most this many nodes. Every change of a Service is sent to every node.
ADDRESSES_MAX: Final = 16


class Outcome(NamedTuple):
    """What a node has reported about one Service."""

    # Whether the node has an address that the Service asks for.
    has_address: bool = True
    # Which ports the node cannot serve, and why. It is "" if it serves all.
    problem: str = ""


class NodeObserved(NamedTuple):
    """A ready node."""

    name: str
    address: str
    # None while the node is pending.
    outcome: Outcome | None
    # Whether the node is public, and keeps the ports from strangers. `address` is then its InternalIP.
    is_closed: bool = False


def has_to_wait(nodes: Sequence[NodeObserved]) -> bool:
    """Whether the condition depends on reports that are still missing."""
    is_decided = any(node.outcome is not None and node.outcome.problem for node in nodes)
    return not is_decided and any(node.outcome is None for node in nodes)


def plan(service: core.Service, nodes: Sequence[NodeObserved], wall_ns: int) -> core.ServiceStatus:
    """Returns the status that the Service should have. `nodes` are sorted by name."""
    status = copy_of(service.status)
    status.ClearField("loadBalancer")
    serving = [node for node in nodes if node.outcome == Outcome()]
    serving = [node for node in serving if not (node.is_closed and is_public(node.address))] or serving
    # Commands print the first few addresses. A public one works for the clients of all sites.
    serving.sort(key=lambda node: (not is_public(node.address), node.is_closed))
    host_ip = host_ip_of(service)
    is_one_address = bool(host_ip) and not ip_address(host_ip).is_unspecified
    addresses = (host_ip if is_one_address else node.address for node in serving[:ADDRESSES_MAX])
    for address in filter(None, dict.fromkeys(addresses)):
        # With the mode VIP, all nodes would capture the connections to this address, even if a program has
        # the port.
        status.loadBalancer.ingress.add(ip=address, ipMode="Proxy")
    condition = next((each for each in status.conditions if each.type == PORTS_PUBLISHED), None)
    if condition is None:
        condition = status.conditions.add(type=PORTS_PUBLISHED)
    before = condition.status
    condition.status, condition.reason, condition.message = _verdict(nodes, host_ip)
    if condition.status != before:
        condition.lastTransitionTime.CopyFrom(time_from_ns(wall_ns))
    return status


def _verdict(nodes: Sequence[NodeObserved], host_ip: str) -> tuple[str, str, str]:
    """Returns the status, the reason and the message of the condition."""
    problems = [(node.name, node.outcome.problem) for node in nodes if node.outcome and node.outcome.problem]
    if problems:
        name, problem = problems[0]
        others = " Other nodes cannot serve all ports either." if len(problems) > 1 else ""
        return "False", "PortUnavailable", f"Node {name} cannot serve {problem}.{others}"
    if pending := next((node.name for node in nodes if node.outcome is None), ""):
        return "Unknown", "NodePending", f"Node {pending} has not reported on the ports."
    if not nodes:
        return "False", "NoNodes", "No node is ready."
    if not any(node.outcome == Outcome() for node in nodes):
        return (
            "False",
            "AddressNotFound",
            f"No ready node has the address {host_ip} of the annotation {HOST_IP}.",
        )
    where = f" that has the address {host_ip}" if host_ip and not ip_address(host_ip).is_unspecified else ""
    return "True", "Published", f"Every ready node{where} serves the ports."
