"""Judges paths, and puts the verdicts into words."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import field
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.cli.reach.paths import Path
from orchestra.cli.reach.reading import Reading
from orchestra.objects import intstr
from orchestra.objects.kinds import name_of
from orchestra.objects.pods.network import why_no_policies
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.printers.network_policies import port_text
from orchestra.objects.selectors import selector_from
from orchestra.objects.strategies.namespace import NAME_LABEL
from orchestra.objects.traffic.peers import End, Role
from orchestra.objects.traffic.verdicts import (
    Connection,
    Fit,
    Reason,
    Side,
    Trial,
    World,
    address_of,
    is_within,
    peers_of,
)
from orchestra.pb import networking

_LISTED_MAX: Final = 4
_VERBS: Final = {True: "passes", False: "dropped", None: "unknown"}


@dataclass(frozen=True, slots=True)
class Finding:
    """What one direction does to a connection."""

    # It is None if the user may not read what decides.
    passes: bool | None
    reason: str
    # The first line says why, and further ones show the nearest rule.
    lines: tuple[str, ...]
    side: Side = field(compare=False)


@dataclass(slots=True)
class Outcome:
    """Connections that are alike in their verdicts and in the reasons."""

    egress: Finding
    ingress: Finding
    protocol: str
    port: int
    # The way there, if that is not direct.
    way: str
    sources: dict[str, None] = field(default_factory=dict)
    destinations: dict[str, None] = field(default_factory=dict)
    versions: set[int] = field(default_factory=set)

    @property
    def passes(self) -> bool | None:
        """Whether they pass, or None if that is not known."""
        both = self.egress.passes, self.ingress.passes
        return False if False in both else None if None in both else True


def outcomes_of(reading: Reading, paths: Iterable[Path]) -> list[Outcome]:
    """Judges paths. Those that are dropped come first."""
    world = World(reading.policies, (), reading.namespaces, api_servers=reading.api_servers)
    found: dict[tuple[Any, ...], Outcome] = {}
    for path in paths:
        egress = _finding(reading, "egress", world.verdict(path.leaving).egress, path.leaving)
        ingress = _finding(reading, "ingress", world.verdict(path.arriving).ingress, path.arriving)
        key = egress, ingress, path.arriving.protocol, path.arriving.port, _way(path)
        outcome = found.setdefault(key, Outcome(*key))
        outcome.sources.update(dict.fromkeys(map(_name, path.sources)))
        outcome.destinations.update(dict.fromkeys(_name(each.end) for each in path.targets))
        outcome.versions.add(path.arriving.version)
    # That a pod reaches itself is of interest only if it was the whole question.
    others = [each for each in found.values() if each.egress.reason != Reason.SAME_POD]
    return sorted(others or found.values(), key=lambda each: each.passes is not False)


def answer_of(outcomes: Sequence[Outcome]) -> str:
    """Returns `yes`, `no`, `partly` or `unknown`."""
    verdicts = {each.passes for each in outcomes}
    if {True, False} <= verdicts:
        return "partly"
    return "unknown" if None in verdicts else "yes" if True in verdicts else "no"


def text_of(outcomes: Sequence[Outcome], notes: Iterable[str]) -> str:
    """Returns the answer for people. Its first line is that of answer_of()."""
    lines = [answer_of(outcomes)]
    versions = set().union(*(each.versions for each in outcomes))
    for each in outcomes:
        family = "".join(f", over IPv{one}" for one in each.versions if each.versions != versions)
        lines += ["", f"From:     {_some(each.sources)}"]
        lines.append(f"To:       {_some(each.destinations)}, port {each.port}/{each.protocol}{family}")
        lines += [f"Through:  {each.way}"] * bool(each.way)
        for title, finding in (("Egress:", each.egress), ("Ingress:", each.ingress)):
            lines.append(f"{title:10}{_VERBS[finding.passes]}: {finding.lines[0]}")
            lines += [" " * 12 + more for more in finding.lines[1:]]
    if notes := list(notes):
        lines += ["", *notes[: 2 * _LISTED_MAX]]
    return "\n".join(lines) + "\n"


def data_of(outcomes: Sequence[Outcome], notes: Iterable[str]) -> dict[str, Any]:
    """Returns the answer for programs."""
    connections = [
        {
            "sources": list(each.sources),
            "destinations": list(each.destinations),
            "protocol": each.protocol,
            "port": each.port,
            "ipFamilies": [f"IPv{one}" for one in sorted(each.versions)],
            "through": each.way,
            "allowed": each.passes,
            "egress": _finding_data(each.egress),
            "ingress": _finding_data(each.ingress),
        }
        for each in outcomes
    ]
    answer = answer_of(outcomes)
    return {"answer": answer, "allowed": answer == "yes", "connections": connections, "notes": list(notes)}


def _finding_data(finding: Finding) -> dict[str, Any]:
    data: dict[str, Any] = {
        "allowed": finding.passes,
        "reason": finding.reason,
        "message": "; ".join(finding.lines),
    }
    data["policies"] = [name_of(each) for each in finding.side.policies]
    if (trial := finding.side.trial) is not None:
        rule = {"policy": name_of(trial.policy), "index": trial.index}
        data["rule" if trial.allows else "nearestRule"] = {
            **rule,
            "peer": str(trial.fit),
            "portMatches": trial.has_port,
        }
    return data


def _name(end: End) -> str:
    of_node = f"node {end.node}" if end.node else "a node"
    match end.role:
        case Role.POD:
            return f"pod {end.namespace}/{end.name}"
        case Role.PROXY:
            return f"the proxy of {of_node}"
        case Role.DNS:
            return f"the DNS server of {of_node}" if end.node else "the DNS server of its node"
        case Role.NODE:
            return of_node
    return end.addresses[0]


def _some(names: Iterable[str], most: int = 2, between: str = ", ") -> str:
    listed = list(names)
    return (
        between.join(listed)
        if len(listed) <= most
        else f"{between.join(listed[: most - 1])} and {len(listed) - most + 1} more"
    )


def _way(path: Path) -> str:
    target = path.targets[0]
    seen = path.arriving.source
    steps = [f"port {target.entry[1]} of node {target.entry[0].node}"] if target.entry else []
    steps += [f"service {name_of(target.service)}"] if target.service else []
    if path.arriving.destination.role is not Role.POD or seen == path.leaving.source:
        if seen.role is Role.OUTSIDE and target.service and not target.entry and target.end.role is Role.POD:
            return f"{steps[0]} at the pod's own node"
        return " and ".join(steps)
    address = address_of(seen, path.arriving.version) or "its address"
    if path.leaving.source.role is Role.NODE and not target.entry:
        return f"{' and '.join(steps) or 'the pod network'}, where the node has the address {address}"
    where = f" at another node, such as {seen.node}" * (not target.entry)
    return f"{' and '.join(steps)}{where}; the pod sees {address} of node {seen.node} in place of the client"


def _finding(reading: Reading, direction: str, side: Side, connection: Connection) -> Finding:
    ends = connection.source, connection.destination
    pod, other = ends if direction == "egress" else ends[::-1]
    own = "source" if direction == "egress" else "destination"
    plain = {
        Reason.NO_POD: "policies limit only pods with a network of their own",
        Reason.SAME_POD: "a pod always reaches itself",
        Reason.OWN_NODE: "a node always reaches its own pods",
    }
    if side.reason in plain:
        return Finding(True, side.reason, (plain[side.reason],), side)
    if pod.namespace in reading.hidden_policies:
        return Finding(
            None, "Forbidden", (f"you may not list the policies of namespace {pod.namespace}",), side
        )
    if side.reason is Reason.NOT_ISOLATED:
        return Finding(True, side.reason, (f"no {direction} policy selects the {own}",), side)
    if other.namespace in reading.hidden_labels and _needs_labels(side, direction):
        why = f"it depends on the labels of namespace {other.namespace}, which you may not read"
        return Finding(None, "Forbidden", (why,), side)
    if side.trial is not None and side.passes:
        rule = _rule_name(side.trial, direction)
        return Finding(True, side.reason, (f"{rule} allows {_rule_text(side.trial, direction)}",), side)
    names = _some((each.metadata.name for each in side.policies), _LISTED_MAX)
    selects = f"policy {names} selects" if len(side.policies) == 1 else f"policies {names} select"
    lines = [f"{selects} the {own}, and no rule allows this"]
    if side.trial is None:
        lines = [f"{selects} the {own}, with no {direction} rule at all"]
    else:
        lines.append(
            f"nearest: {_rule_name(side.trial, direction)} allows {_rule_text(side.trial, direction)}"
        )
        lines += [f"but {miss}" for miss in _misses(reading, side.trial, direction, other, connection)]
    node = reading.nodes.get(pod.node)
    if node is not None and (why := why_no_policies(node)):
        return Finding(
            True, "NotEnforced", (f"only because node {pod.node} enforces no policy: {why}", *lines), side
        )
    if not reading.nodes:
        reading.note("You may not list nodes. The answer assumes that they enforce policies.")
    if not other.addresses and any(peer.HasField("ipBlock") for peer in _peers(side, direction)):
        reading.note(f"The address of {_name(other)} is not known, so no ipBlock has matched it.")
    return Finding(False, side.reason, tuple(lines), side)


def _peers(side: Side, direction: str) -> Iterator[networking.NetworkPolicyPeer]:
    return (
        peer for each in side.policies for rule in getattr(each.spec, direction) for peer in peers_of(rule)
    )


def _needs_labels(side: Side, direction: str) -> bool:
    """Whether a verdict may depend on other labels of the peer's namespace than that with its name."""
    peers = [side.trial.peer] if side.trial is not None and side.passes else _peers(side, direction)
    selectors = (selector_from(peer.namespaceSelector) for peer in peers if peer is not None)
    return any(each.key != NAME_LABEL for selector in selectors for each in selector.requirements)


