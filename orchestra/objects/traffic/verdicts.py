"""Decides whether NetworkPolicies let a connection pass, and says which rule decides.

It reads policies as they are written, and shares no logic with `compiling`, so that tests compare two ways.
Source: Kubernetes, "Network Policies".
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from ipaddress import ip_address, ip_network
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.objects import intstr
from orchestra.objects.selectors import selector_from
from orchestra.objects.traffic.api_access import USUAL_API_PORTS, ApiServer
from orchestra.objects.traffic.peers import (
    DNS_NAMES,
    DNS_PORT,
    End,
    Role,
    holder,
    is_selectable,
    node_ends,
    pod_end,
    shortest,
)
from orchestra.pb import core, networking

INGRESS: Final = "Ingress"
EGRESS: Final = "Egress"


class Reason(StrEnum):
    """Why one direction lets a connection pass, or does not."""

    # Policies apply only to pods that have a network of their own.
    NO_POD = "NoPod"
    SAME_POD = "SamePod"
    OWN_NODE = "OwnNode"
    NOT_ISOLATED = "NotIsolated"
    ALLOWED = "Allowed"
    DENIED = "Denied"


class Fit(StrEnum):
    """How well a peer of a rule fits an end, from the best fit to the worst."""

    MATCH = "Match"
    # The address is in the block, but also in one of its exceptions.
    EXCEPTED = "Excepted"
    # The pod has the labels, but its namespace does not fit.
    OTHER_NAMESPACE = "OtherNamespace"
    # The namespace fits, but the pod lacks the labels.
    OTHER_LABELS = "OtherLabels"
    # The address is outside the block.
    OTHER_ADDRESS = "OtherAddress"
    NONE = "None"


_FITS: Final = tuple(Fit)


@dataclass(frozen=True, slots=True)
class Connection:
    """A new connection, after its destination has been translated from a Service to an endpoint."""

    source: End
    destination: End
    protocol: str
    port: int
    # The IP version.
    version: int = 4


@dataclass(frozen=True, slots=True)
class Trial:
    """What one rule says of a connection."""

    policy: networking.NetworkPolicy
    # The rule's index in its list, and the rule itself.
    index: int
    rule: Any
    # How the best of its peers fits, and that peer, which is None if the rule names no peers.
    fit: Fit
    peer: networking.NetworkPolicyPeer | None
    has_port: bool

    @property
    def allows(self) -> bool:
        """Whether both a peer and a port match."""
        return self.fit is Fit.MATCH and self.has_port


@dataclass(frozen=True, slots=True)
class Side:
    """The verdict of the source's egress policies, or of the destination's ingress policies."""

    reason: Reason
    # The policies that isolate the pod in this direction, by name.
    policies: tuple[networking.NetworkPolicy, ...] = ()
    # The first rule that allows the connection, or else the one that comes nearest, if there is any rule.
    trial: Trial | None = None

    @property
    def passes(self) -> bool:
        """Whether this direction lets the connection pass."""
        return self.reason is not Reason.DENIED


@dataclass(frozen=True, slots=True)
class Verdict:
    """The verdicts of both directions."""

    egress: Side
    ingress: Side

    @property
    def passes(self) -> bool:
        """Whether both directions let the connection pass."""
        return self.egress.passes and self.ingress.passes


class World:
    """The objects on which verdicts depend. Pods and nodes are needed only to find the ends at addresses."""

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
        ends = [pod_end(pod) for pod in pods if is_selectable(pod) and pod.spec.nodeName]
        for node in nodes:
            name = node.metadata.name
            known = node.status.addresses
            own = [shortest(each.address) for each in known if each.type in ("InternalIP", "ExternalIP")]
            ends += (*node_ends(node), *(End(Role.NODE, name, name, (address,)) for address in own))
        self._claimants: dict[str, list[End]] = {}
        for end in ends:
            for address in end.addresses:
                self._claimants.setdefault(address, []).append(end)

    def end_at(self, address: str) -> End:
        """Returns what has an address."""
        address = shortest(address)
        return holder(self._claimants.get(address, ())) or End(Role.OUTSIDE, addresses=(address,))

    def between(self, source: str, destination: str, protocol: str, port: int) -> Verdict:
        """Returns the verdict on a connection between two addresses of one IP family."""
        version = ip_address(source).version
        return self.verdict(
            Connection(self.end_at(source), self.end_at(destination), protocol, port, version)
        )

    def verdict(self, connection: Connection) -> Verdict:
        """Returns the verdict on a connection. Its answers pass if it does."""
        source = connection.source
        destination = connection.destination
        is_dns = connection.port == DNS_PORT and connection.protocol in DNS_NAMES
        if source.role is Role.DNS:
            source = replace(source, role=Role.NODE)
        if destination.role is Role.PROXY or (destination.role is Role.DNS and not is_dns):
            destination = replace(destination, role=Role.NODE, ports={})
        connection = replace(connection, source=source, destination=destination)
        if source.role is Role.POD and source.addresses and source == destination:
            return Verdict(Side(Reason.SAME_POD), Side(Reason.SAME_POD))
        egress = self._side(EGRESS, source, destination, connection)
        if source.role is Role.NODE and destination.role is Role.POD and source.node == destination.node:
            return Verdict(egress, Side(Reason.OWN_NODE))
        return Verdict(egress, self._side(INGRESS, destination, source, connection))

    def isolating(self, pod: End, direction: str) -> tuple[networking.NetworkPolicy, ...]:
        """Returns the policies that isolate a pod in a direction."""
        return tuple(
            each
            for each in self._policies
            if each.metadata.namespace == pod.namespace
            and direction in each.spec.policyTypes
            and selector_from(each.spec.podSelector).matches(pod.labels)
        )

    def _side(self, direction: str, pod: End, other: End, connection: Connection) -> Side:
        if pod.role is not Role.POD:
            return Side(Reason.NO_POD)
        if not (policies := self.isolating(pod, direction)):
            return Side(Reason.NOT_ISOLATED)
        trials = [trial for each in policies for trial in self._trials(each, direction, other, connection)]
        best = min(trials, key=_distance, default=None)
        return Side(Reason.ALLOWED if best is not None and best.allows else Reason.DENIED, policies, best)

    def _trials(
        self, policy: networking.NetworkPolicy, direction: str, other: End, connection: Connection
    ) -> Iterator[Trial]:
        rules: Sequence[Any] = policy.spec.ingress if direction == INGRESS else policy.spec.egress
        address = address_of(other, connection.version)
        # The connection, and those that it counts as.
        forms = [connection]
        if (
            direction == EGRESS
            and connection.protocol == "TCP"
            and (address, connection.port) in self._api_servers
        ):
            forms += (replace(connection, port=port) for port in USUAL_API_PORTS)
        for index, rule in enumerate(rules):
            fits = [
                (self._fit(peer, policy.metadata.namespace, other, address), peer) for peer in peers_of(rule)
            ]
            fit, peer = min(fits, key=lambda each: _FITS.index(each[0]), default=(Fit.MATCH, None))
            has_port = not rule.ports or any(_is_port(port, form) for port in rule.ports for form in forms)
            yield Trial(policy, index, rule, fit, peer, has_port)

    def _fit(self, peer: networking.NetworkPolicyPeer, home: str, end: End, address: str) -> Fit:
        if peer.HasField("ipBlock"):
            if not is_within(address, peer.ipBlock.cidr):
                return Fit.OTHER_ADDRESS
            is_excepted = any(is_within(address, gap) for gap in getattr(peer.ipBlock, "except"))
            return Fit.EXCEPTED if is_excepted else Fit.MATCH
        if end.role in (Role.NODE, Role.OUTSIDE):
            return Fit.NONE
        has_labels = selector_from(peer.podSelector).matches(end.labels)
        if peer.HasField("namespaceSelector"):
            has_namespace = selector_from(peer.namespaceSelector).matches(self._labels.get(end.namespace, {}))
        else:
            has_namespace = end.namespace == home
        if has_labels:
            return Fit.MATCH if has_namespace else Fit.OTHER_NAMESPACE
        return Fit.OTHER_LABELS if has_namespace else Fit.NONE


def peers_of(rule: Any) -> Sequence[networking.NetworkPolicyPeer]:
    """Returns the peers of an ingress or an egress rule."""
    peers: Sequence[networking.NetworkPolicyPeer] = rule.to if hasattr(rule, "to") else getattr(rule, "from")
    return peers


def address_of(end: End, version: int) -> str:
    """Returns an end's address of one IP version, or "" if it has none."""
    return next((each for each in end.addresses if (":" in each) == (version == 6)), "")


def is_within(address: str, block: str) -> bool:
    """Whether an address, which may be "", is in a block."""
    return bool(address) and ip_address(address) in ip_network(block, strict=False)


def _is_port(port: networking.NetworkPolicyPort, connection: Connection) -> bool:
    if (port.protocol or "TCP") != connection.protocol:
        return False
    if not port.HasField("port"):
        return True
    first = intstr.value_of(port.port)
    if isinstance(first, str):
        return connection.destination.ports.get((connection.protocol, first)) == connection.port
    return first <= connection.port <= (port.endPort or first)


def _distance(trial: Trial) -> tuple[int, int]:
    """A rule that allows comes first, then one that misses in one respect, then one that misses in both."""
    return (trial.fit is not Fit.MATCH) + (not trial.has_port), _FITS.index(trial.fit)
