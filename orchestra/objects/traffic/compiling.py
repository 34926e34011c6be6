"""Compiles a NetworkPolicy into the message that the control plane sends to the nodes, which enforce it.

In the compiled policy, a peer's selectors are replaced by the id of a *group*: the set of addresses that the
selectors match. This module only defines the groups. `groups.py` keeps track of their members, which are sent
to the nodes separately, so that a pod's arrival does not change the policy.

A compiled rule allows traffic with the addresses in its `groups` on the rule's ports. The groups in its
`targets` instead have (address, protocol, port number) triples as members, and it allows traffic to each
triple. An egress rule for a named port needs such a group, because the port "http" may be 80 in one
destination pod and 8080 in another.

Selectors match each node's proxy only as a source, and its DNS server only as a destination.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Final

from orchestra.objects import intstr
from orchestra.objects.selectors import EVERYTHING, Selector, selector_from
from orchestra.objects.traffic.peers import (
    DNS_LABELS,
    DNS_PORT,
    DNS_PORT_NAMES,
    PROXY_LABELS,
    SYSTEM,
    PortName,
    Role,
)
from orchestra.pb import networking
from orchestra.pb import policies_v1_pb2 as wire

# An inclusive range (first, last) of port numbers, or of addresses as `address_number` numbers them.
Span = tuple[int, int]

_ALL_PORTS: Final = (0, 65535)
# IPv6 addresses are offset by this number, so that ranges of both IP families can be sorted in one list, and
# are never adjacent.
_IPV6_OFFSET: Final = 1 << 33


@dataclass(frozen=True, slots=True)
class PeerSelection:
    """The pods that a NetworkPolicyPeer selects."""

    # The name of one namespace, or a selector of namespaces.
    namespaces: str | Selector
    pods: Selector

    def may_select_system_pod(self, labels: dict[str, str]) -> bool:
        """Whether this may select a pod with these labels in kube-system.

        A namespace selector is assumed to match, because the namespace's labels are not known here.
        """
        may_include_namespace = isinstance(self.namespaces, Selector) or self.namespaces == SYSTEM
        return may_include_namespace and self.pods.matches(labels)


_ALL_PODS: Final = PeerSelection(EVERYTHING, EVERYTHING)


@dataclass(frozen=True, slots=True)
class GroupDefinition:
    """Defines which addresses are the members of a group."""

    # The pods whose addresses are members.
    scope: PeerSelection
    # The types of endpoint that can be members.
    roles: tuple[Role, ...]
    # Named ports, as (protocol, name). If there are any, the members are (address, protocol, port number)
    # triples: one for each of these ports that a selected endpoint has.
    names: frozenset[PortName] = frozenset()
    # If this is not empty, only addresses within these sorted ranges are members. It is set only for an
    # egress rule that combines an ipBlock with named ports.
    spans: tuple[Span, ...] = ()


@dataclass(frozen=True, slots=True)
class CompiledPolicy:
    """A compiled policy, and the groups to which it refers."""

    policy: wire.Policy
    # The key is the group's id.
    groups: dict[str, GroupDefinition]


def compile_policy(policy: networking.NetworkPolicy) -> CompiledPolicy:
    """Compiles a valid policy. The work is proportional to its size."""
    meta = policy.metadata
    spec = policy.spec
    compiled = CompiledPolicy(
        wire.Policy(namespace=meta.namespace, name=meta.name, pod_selector=spec.podSelector), {}
    )
    if "Ingress" in spec.policyTypes:
        rules = [
            _compile_rule(compiled, getattr(each, "from"), each.ports, is_egress=False)
            for each in spec.ingress
        ]
        compiled.policy.ingress.CopyFrom(wire.Direction(rules=rules))
    if "Egress" in spec.policyTypes:
        rules = [_compile_rule(compiled, each.to, each.ports, is_egress=True) for each in spec.egress]
        compiled.policy.egress.CopyFrom(wire.Direction(rules=rules))
    return compiled


def address_number(address: str | IPv4Address | IPv6Address) -> int:
    """Converts an IP address to the integer by which `GroupDefinition.spans` represents it."""
    parsed = ip_address(address) if isinstance(address, str) else address
    return int(parsed) + (_IPV6_OFFSET if parsed.version == 6 else 0)


def _compile_rule(
    compiled: CompiledPolicy,
    peers: Sequence[networking.NetworkPolicyPeer],
    ports: Sequence[networking.NetworkPolicyPort],
    *,
    is_egress: bool,
) -> wire.Rule:
    """Compiles one rule, and adds the groups that it needs to `compiled`."""
    policy_namespace = compiled.policy.namespace
    scopes = list(
        dict.fromkeys(
            _peer_selection(peer, policy_namespace) for peer in peers if not peer.HasField("ipBlock")
        )
    )
    spans = _merged(span for peer in peers if peer.HasField("ipBlock") for span in _spans(peer.ipBlock))
    numbered, names = _ports(ports)
    rule = wire.Rule(any_port=not ports, ports=numbered)
    if not is_egress:
        # These are ports of the pod that the policy selects, so that pod's node can resolve the names.
        rule.named_ports.extend(
            wire.NamedPort(protocol=protocol, name=name) for protocol, name in sorted(names)
        )
    elif names:
        roles = (Role.POD, Role.DNS)
        digest = _digest(sorted(names))
        for scope in scopes if peers else [_ALL_PODS]:
            rule.targets.append(_add_group(compiled, GroupDefinition(scope, roles, names), digest))
        if spans:
            rule.targets.append(_add_group(compiled, GroupDefinition(_ALL_PODS, roles, names, spans), digest))
    # An egress rule with only named ports is fully described by its targets.
    if not (rule.any_port or rule.ports or rule.named_ports):
        return rule
    rule.any_peer = not peers
    rule.ranges.extend(
        wire.AddressRange(first=_address_text(first), last=_address_text(last)) for first, last in spans
    )
    dns_ports = _dns_ports(rule) if is_egress else frozenset()
    for scope in scopes:
        has_proxy = not is_egress and scope.may_select_system_pod(PROXY_LABELS)
        rule.groups.append(
            _add_group(compiled, GroupDefinition(scope, (Role.POD, Role.PROXY) if has_proxy else (Role.POD,)))
        )
        if dns_ports and scope.may_select_system_pod(DNS_LABELS):
            rule.targets.append(
                _add_group(
                    compiled, GroupDefinition(scope, (Role.DNS,), dns_ports), _digest(sorted(dns_ports))
                )
            )
    return rule


def _peer_selection(peer: networking.NetworkPolicyPeer, policy_namespace: str) -> PeerSelection:
    namespaces = (
        selector_from(peer.namespaceSelector) if peer.HasField("namespaceSelector") else policy_namespace
    )
    return PeerSelection(namespaces, selector_from(peer.podSelector))


def _digest(value: object) -> str:
    return sha256(repr(value).encode()).hexdigest()[:24]


def _add_group(compiled: CompiledPolicy, definition: GroupDefinition, names_digest: str = "") -> str:
    """Adds a group to `compiled`, and returns its id, which depends only on the definition.

    `names_digest` is the digest of `definition.names`. The caller computes it once for all groups of a rule.
    """
    scope = definition.scope
    # The list gives a selector a different digest than a namespace name with the same text.
    where = scope.namespaces if isinstance(scope.namespaces, str) else [str(scope.namespaces)]
    group = _digest((where, str(scope.pods), " ".join(definition.roles), names_digest, definition.spans))
    compiled.groups[group] = definition
    return group


def _ports(ports: Iterable[networking.NetworkPolicyPort]) -> tuple[list[wire.PortRange], frozenset[PortName]]:
    """Returns a rule's numeric ports as merged ranges, and its named ports."""
    spans: dict[str, list[Span]] = {}
    names = set()
    for port in ports:
        protocol = port.protocol or "TCP"
        first = intstr.value_of(port.port)
        if isinstance(first, str):
            names.add((protocol, first))
        else:
            spans.setdefault(protocol, []).append((first, port.endPort or first) if first else _ALL_PORTS)
    numbered = [
        wire.PortRange(protocol=protocol, first=first, last=last)
        for protocol in sorted(spans)
        for first, last in _merged(spans[protocol])
    ]
    return numbered, frozenset(names)


