"""Evaluates NetworkPolicies for `orchestra can-reach`, and explains the result as text or as JSON data.

Each path gets a verdict for each direction: egress at the source, and ingress at the destination. The
explanation shows the rule that allows the connection, or else the rule that comes nearest to allowing it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from orchestra.features.compose.networks.separation import may_connect
from orchestra.features.diagnosis.commands.reach.cluster_reader import ReachabilityReader
from orchestra.features.diagnosis.commands.reach.paths import Path
from orchestra.objects import intstr
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.printers.network_policies import port_text
from orchestra.objects.selectors import selector_from
from orchestra.objects.strategies.namespace import NAME_LABEL
from orchestra.objects.traffic.peers import VPN_LABELS, Role, TrafficEndpoint, names_vpn
from orchestra.objects.traffic.verdicts import (
    PeerFit,
    PolicyConnection,
    PolicyEvaluator,
    Reason,
    RuleMatch,
    SideVerdict,
    address_of,
    is_within,
    peers_of,
)
from orchestra.pb import meta, networking

# A longer list of names is abbreviated as "a, b, c and 5 more".
_LISTED_MAX: Final = 4
_VERDICT_WORDS: Final = {True: "passes", False: "dropped", None: "unknown"}


@dataclass(frozen=True, slots=True)
class DirectionVerdict:
    """The verdict of one direction's policies on a connection, with its explanation."""

    # None if the user may not read the objects that decide it.
    passes: bool | None
    # The reason in CamelCase, for the JSON output.
    reason: str
    # The first line gives the reason in words, and further lines show the nearest rule.
    lines: tuple[str, ...]
    # The evaluator's result for this direction, which the fields above explain.
    side: SideVerdict = field(compare=False)


@dataclass(slots=True)
class ConnectionGroup:
    """A group of connections that have the same verdicts for the same reasons."""

    egress: DirectionVerdict
    ingress: DirectionVerdict
    protocol: str
    port: int
    # Describes the Service, node port or address translation on the way, or is "" for a direct connection.
    route: str
    # The names of the sources and of the destinations, as ordered sets.
    sources: dict[str, None] = field(default_factory=dict)
    destinations: dict[str, None] = field(default_factory=dict)
    # The IP versions: 4, 6 or both.
    versions: set[int] = field(default_factory=set)

    @property
    def passes(self) -> bool | None:
        """Whether the connections are allowed in both directions, or None if that is not known."""
        both = self.egress.passes, self.ingress.passes
        if False in both:
            return False
        return None if None in both else True


def evaluate_paths(cluster: ReachabilityReader, paths: Iterable[Path]) -> list[ConnectionGroup]:
    """Evaluates the paths and groups them by their verdicts. Dropped connections come first."""
    # In Orchestra, an egress rule that allows port 443 or 6443 of an API server also allows the port on which
    # that server really listens, so the evaluator needs `api_servers`. It uses `pods` only to find the pod
    # that has an IP address, and the paths already identify their pods.
    evaluator = PolicyEvaluator(
        cluster.policies, pods=(), namespaces=cluster.namespaces, api_servers=cluster.api_servers
    )
    found: dict[tuple[Any, ...], ConnectionGroup] = {}
    for path in paths:
        egress = _explain_direction(cluster, "egress", evaluator.verdict(path.leaving).egress, path.leaving)
        if egress.passes is not False and _crosses_compose_networks(cluster, path):
            why = "the two containers have no Compose network in common"
            egress = DirectionVerdict(False, "ComposeNetworks", (why,), SideVerdict(Reason.DENIED))
        ingress = _explain_direction(
            cluster, "ingress", evaluator.verdict(path.arriving).ingress, path.arriving
        )
        key = egress, ingress, path.arriving.protocol, path.arriving.port, _describe_route(path)
        group = found.setdefault(key, ConnectionGroup(*key))
        group.sources.update(dict.fromkeys(map(_name, path.sources)))
        group.destinations.update(dict.fromkeys(_name(each.end) for each in path.targets))
        group.versions.add(path.arriving.version)
    # A pod's connection to itself is shown only if there is no other connection.
    others = [each for each in found.values() if each.egress.reason != Reason.SAME_POD]
    return sorted(others or found.values(), key=lambda each: each.passes is not False)


