"""Compiles a NetworkPolicy into what a node is sent, and into the definitions of the groups that it names."""

from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.objects import intstr
from orchestra.objects.selectors import EVERYTHING, Selector, selector_from
from orchestra.objects.traffic.peers import (
    DNS_LABELS,
    DNS_NAMES,
    DNS_PORT,
    PROXY_LABELS,
    SYSTEM,
    PortName,
    Role,
)
from orchestra.pb import networking
from orchestra.pb import policies_v1_pb2 as wire

# A first and a last number, of ports or of addresses.
Span = tuple[int, int]

_ALL_PORTS: Final = (0, 65535)
# Addresses of both families are on one line of numbers, on which those of IPv6 begin here.
_IPV6: Final = 1 << 33


@dataclass(frozen=True, slots=True)
class Scope:
    """The pods that a peer selects."""

    # The name of one namespace, or a selector of several.
    namespaces: str | Selector
    pods: Selector

    def may_have(self, labels: dict[str, str]) -> bool:
        """Whether it selects a pod with these labels in kube-system, if that namespace's own labels fit."""
        is_near = isinstance(self.namespaces, Selector) or self.namespaces == SYSTEM
        return is_near and self.pods.matches(labels)


_ALL_PODS: Final = Scope(EVERYTHING, EVERYTHING)


@dataclass(frozen=True, slots=True)
class Definition:
    """What the members of a group are."""

    scope: Scope
    roles: tuple[Role, ...]
    # If there are any, each member is an address with the number of one of these ports.
    names: frozenset[PortName] = frozenset()
    # If there are any, only addresses within them count.
    spans: tuple[Span, ...] = ()


@dataclass(frozen=True, slots=True)
class Compiled:
    """A compiled policy."""

    policy: wire.Policy
    # By their ids.
    groups: dict[str, Definition]


def compile_policy(policy: networking.NetworkPolicy) -> Compiled:
    """Compiles a valid policy. The work is proportional to its size."""
    meta = policy.metadata
    spec = policy.spec
    made = Compiled(wire.Policy(namespace=meta.namespace, name=meta.name, pod_selector=spec.podSelector), {})
    if "Ingress" in spec.policyTypes:
        rules = [_rule(made, getattr(each, "from"), each.ports, is_egress=False) for each in spec.ingress]
        made.policy.ingress.CopyFrom(wire.Direction(rules=rules))
    if "Egress" in spec.policyTypes:
        rules = [_rule(made, each.to, each.ports, is_egress=True) for each in spec.egress]
        made.policy.egress.CopyFrom(wire.Direction(rules=rules))
    return made


def number_of(address: str | IPv4Address | IPv6Address) -> int:
    """Returns the number of an address, as Definition.spans has it."""
    parsed = ip_address(address) if isinstance(address, str) else address
    return int(parsed) + (_IPV6 if parsed.version == 6 else 0)


def _rule(
    made: Compiled,
    peers: Sequence[networking.NetworkPolicyPeer],
    ports: Sequence[networking.NetworkPolicyPort],
    *,
    is_egress: bool,
) -> wire.Rule:
    home = made.policy.namespace
    scopes = list(dict.fromkeys(_scope(peer, home) for peer in peers if not peer.HasField("ipBlock")))
    spans = _merged(span for peer in peers if peer.HasField("ipBlock") for span in _spans(peer.ipBlock))
    numbered, names = _ports(ports)
    rule = wire.Rule(any_port=not ports, ports=numbered)
    if not is_egress:
        rule.named_ports.extend(
            wire.NamedPort(protocol=protocol, name=name) for protocol, name in sorted(names)
        )
    elif names:
        roles = (Role.POD, Role.DNS)
        digest = _digest(sorted(names))
        for scope in scopes if peers else [_ALL_PODS]:
            rule.targets.append(_group(made, Definition(scope, roles, names), digest))
        if spans:
            rule.targets.append(_group(made, Definition(_ALL_PODS, roles, names, spans), digest))
    if not (rule.any_port or rule.ports or rule.named_ports):
        return rule
    rule.any_peer = not peers
    rule.ranges.extend(wire.AddressRange(first=_text(first), last=_text(last)) for first, last in spans)
    of_dns = _dns_ports(rule) if is_egress else frozenset()
    for scope in scopes:
        has_proxy = not is_egress and scope.may_have(PROXY_LABELS)
        rule.groups.append(
            _group(made, Definition(scope, (Role.POD, Role.PROXY) if has_proxy else (Role.POD,)))
        )
        if of_dns and scope.may_have(DNS_LABELS):
            rule.targets.append(_group(made, Definition(scope, (Role.DNS,), of_dns), _digest(sorted(of_dns))))
    return rule


def _scope(peer: networking.NetworkPolicyPeer, home: str) -> Scope:
    namespaces = selector_from(peer.namespaceSelector) if peer.HasField("namespaceSelector") else home
    return Scope(namespaces, selector_from(peer.podSelector))


def _digest(value: Any) -> str:
    return sha256(repr(value).encode()).hexdigest()[:24]


def _group(made: Compiled, definition: Definition, names_digest: str = "") -> str:
    """Adds a group, and returns its id. The groups of a rule share the digest of its names."""
    scope = definition.scope
    where = scope.namespaces if isinstance(scope.namespaces, str) else [str(scope.namespaces)]
    group = _digest((where, str(scope.pods), " ".join(definition.roles), names_digest, definition.spans))
    made.groups[group] = definition
    return group


def _ports(ports: Iterable[networking.NetworkPolicyPort]) -> tuple[list[wire.PortRange], frozenset[PortName]]:
    """Returns the numbered ports, merged, and the named ones."""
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
    """Returns the ports of a DNS server that a rule allows by number."""
    allowed = {each.protocol for each in rule.ports if each.first <= DNS_PORT <= each.last}
    return frozenset(each for each in DNS_NAMES.items() if rule.any_port or each[0] in allowed)


def _span(block: str) -> Span:
    network = ip_network(block, strict=False)
    first = number_of(network.network_address)
    return first, first + (1 << network.max_prefixlen - network.prefixlen) - 1


def _spans(block: networking.IPBlock) -> Iterator[Span]:
    """Yields what is left of a block without its exceptions, which are within it."""
    first, last = _span(block.cidr)
    for gap_first, gap_last in _merged(map(_span, getattr(block, "except"))):
        if first < gap_first:
            yield first, gap_first - 1
        first = gap_last + 1
    if first <= last:
        yield first, last


def _merged(spans: Iterable[Span]) -> tuple[Span, ...]:
    merged: list[Span] = []
    for first, last in sorted(spans):
        if merged and first <= merged[-1][1] + 1:
            merged[-1] = merged[-1][0], max(last, merged[-1][1])
        else:
            merged.append((first, last))
    return tuple(merged)


def _text(number: int) -> str:
    return str(IPv4Address(number) if number < _IPV6 else IPv6Address(number - _IPV6))