def _rule_name(trial: Trial, direction: str) -> str:
    return f"{direction}[{trial.index}] of policy {trial.policy.metadata.name}"


def _rule_text(trial: Trial, direction: str) -> str:
    ports = _some(map(port_text, trial.rule.ports), _LISTED_MAX) or "every port"
    peer = "everywhere" if trial.peer is None else _peer_text(trial.peer, trial.policy.metadata.namespace)
    more = len(peers_of(trial.rule)) - 1
    others = f", or {more} other peer{'s' * (more > 1)}" if more > 0 and not trial.allows else ""
    return f"{ports} {'to' if direction == 'egress' else 'from'} {peer}{others}"


def _peer_text(peer: networking.NetworkPolicyPeer, home: str) -> str:
    if peer.HasField("ipBlock"):
        gaps = _some(getattr(peer.ipBlock, "except"), _LISTED_MAX)
        return peer.ipBlock.cidr + f" except {gaps}" * bool(gaps)
    pods = (
        "all pods"
        if selector_from(peer.podSelector).everything
        else f"pods with {selector_text(peer.podSelector)}"
    )
    namespaces = selector_from(peer.namespaceSelector)
    if not peer.HasField("namespaceSelector"):
        return f"{pods} in {home}"
    if len(namespaces.requirements) == 1 and NAME_LABEL in namespaces.exact():
        return f"{pods} in {namespaces.exact()[NAME_LABEL]}"
    return f"{pods} in all namespaces" if namespaces.everything else f"{pods} in namespaces with {namespaces}"