def _crosses_compose_networks(cluster: ReachabilityReader, path: Path) -> bool:
    connection = path.leaving
    target = path.targets[0]
    node = cluster.nodes.get(connection.source.node)
    if target.service or target.entry or (node is not None and why_no_policies(node)):
        return False
    source = cluster.compose_attachment(connection.source)
    destination = cluster.compose_attachment(connection.destination)
    return source is not None and destination is not None and not may_connect(source, destination)


def overall_answer(groups: Sequence[ConnectionGroup]) -> str:
    """Returns `yes`, `no`, `partly` or `unknown`."""
    verdicts = {each.passes for each in groups}
    if {True, False} <= verdicts:
        return "partly"
    if None in verdicts:
        return "unknown"
    return "yes" if True in verdicts else "no"


def report_text(groups: Sequence[ConnectionGroup], notes: Iterable[str]) -> str:
    """Returns the report as text. Its first line is the result of `overall_answer`."""
    lines = [overall_answer(groups)]
    versions = set().union(*(each.versions for each in groups))
    for each in groups:
        family = "".join(f", over IPv{version}" for version in each.versions if each.versions != versions)
        lines += ["", f"From:     {_abbreviated(each.sources)}"]
        lines.append(f"To:       {_abbreviated(each.destinations)}, port {each.port}/{each.protocol}{family}")
        if each.route:
            lines.append(f"Through:  {each.route}")
        for title, direction_verdict in (("Egress:", each.egress), ("Ingress:", each.ingress)):
            lines.append(
                f"{title:10}{_VERDICT_WORDS[direction_verdict.passes]}: {direction_verdict.lines[0]}"
            )
            lines += [" " * 12 + more for more in direction_verdict.lines[1:]]
    if notes := list(notes):
        lines += ["", *notes[: 2 * _LISTED_MAX]]
    return "\n".join(lines) + "\n"


def report_data(groups: Sequence[ConnectionGroup], notes: Iterable[str]) -> dict[str, Any]:
    """Returns the report for `-o json` and `-o yaml`."""
    connections = [
        {
            "sources": list(each.sources),
            "destinations": list(each.destinations),
            "protocol": each.protocol,
            "port": each.port,
            "ipFamilies": [f"IPv{version}" for version in sorted(each.versions)],
            "through": each.route,
            "allowed": each.passes,
            "egress": _direction_data(each.egress),
            "ingress": _direction_data(each.ingress),
        }
        for each in groups
    ]
    answer = overall_answer(groups)
    return {"answer": answer, "allowed": answer == "yes", "connections": connections, "notes": list(notes)}


def _direction_data(direction_verdict: DirectionVerdict) -> dict[str, Any]:
    data: dict[str, Any] = {
        "allowed": direction_verdict.passes,
        "reason": direction_verdict.reason,
        "message": "; ".join(direction_verdict.lines),
    }
    data["policies"] = [name_of(each) for each in direction_verdict.side.policies]
    if (rule_match := direction_verdict.side.best_rule) is not None:
        rule = {"policy": name_of(rule_match.policy), "index": rule_match.index}
        data["rule" if rule_match.allows else "nearestRule"] = {
            **rule,
            "peer": str(rule_match.fit),
            "portMatches": rule_match.has_port,
        }
    return data


def _name(end: TrafficEndpoint) -> str:
    of_node = f"node {end.node}" if end.node else "a node"
    match end.role:
        case Role.POD:
            return f"pod {end.namespace}/{end.name}"
        case Role.PROXY:
            return f"the proxy of {of_node}"
        case Role.DNS:
            return f"the DNS server of {of_node}" if end.node else "the DNS server of its node"
        case Role.VPN:
            return "a client of the VPN"
        case Role.NODE:
            return of_node
    return end.addresses[0]


def _abbreviated(names: Iterable[str], limit: int = 2, separator: str = ", ") -> str:
    """Joins names. More than `limit` are abbreviated, as in "a and 5 more"."""
    listed = list(names)
    if len(listed) <= limit:
        return separator.join(listed)
    return f"{separator.join(listed[: limit - 1])} and {len(listed) - limit + 1} more"


