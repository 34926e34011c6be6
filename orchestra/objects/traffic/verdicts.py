"""Decides whether NetworkPolicies allow a connection, and reports which rule is responsible.

It plays no part in enforcement. It shares no logic with `traffic/compiling.py`, which converts policies to
the form that nodes enforce, so tests can compare the two implementations. Start with `PolicyEvaluator`.

Source: Kubernetes, "Network Policies".
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.objects import intstr
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.api_access import USUAL_API_PORTS, ApiServer
from orchestra.objects.traffic.peers import (
    DNS_PORT,
    DNS_PORT_NAMES,
    Role,
    TrafficEndpoint,
    address_owner,
    canonical_address,
    is_selectable,
    names_vpn,
    pod_endpoint,
    proxy_and_dns_endpoints,
)
from orchestra.pb import core, networking

INGRESS: Final = "Ingress"
EGRESS: Final = "Egress"

Rule = networking.NetworkPolicyIngressRule | networking.NetworkPolicyEgressRule


class Reason(StrEnum):
    """Why the policies of one direction allow or deny a connection. All but DENIED allow it."""

    # The endpoint is not a pod with its own network, so no policy applies to it.
    NO_POD = "NoPod"
    # A pod can always reach itself, and its own node can always reach it.
    SAME_POD = "SamePod"
    OWN_NODE = "OwnNode"
    # No policy selects the pod for this direction.
    NOT_ISOLATED = "NotIsolated"
    ALLOWED = "Allowed"
    DENIED = "Denied"


class PeerFit(StrEnum):
    """How closely a peer of a rule matches an endpoint, from the best to the worst."""

    MATCH = "Match"
    # The address is in the ipBlock, but also in one of its exceptions.
    EXCEPTED = "Excepted"
    # The pod has the labels, but its namespace does not match.
    OTHER_NAMESPACE = "OtherNamespace"
    # The namespace matches, but the pod lacks the labels.
    OTHER_LABELS = "OtherLabels"
    # The address is outside the ipBlock.
    OTHER_ADDRESS = "OtherAddress"
    # Neither the namespace nor the labels match, or selectors cannot match this type of endpoint.
    NONE = "None"


_FITS_BEST_FIRST: Final = tuple(PeerFit)


@dataclass(frozen=True, slots=True)
class PolicyConnection:
    """A new connection, after its destination has been translated from a Service to an endpoint."""

    source: TrafficEndpoint
    destination: TrafficEndpoint
    protocol: str
    port: int
    # The IP version.
    version: int = 4


@dataclass(frozen=True, slots=True)
class RuleMatch:
    """The result of checking a connection against one rule."""

    policy: networking.NetworkPolicy
    # The rule's index in spec.ingress or spec.egress, and the rule itself.
    index: int
    rule: Rule
    # How closely the rule's best peer matches, and that peer. The peer is None if the rule lists no peers.
    fit: PeerFit
    peer: networking.NetworkPolicyPeer | None
    # Whether the rule allows the connection's protocol and port.
    has_port: bool

    @property
    def allows(self) -> bool:
        return self.fit is PeerFit.MATCH and self.has_port


@dataclass(frozen=True, slots=True)
class SideVerdict:
    """The verdict of the source's egress policies, or of the destination's ingress policies."""

    reason: Reason
    # The policies that isolate the pod in this direction, sorted by name.
    policies: tuple[networking.NetworkPolicy, ...] = ()
    # The first rule that allows the connection, or else the closest miss. It is None if there are no rules.
    best_rule: RuleMatch | None = None

    @property
    def passes(self) -> bool:
        return self.reason is not Reason.DENIED


@dataclass(frozen=True, slots=True)
class ConnectionVerdict:
    egress: SideVerdict
    ingress: SideVerdict

    @property
    def passes(self) -> bool:
        return self.egress.passes and self.ingress.passes


class PolicyEvaluator:
    """Evaluates a set of policies.

    `pods` and `nodes` are needed only by `endpoint_at` and `between`, which take IP addresses. `api_servers`
    has the IP address and the port of the API of each master.
    """

    def __init__(
        self,
        policies: Iterable[networking.NetworkPolicy],
        pods: Iterable[core.Pod],
        namespaces: Iterable[core.Namespace],
        nodes: Iterable[core.Node] = (),
        api_servers: Container[ApiServer] = (),
    ) -> None:
        self._api_servers = api_servers
        self._policies = sorted(policies, key=lambda each: each.metadata.name)
        self._labels = {each.metadata.name: dict(each.metadata.labels) for each in namespaces}
        endpoints = [pod_endpoint(pod) for pod in pods if is_selectable(pod) and pod.spec.nodeName]
        for node in nodes:
            name = node.metadata.name
            node_ips = [
                canonical_address(each.address)
                for each in node.status.addresses
                if each.type in ("InternalIP", "ExternalIP")
            ]
            endpoints += (
                *proxy_and_dns_endpoints(node),
                *(TrafficEndpoint(Role.NODE, name=name, node=name, addresses=(ip,)) for ip in node_ips),
            )
        # The endpoints that list each IP address. There may be several, if an old pod's address was reused.
        self._by_address: dict[str, list[TrafficEndpoint]] = {}
        for endpoint in endpoints:
            for address in endpoint.addresses:
                self._by_address.setdefault(address, []).append(endpoint)

    def endpoint_at(self, address: str) -> TrafficEndpoint:
        """Returns the pod or node that owns an IP address. An unknown address is outside the cluster."""
        address = canonical_address(address)
        return address_owner(self._by_address.get(address, ())) or TrafficEndpoint(
            Role.OUTSIDE, addresses=(address,)
        )

    def between(self, source: str, destination: str, protocol: str, port: int) -> ConnectionVerdict:
        """Returns the verdict on a connection between two addresses of one IP family."""
        version = ip_address(source).version
        return self.verdict(
            PolicyConnection(self.endpoint_at(source), self.endpoint_at(destination), protocol, port, version)
        )

    def verdict(self, connection: PolicyConnection) -> ConnectionVerdict:
        """Returns the verdict on a connection. Replies are always allowed if the connection is."""
        source = connection.source
        destination = connection.destination
        is_dns = connection.port == DNS_PORT and connection.protocol in DNS_PORT_NAMES
        # Selectors match the DNS server only as the destination of DNS queries, and the proxy only as a
        # source. Any other traffic from or to them is evaluated as traffic from or to their node.
        if source.role is Role.DNS:
            source = replace(source, role=Role.NODE)
        if destination.role is Role.PROXY or (destination.role is Role.DNS and not is_dns):
            destination = replace(destination, role=Role.NODE, ports={})
        connection = replace(connection, source=source, destination=destination)
        if source.role is Role.POD and source.addresses and source == destination:
            return ConnectionVerdict(SideVerdict(Reason.SAME_POD), SideVerdict(Reason.SAME_POD))
        egress = self._side(EGRESS, source, destination, connection)
        if source.role is Role.NODE and destination.role is Role.POD and source.node == destination.node:
            return ConnectionVerdict(egress, SideVerdict(Reason.OWN_NODE))
        return ConnectionVerdict(egress, self._side(INGRESS, destination, source, connection))

    def admits_namespace(
        self, namespace: str, pod: TrafficEndpoint, protocol: str, port: int, version: int
    ) -> bool:
        """Whether a pod's ingress policies admit some pod of a namespace, whose users can choose its labels.

        An ipBlock is compared with the destination's own address, which stands for that of a neighbor.
        """
        source = TrafficEndpoint(Role.POD, addresses=pod.addresses, namespace=namespace)
        connection = PolicyConnection(source, pod, protocol, port, version)
        policies = self.isolating(pod, INGRESS)
        for policy in policies:
            for match in self._match_rules(policy, INGRESS, source, connection):
                fits = (
                    self._fit(peer, pod.namespace, source, address_of(source, version))
                    for peer in peers_of(match.rule)
                )
                if match.allows or (match.has_port and PeerFit.OTHER_LABELS in fits):
                    return True
        return not policies

    def isolating(self, pod: TrafficEndpoint, direction: str) -> tuple[networking.NetworkPolicy, ...]:
        """Returns the policies that isolate a pod in a direction."""
        return tuple(
            each
            for each in self._policies
            if each.metadata.namespace == pod.namespace
            and direction in each.spec.policyTypes
            and selector_from(each.spec.podSelector).matches(pod.labels)
        )

    def _side(
        self, direction: str, pod: TrafficEndpoint, other: TrafficEndpoint, connection: PolicyConnection
    ) -> SideVerdict:
        """Evaluates the policies that select `pod` in one direction. `other` is the remote endpoint."""
        if pod.role is not Role.POD:
            return SideVerdict(Reason.NO_POD)
        if not (policies := self.isolating(pod, direction)):
            return SideVerdict(Reason.NOT_ISOLATED)
        rule_matches = [
            rule_match
            for each in policies
            for rule_match in self._match_rules(each, direction, other, connection)
        ]
        best = min(rule_matches, key=_distance, default=None)
        return SideVerdict(
            Reason.ALLOWED if best is not None and best.allows else Reason.DENIED, policies, best
        )

    def _match_rules(
        self,
        policy: networking.NetworkPolicy,
        direction: str,
        other: TrafficEndpoint,
        connection: PolicyConnection,
    ) -> Iterator[RuleMatch]:
        rules: Sequence[Rule] = policy.spec.ingress if direction == INGRESS else policy.spec.egress
        address = address_of(other, connection.version)
        # Policies written for Kubernetes allow the API server at port 443 or 6443, but a master may listen on
        # another port. So an egress rule for 443 or 6443 also allows the master's real API port.
        equivalents = [connection]
        if (
            direction == EGRESS
            and connection.protocol == "TCP"
            and (address, connection.port) in self._api_servers
        ):
            equivalents += (replace(connection, port=port) for port in USUAL_API_PORTS)
        for index, rule in enumerate(rules):
            fits = [
                (self._fit(peer, policy.metadata.namespace, other, address), peer) for peer in peers_of(rule)
            ]
            fit, peer = min(
                fits, key=lambda each: _FITS_BEST_FIRST.index(each[0]), default=(PeerFit.MATCH, None)
            )
            has_port = not rule.ports or any(
                _matches_port(port, equivalent) for port in rule.ports for equivalent in equivalents
            )
            yield RuleMatch(policy, index, rule, fit, peer, has_port)

    def _fit(
        self,
        peer: networking.NetworkPolicyPeer,
        policy_namespace: str,
        endpoint: TrafficEndpoint,
        address: str,
    ) -> PeerFit:
        if peer.HasField("ipBlock"):
            if not is_within(address, peer.ipBlock.cidr):
                return PeerFit.OTHER_ADDRESS
            is_excepted = any(is_within(address, excepted) for excepted in getattr(peer.ipBlock, "except"))
            return PeerFit.EXCEPTED if is_excepted else PeerFit.MATCH
        if endpoint.role in (Role.NODE, Role.OUTSIDE) or (endpoint.role is Role.VPN and not names_vpn(peer)):
            return PeerFit.NONE
        has_labels = selector_from(peer.podSelector).matches(endpoint.labels)
        if peer.HasField("namespaceSelector"):
            has_namespace = selector_from(peer.namespaceSelector).matches(
                self._labels.get(endpoint.namespace, {})
            )
        else:
            has_namespace = endpoint.namespace == policy_namespace
        if has_labels:
            return PeerFit.MATCH if has_namespace else PeerFit.OTHER_NAMESPACE
        return PeerFit.OTHER_LABELS if has_namespace else PeerFit.NONE


def peers_of(rule: Rule) -> Sequence[networking.NetworkPolicyPeer]:
    peers: Sequence[networking.NetworkPolicyPeer] = rule.to if hasattr(rule, "to") else getattr(rule, "from")
    return peers


def address_of(endpoint: TrafficEndpoint, version: int) -> str:
    """Returns an endpoint's address of one IP version, or "" if it has none."""
    return next((each for each in endpoint.addresses if (":" in each) == (version == 6)), "")


def is_within(address: str, block: str) -> bool:
    """Whether an address is in a CIDR. The address "" is in none."""
    return bool(address) and ip_address(address) in ip_network(block, strict=False)


def _matches_port(port: networking.NetworkPolicyPort, connection: PolicyConnection) -> bool:
    if (port.protocol or "TCP") != connection.protocol:
        return False
    if not port.HasField("port"):
        return True
    first = intstr.value_of(port.port)
    if isinstance(first, str):
        # The policy gives the port by name.
        return connection.destination.ports.get((connection.protocol, first)) == connection.port
    return first <= connection.port <= (port.endPort or first)


def _distance(rule_match: RuleMatch) -> tuple[int, int]:
    """Sorts rules: first those that allow, then those that miss the peer or the port, then both."""
    misses = [rule_match.fit is PeerFit.MATCH, rule_match.has_port].count(False)
    return misses, _FITS_BEST_FIRST.index(rule_match.fit)
