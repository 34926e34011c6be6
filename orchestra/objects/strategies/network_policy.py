"""The strategy for NetworkPolicy."""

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
from orchestra.objects.validation.addresses import cidr_field_problem, cidr_warnings
from orchestra.objects.validation.field_checks import check_not_empty, check_supported, with_paths
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.ports import PROTOCOLS, validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta, networking

# Orchestra adds two size limits to Kubernetes' validation. This one is for the total number of ingress rules,
# egress rules, and peers other than ipBlocks, because they all become packet filter rules in a node's kernel.
RULES_MAX: Final = 1000
# The limit for the total number of ports, ipBlocks, `except` ranges, and labels and values in selectors.
ENTRIES_MAX: Final = 10_000

_DIRECTIONS = ("Ingress", "Egress")
_SELECTORS = ("podSelector", "namespaceSelector")


class NetworkPolicyStrategy(Strategy[networking.NetworkPolicy]):
    columns = ("NAME", "POD-SELECTOR", "AGE")
    docs = TRAFFIC_DOCS
    # This is higher than the default, so that a policy with ENTRIES_MAX ipBlocks fits.
    values_max = 40_000

    def set_defaults(self, obj: networking.NetworkPolicy) -> None:
        spec = obj.spec
        if not spec.policyTypes:
            spec.policyTypes.extend(_DIRECTIONS if spec.egress else _DIRECTIONS[:1])
        for _, rule, _ in _iter_rules(spec):
            for port in rule.ports:
                if not port.HasField("protocol"):
                    port.protocol = "TCP"

    def validate(self, errors: FieldErrors, obj: networking.NetworkPolicy) -> None:
        spec = obj.spec
        if why := _size_problem(spec):
            errors.forbidden("spec", f"{why}: split it into several policies")
            return
        validate_label_selector(errors, spec.podSelector, "spec.podSelector")
        for path, rule, peers_field in _iter_rules(spec):
            for item_path, port in with_paths(f"{path}.ports", rule.ports):
                _validate_port(errors, port, item_path)
            for item_path, peer in with_paths(f"{path}.{peers_field}", getattr(rule, peers_field)):
                _validate_peer(errors, peer, item_path)
        if len(spec.policyTypes) > len(_DIRECTIONS):
            errors.invalid(
                "spec.policyTypes", list(spec.policyTypes), "may not specify more than two policyTypes"
            )
            return
        for path, direction in with_paths("spec.policyTypes", spec.policyTypes):
            check_supported(errors, path, direction, _DIRECTIONS)

    def warnings(self, obj: networking.NetworkPolicy) -> Iterator[Violation]:
        for path, rule, peers_field in _iter_rules(obj.spec):
            for item_path, peer in with_paths(f"{path}.{peers_field}", getattr(rule, peers_field)):
                exceptions = with_paths(f"{item_path}.ipBlock.except", getattr(peer.ipBlock, "except"))
                for cidr_path, text in ((f"{item_path}.ipBlock.cidr", peer.ipBlock.cidr), *exceptions):
                    yield from cidr_warnings(text, cidr_path)
                    if text.lower().startswith("::ffff:"):
                        yield Violation(
                            cidr_path, "a block of IPv4 addresses in IPv6 form matches no connection"
                        )

    def describe(self, out: Description, obj: networking.NetworkPolicy, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        out.field("Created on", timestamp_text(obj.metadata.creationTimestamp))
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        describe_spec(out, obj.spec)

    def table_row(self, obj: networking.NetworkPolicy, now_ns: int) -> list[str]:
        return [obj.metadata.name, selector_text(obj.spec.podSelector), age(obj.metadata, now_ns)]


def _iter_rules(spec: networking.NetworkPolicySpec) -> Iterator[tuple[str, Any, str]]:
    """Yields each ingress and egress rule as (path, rule, name of the rule's field that lists its peers)."""
    for field, peers_field in (("ingress", "from"), ("egress", "to")):
        for path, rule in with_paths(f"spec.{field}", getattr(spec, field)):
            yield path, rule, peers_field


def _size_problem(spec: networking.NetworkPolicySpec) -> str:
    """Returns a message if the policy exceeds RULES_MAX or ENTRIES_MAX, or else ""."""
    rules = 0
    entries = _count_selector_entries(spec.podSelector)
    for _, rule, peers_field in _iter_rules(spec):
        rules += 1
        entries += len(rule.ports)
        # The slice bounds the work. It hides no error: a rule with that many peers exceeds one of the limits.
        for peer in getattr(rule, peers_field)[: ENTRIES_MAX + 1]:
            if peer.HasField("ipBlock"):
                entries += 1 + len(getattr(peer.ipBlock, "except"))
            else:
                rules += 1
                entries += _count_selector_entries(peer.podSelector) + _count_selector_entries(
                    peer.namespaceSelector
                )
            if rules > RULES_MAX:
                break
        if rules > RULES_MAX:
            return f"a policy may have at most {RULES_MAX} rules and peers with selectors"
        if entries > ENTRIES_MAX:
            break
    if entries > ENTRIES_MAX:
        return f"a policy may have at most {ENTRIES_MAX} ports, blocks, exceptions and values of selectors"
    return ""


def _count_selector_entries(selector: meta.LabelSelector) -> int:
    return len(selector.matchLabels) + sum(len(each.values) or 1 for each in selector.matchExpressions)


def _validate_port(errors: FieldErrors, port: networking.NetworkPolicyPort, path: str) -> None:
    errors.one_of_if_set(path, port, field="protocol", supported=PROTOCOLS)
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


def _validate_peer(errors: FieldErrors, peer: Any, path: str) -> None:
    selectors = [field for field in _SELECTORS if peer.HasField(field)]
    for field in selectors:
        validate_label_selector(errors, getattr(peer, field), f"{path}.{field}")
    if not peer.HasField("ipBlock"):
        check_not_empty(errors, path, selectors, "must specify a peer")
        return
    if selectors:
        errors.forbidden(path, "may not specify both ipBlock and another peer")
    if errors.check_required(f"{path}.ipBlock.cidr", peer.ipBlock.cidr, cidr_field_problem):
        block = ip_network(peer.ipBlock.cidr, strict=False)
        for item_path, text in with_paths(f"{path}.ipBlock.except", getattr(peer.ipBlock, "except")):
            if errors.check(item_path, text, cidr_field_problem):
                excluded = ip_network(text, strict=False)
                if excluded.network_address not in block or excluded.prefixlen <= block.prefixlen:
                    errors.invalid(item_path, text, "must be a strict subset of `cidr`")


STRATEGY = NetworkPolicyStrategy()
