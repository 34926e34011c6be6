"""Builds the warning with which a write tells its author that it has made something public.

Each statement follows the object's name.
"""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Default, Exposure, Verdict, decide
from orchestra.objects.network.published_ports import host_ip_of, publishes_ports
from orchestra.objects.network.sites import is_public
from orchestra.pb import core

_NAMES_MAX = 3
_IS_PUBLIC = "is public: anyone on the internet can reach"


class Audience(NamedTuple):
    """The cluster in which something is created."""

    # The public nodes, by name.
    nodes: Mapping[str, NodePlace]
    policy: Policy
    # The scope of new keys.
    scope: str
    # The sites of the private nodes.
    home_sites: frozenset[str] = frozenset()

    def nodes_for(self, default: Default) -> list[str]:
        return [name for name, node in self.nodes.items() if self.is_public(default, node)]

    def is_public(self, default: Default, node: NodePlace) -> bool:
        return decide(Exposure(scope=self.scope), default, node, self.policy) is Verdict.PUBLIC


def about_hosts(hosts: Iterable[str], audience: Audience) -> str:
    """Returns the statement about a route's new keys, or "" if they are private."""
    nodes_by_host = {
        host: audience.nodes_for(defaults.of_host("" if host == defaults.ANY_HOST else host))
        for host in hosts
    }
    public = sorted(host for host, nodes in nodes_by_host.items() if nodes)
    if not public:
        return ""
    names = ["its rules without a host name" if host == defaults.ANY_HOST else host for host in public]
    return f"{_IS_PUBLIC} {_some(names)} at the node {_some(nodes_by_host[public[0]])}"


def about_service(service: core.Service, audience: Audience) -> str:
    """Returns the statement about a Service's ports, or "" if they are private."""
    if publishes_ports(service):
        host_ip = host_ip_of(service)
        if host_ip not in ("", "0.0.0.0", "::") and not is_public(host_ip):
            return ""
        return _about_pod_ports([port.port for port in service.spec.ports], audience)
    numbers = list(dict.fromkeys(port.nodePort for port in service.spec.ports if port.nodePort))
    nodes = [
        name
        for name, node in audience.nodes.items()
        if audience.is_public(defaults.of_node_port(service, node), node)
    ]
    if not (numbers and nodes):
        return ""
    # The text has no number, because a dry run that precedes the write is allocated another.
    ports = "its node ports" if len(numbers) > 1 else "its node port"
    return f"{_IS_PUBLIC} {ports} at the node {_some(nodes)}"


def about_host_ports(spec: core.PodSpec, audience: Audience) -> str:
    """Returns the statement about a pod's or a template's hostPorts, or "" if they are private."""
    ports = defaults.outer_host_ports(spec)
    return _about_pod_ports([port.hostPort or port.containerPort for port in ports], audience)


def _about_pod_ports(numbers: list[int], audience: Audience) -> str:
    nodes = audience.nodes_for(Default.IN_SCOPE)
    if not (numbers and nodes):
        return ""
    ports = f"the port {_some(list(dict.fromkeys(numbers)))}"
    if audience.nodes[nodes[0]].is_alone:
        return f"{_IS_PUBLIC} {ports} at the node {nodes[0]}"
    condition = "if you choose to run its pod" if audience.home_sites else "whenever its pod runs"
    return f"is public {condition} on the node {_some(nodes, 'or')}: the internet then reaches {ports}"


def _some(items: list[str] | list[int], conjunction: str = "and") -> str:
    """Joins the first few items, as in "a, b and c"."""
    texts = list(map(str, items[:_NAMES_MAX]))
    if len(items) > _NAMES_MAX:
        texts.append(f"{len(items) - _NAMES_MAX} more")
    return f" {conjunction} ".join(filter(None, (", ".join(texts[:-1]), texts[-1])))