def _describe_route(path: Path) -> str:
    """Describes the node port, the Service and the source address translation on a path, if it has any."""
    target = path.targets[0]
    seen_source = path.arriving.source
    steps = []
    if target.entry:
        entry_node, entry_port = target.entry
        steps.append(f"port {entry_port} of node {entry_node.node}")
    if target.service:
        steps.append(f"service {name_of(target.service)}")
    if path.arriving.destination.role is not Role.POD or seen_source == path.leaving.source:
        # There is no source address translation to report. If an external client reaches a Service's pod on
        # this path, it has connected to the node of that pod: any other node would have replaced its address.
        if (
            seen_source.role is Role.OUTSIDE
            and target.service
            and not target.entry
            and target.end.role is Role.POD
        ):
            return f"{steps[0]} at the pod's own node"
        return " and ".join(steps)
    # The destination pod sees an address of a node as the source.
    address = address_of(seen_source, path.arriving.version) or "its address"
    if path.leaving.source.role is Role.NODE and not target.entry:
        return f"{' and '.join(steps) or 'the pod network'}, where the node has the address {address}"
    where = "" if target.entry else f" at another node, such as {seen_source.node}"
    translation = f"the pod sees {address} of node {seen_source.node} in place of the client"
    return f"{' and '.join(steps)}{where}; {translation}"


def _explain_direction(
    cluster: ReachabilityReader, direction: str, side: SideVerdict, connection: PolicyConnection
) -> DirectionVerdict:
    """Explains the verdict of one direction, which is "egress" or "ingress"."""
    # `pod` is the endpoint whose policies apply, and `other` is the endpoint that their rules must match.
    ends = connection.source, connection.destination
    pod, other = ends if direction == "egress" else ends[::-1]
    pod_end = "source" if direction == "egress" else "destination"
    exemptions = {
        Reason.NO_POD: "policies limit only pods with a network of their own",
        Reason.SAME_POD: "a pod always reaches itself",
        Reason.OWN_NODE: "a node always reaches its own pods",
    }
    if side.reason in exemptions:
        return DirectionVerdict(True, side.reason, (exemptions[side.reason],), side)
    if pod.namespace in cluster.hidden_policies:
        return DirectionVerdict(
            None, "Forbidden", (f"you may not list the policies of namespace {pod.namespace}",), side
        )
    if side.reason is Reason.NOT_ISOLATED:
        return DirectionVerdict(True, side.reason, (f"no {direction} policy selects the {pod_end}",), side)
    if other.namespace in cluster.hidden_labels and _needs_labels(side, direction):
        why = f"it depends on the labels of namespace {other.namespace}, which you may not read"
        return DirectionVerdict(None, "Forbidden", (why,), side)
    if side.best_rule is not None and side.passes:
        rule = _rule_name(side.best_rule, direction)
        return DirectionVerdict(
            True, side.reason, (f"{rule} allows {_rule_text(side.best_rule, direction)}",), side
        )
    names = _abbreviated((each.metadata.name for each in side.policies), _LISTED_MAX)
    selects = f"policy {names} selects" if len(side.policies) == 1 else f"policies {names} select"
    lines = [f"{selects} the {pod_end}, and no rule allows this"]
    if side.best_rule is None:
        lines = [f"{selects} the {pod_end}, with no {direction} rule at all"]
    else:
        lines.append(
            f"nearest: {_rule_name(side.best_rule, direction)} allows {_rule_text(side.best_rule, direction)}"
        )
        lines += [
            f"but {miss}" for miss in _mismatches(cluster, side.best_rule, direction, other, connection)
        ]
    node = cluster.nodes.get(pod.node)
    why = why_no_policies(node) if node is not None else ""
    if why:
        return DirectionVerdict(
            True, "NotEnforced", (f"only because node {pod.node} enforces no policy: {why}", *lines), side
        )
    if not cluster.nodes:
        cluster.note("You may not list nodes. The answer assumes that they enforce policies.")
    if not other.addresses and any(peer.HasField("ipBlock") for peer in _peers(side, direction)):
        cluster.note(f"The address of {_name(other)} is not known, so no ipBlock has matched it.")
    return DirectionVerdict(False, side.reason, tuple(lines), side)


def _peers(side: SideVerdict, direction: str) -> Iterator[networking.NetworkPolicyPeer]:
    return (
        peer for each in side.policies for rule in getattr(each.spec, direction) for peer in peers_of(rule)
    )


def _needs_labels(side: SideVerdict, direction: str) -> bool:
    """Whether a verdict may depend on labels of the other endpoint's namespace.

    NAME_LABEL (kubernetes.io/metadata.name) does not count, because its value is the namespace's name.
    """
    peers = [side.best_rule.peer] if side.best_rule is not None and side.passes else _peers(side, direction)
    selectors = (selector_from(peer.namespaceSelector) for peer in peers if peer is not None)
    return any(each.key != NAME_LABEL for selector in selectors for each in selector.requirements)


def _rule_name(rule_match: RuleMatch, direction: str) -> str:
    return f"{direction}[{rule_match.index}] of policy {rule_match.policy.metadata.name}"


