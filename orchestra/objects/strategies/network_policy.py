"""NetworkPolicy: the connections that some pods may accept and open."""

from collections.abc import Iterator, Sequence
from ipaddress import ip_network
from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects import intstr, names
from orchestra.objects.docs.traffic import TRAFFIC_DOCS
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description, timestamp_text
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.printers.network_policies import describe_spec
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.addresses import cidr_problem, cidr_warnings
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    with_paths,
)
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta, networking

# Each rule and each peer with a selector makes rules in a node's kernel.
RULES_MAX: Final = 1000
# Ports, blocks, exceptions and the labels and values of selectors, together.
ENTRIES_MAX: Final = 10_000

_DIRECTIONS = ("Ingress", "Egress")
_SELECTORS = ("podSelector", "namespaceSelector")


class NetworkPolicyStrategy(Strategy[networking.NetworkPolicy]):
    """The rules of NetworkPolicies."""

    columns = ("NAME", "POD-SELECTOR", "AGE")
    docs = TRAFFIC_DOCS
    # A policy may have 10,000 blocks of addresses, and each is three values.
    values_max = 40_000

    def set_defaults(self, obj: networking.NetworkPolicy) -> None:
        spec = obj.spec
        if not spec.policyTypes:
            spec.policyTypes.extend(_DIRECTIONS if spec.egress else _DIRECTIONS[:1])
        for _, rule, _ in _rules(spec):
            for port in rule.ports:
                if not port.HasField("protocol"):
                    port.protocol = "TCP"

    def validate(self, errors: FieldErrors, obj: networking.NetworkPolicy) -> None:
        spec = obj.spec
        if why := _why_too_large(spec):
            errors.forbidden("spec", f"{why}: split it into several policies")
            return
        validate_label_selector(errors, spec.podSelector, "spec.podSelector")
        for path, rule, peers in _rules(spec):
            for at, port in with_paths(f"{path}.ports", rule.ports):
                _port(errors, port, at)
            for at, peer in with_paths(f"{path}.{peers}", getattr(rule, peers)):
                _peer(errors, peer, at)
        if len(spec.policyTypes) > len(_DIRECTIONS):
            errors.invalid(
                "spec.policyTypes", list(spec.policyTypes), "may not specify more than two policyTypes"
            )
            return
        for path, direction in with_paths("spec.policyTypes", spec.policyTypes):
            check_supported(errors, path, direction, _DIRECTIONS)

    def warnings(self, obj: networking.NetworkPolicy) -> Iterator[Violation]:
        for path, rule, peers in _rules(obj.spec):
            for at, peer in with_paths(f"{path}.{peers}", getattr(rule, peers)):
                gaps = with_paths(f"{at}.ipBlock.except", getattr(peer.ipBlock, "except"))
                for where, text in ((f"{at}.ipBlock.cidr", peer.ipBlock.cidr), *gaps):
                    yield from cidr_warnings(text, where)
                    if text.lower().startswith("::ffff:"):
                        yield Violation(where, "a block of IPv4 addresses in IPv6 form matches no connection")

    def describe(self, out: Description, obj: networking.NetworkPolicy, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        out.field("Created on", timestamp_text(obj.metadata.creationTimestamp))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        describe_spec(out, obj.spec)

    def table_row(self, obj: networking.NetworkPolicy, now_ns: int) -> list[str]:
        return [obj.metadata.name, selector_text(obj.spec.podSelector), age(obj.metadata, now_ns)]


def _rules(spec: networking.NetworkPolicySpec) -> Iterator[tuple[str, Any, str]]:
    """The rules of both directions, each with its path and the name of its list of peers."""
    for field, peers in (("ingress", "from"), ("egress", "to")):
        for path, rule in with_paths(f"spec.{field}", getattr(spec, field)):
            yield path, rule, peers


def _why_too_large(spec: networking.NetworkPolicySpec) -> str:
    rules = 0
    entries = _entries(spec.podSelector)
    for _, rule, peers in _rules(spec):
        rules = rules + 1
        entries = entries + len(rule.ports)
        for peer in getattr(rule, peers)[: ENTRIES_MAX + 1]:
            if peer.HasField("ipBlock"):
                entries += 1 + len(getattr(peer.ipBlock, "except"))
            else:
                rules += 1
                entries += _entries(peer.podSelector) + _entries(peer.namespaceSelector)
            if rules > RULES_MAX:
                break
        if rules > RULES_MAX:
            return f"a policy may have at most {RULES_MAX} rules and peers with selectors"
        if entries > ENTRIES_MAX:
            break
    if entries > ENTRIES_MAX:
        return f"a policy may have at most {ENTRIES_MAX} ports, blocks, exceptions and values of selectors"
    return ""


def _entries(selector: meta.LabelSelector) -> int:
    return len(selector.matchLabels) + sum(len(each.values) or 1 for each in selector.matchExpressions)


def _port(errors: FieldErrors, port: networking.NetworkPolicyPort, path: str) -> None:
    errors.one_of_if_set(path, port, "protocol", PROTOCOLS)
    first = intstr.value_of(port.port) if port.HasField("port") else None
    if isinstance(first, str):
        errors.check(f"{path}.port", first, names.port_name)
    elif first is not None:
        validate_port_number(errors, f"{path}.port", first)
    if not port.HasField("endPort"):
        return
    if isinstance(first, int):
        if port.endPort < first:
            errors.invalid(f"{path}.endPort", first, "must be greater than or equal to `port`")
        validate_port_number(errors, f"{path}.endPort", port.endPort)
    else:
        why = "not specified" if first is None else "non-numeric"
        errors.invalid(f"{path}.endPort", port.endPort, f"may not be specified when `port` is {why}")


def _peer(errors: FieldErrors, peer: Any, path: str) -> None:
    selectors = [field for field in _SELECTORS if peer.HasField(field)]
    for field in selectors:
        validate_label_selector(errors, getattr(peer, field), f"{path}.{field}")
    if not peer.HasField("ipBlock"):
        check_not_empty(errors, path, selectors, "must specify a peer")
        return
    if selectors:
        errors.forbidden(path, "may not specify both ipBlock and another peer")
    if errors.check_required(f"{path}.ipBlock.cidr", peer.ipBlock.cidr, cidr_problem):
        block = ip_network(peer.ipBlock.cidr, strict=False)
        for at, text in with_paths(f"{path}.ipBlock.except", getattr(peer.ipBlock, "except")):
            if errors.check(at, text, cidr_problem):
                gap = ip_network(text, strict=False)
                if gap.network_address not in block or gap.prefixlen <= block.prefixlen:
                    errors.invalid(at, text, "must be a strict subset of `cidr`")


STRATEGY = NetworkPolicyStrategy()