def _misses(
    reading: Reading, trial: Trial, direction: str, other: End, connection: Connection
) -> Iterator[str]:
    """Yields why a rule does not allow a connection."""
    role = "destination" if direction == "egress" else "source"
    peer = trial.peer
    address = address_of(other, connection.version)
    if peer is None or trial.fit is Fit.MATCH:
        pass
    elif peer.HasField("ipBlock"):
        gap = next((each for each in getattr(peer.ipBlock, "except") if is_within(address, each)), "")
        place = f"in the exception {gap}" if gap else "outside this block"
        yield f"{address} is {place}" if address else f"the {role} has no known address"
    elif other.role in (Role.NODE, Role.OUTSIDE):
        yield f"{address or f'the {role}'} belongs to no pod, so only an ipBlock can match it"
    else:
        if unmet := _unmet(peer.podSelector, other.labels):
            yield f"the {role} has {unmet}"
        if peer.HasField("namespaceSelector"):
            (labels,) = (
                each.metadata.labels for each in reading.namespaces if each.metadata.name == other.namespace
            )
            if unmet := _unmet(peer.namespaceSelector, labels):
                is_by_name = unmet == f"{NAME_LABEL}={other.namespace}"
                yield f"the {role} is in {other.namespace}" + f", which has {unmet}" * (not is_by_name)
        elif other.namespace != trial.policy.metadata.namespace:
            yield f"the {role} is in {other.namespace}, and the peer has no namespaceSelector"
    if not trial.has_port:
        yield f"the port is {connection.port}/{connection.protocol}{_named_ports(trial, connection)}"


def _unmet(selector: Any, labels: Any) -> str:
    """Returns the labels that a selector objects to, as `app=web and no label tier`."""
    keys = dict.fromkeys(
        each.key for each in selector_from(selector).requirements if not each.matches(labels)
    )
    return _some(
        (f"{key}={labels[key]}" if key in labels else f"no label {key}" for key in keys), _LISTED_MAX, " and "
    )


def _named_ports(trial: Trial, connection: Connection) -> str:
    for port in trial.rule.ports:
        name = intstr.value_of(port.port)
        if isinstance(name, str):
            number = connection.destination.ports.get((port.protocol, name))
            return f', and "{name}" is {number} there' if number else f', and no port there is named "{name}"'
    return ""