def _rule_text(rule_match: RuleMatch, direction: str) -> str:
    ports = _abbreviated(map(port_text, rule_match.rule.ports), _LISTED_MAX) or "every port"
    peer = (
        "everywhere"
        if rule_match.peer is None
        else _peer_text(rule_match.peer, rule_match.policy.metadata.namespace)
    )
    more = len(peers_of(rule_match.rule)) - 1
    others = ""
    if more > 0 and not rule_match.allows:
        others = f", or {more} other {'peers' if more > 1 else 'peer'}"
    return f"{ports} {'to' if direction == 'egress' else 'from'} {peer}{others}"


def _peer_text(peer: networking.NetworkPolicyPeer, policy_namespace: str) -> str:
    if peer.HasField("ipBlock"):
        exceptions = _abbreviated(getattr(peer.ipBlock, "except"), _LISTED_MAX)
        return f"{peer.ipBlock.cidr} except {exceptions}" if exceptions else peer.ipBlock.cidr
    selects_all_pods = selector_from(peer.podSelector).everything
    pods = "all pods" if selects_all_pods else f"pods with {selector_text(peer.podSelector)}"
    namespaces = selector_from(peer.namespaceSelector)
    if not peer.HasField("namespaceSelector"):
        return f"{pods} in {policy_namespace}"
    if len(namespaces.requirements) == 1 and NAME_LABEL in namespaces.exact():
        return f"{pods} in {namespaces.exact()[NAME_LABEL]}"
    return f"{pods} in all namespaces" if namespaces.everything else f"{pods} in namespaces with {namespaces}"


def _mismatches(
    cluster: ReachabilityReader,
    rule_match: RuleMatch,
    direction: str,
    other: TrafficEndpoint,
    connection: PolicyConnection,
) -> Iterator[str]:
    """Yields why a rule does not allow a connection."""
    other_end = "destination" if direction == "egress" else "source"
    peer = rule_match.peer
    address = address_of(other, connection.version)
    if peer is None or rule_match.fit is PeerFit.MATCH:
        pass
    elif peer.HasField("ipBlock"):
        exception = next((each for each in getattr(peer.ipBlock, "except") if is_within(address, each)), "")
        place = f"in the exception {exception}" if exception else "outside this block"
        yield f"{address} is {place}" if address else f"the {other_end} has no known address"
    elif other.role in (Role.NODE, Role.OUTSIDE):
        yield f"{address or f'the {other_end}'} belongs to no pod, so only an ipBlock can match it"
    elif other.role is Role.VPN and not names_vpn(peer):
        label = selector_text(meta.LabelSelector(matchLabels=VPN_LABELS))
        yield f"a peer selects the VPN's clients only if it names {label}"
    else:
        if unmet := _unmatched_labels(peer.podSelector, other.labels):
            yield f"the {other_end} has {unmet}"
        if peer.HasField("namespaceSelector"):
            (labels,) = (
                each.metadata.labels for each in cluster.namespaces if each.metadata.name == other.namespace
            )
            if unmet := _unmatched_labels(peer.namespaceSelector, labels):
                is_by_name = unmet == f"{NAME_LABEL}={other.namespace}"
                detail = "" if is_by_name else f", which has {unmet}"
                yield f"the {other_end} is in {other.namespace}{detail}"
        elif other.namespace != rule_match.policy.metadata.namespace:
            yield f"the {other_end} is in {other.namespace}, and the peer has no namespaceSelector"
    if not rule_match.has_port:
        yield f"the port is {connection.port}/{connection.protocol}{_named_port_hint(rule_match, connection)}"


def _unmatched_labels(selector: meta.LabelSelector, labels: Mapping[str, str]) -> str:
    """Describes the labels that keep a selector from matching, as in `app=web and no label tier`."""
    keys = dict.fromkeys(
        each.key for each in selector_from(selector).requirements if not each.matches(labels)
    )
    return _abbreviated(
        (f"{key}={labels[key]}" if key in labels else f"no label {key}" for key in keys), _LISTED_MAX, " and "
    )


def _named_port_hint(rule_match: RuleMatch, connection: PolicyConnection) -> str:
    for port in rule_match.rule.ports:
        name = intstr.value_of(port.port)
        if isinstance(name, str):
            number = connection.destination.ports.get((port.protocol, name))
            return f', and "{name}" is {number} there' if number else f', and no port there is named "{name}"'
    return ""