def _dns_ports(rule: wire.Rule) -> frozenset[PortName]:
    """Returns the named ports of the DNS server (53/UDP and 53/TCP) that a rule allows by their number."""
    allowed = {each.protocol for each in rule.ports if each.first <= DNS_PORT <= each.last}
    return frozenset(each for each in DNS_PORT_NAMES.items() if rule.any_port or each[0] in allowed)


def _span(block: str) -> Span:
    network = ip_network(block, strict=False)
    first = address_number(network.network_address)
    return first, first + (1 << network.max_prefixlen - network.prefixlen) - 1


def _spans(block: networking.IPBlock) -> Iterator[Span]:
    """Yields the address ranges of an ipBlock without its exceptions, which must lie within its CIDR."""
    first, last = _span(block.cidr)
    for gap_first, gap_last in _merged(map(_span, getattr(block, "except"))):
        if first < gap_first:
            yield first, gap_first - 1
        first = gap_last + 1
    if first <= last:
        yield first, last


def _merged(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Sorts ranges, and merges those that overlap or are adjacent."""
    merged: list[Span] = []
    for first, last in sorted(spans):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = merged[-1][0], max(last, merged[-1][1])
        else:
            merged.append((first, last))
    return tuple(merged)


def _address_text(number: int) -> str:
    return str(IPv4Address(number) if number < _IPV6_OFFSET else IPv6Address(number - _IPV6_OFFSET))
