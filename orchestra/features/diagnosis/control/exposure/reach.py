"""Applies a verdict to many nodes, and summarizes who can reach the result. It is pure."""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port, is_loopback
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL, NodePlace, place_of
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Default, Exposure, Verdict, decide
from orchestra.objects.network.sites import is_public
from orchestra.objects.pods.network import HOST_NETWORK_LABEL
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.pb import core
from orchestra.pb import insight_v1_pb2 as pb

# The longest list of nodes in an opening.
NAMES_MAX: Final = 20


class NodeClass(NamedTuple):
    """Everything about a node that its verdicts depend on. A large cluster has few classes."""

    place: NodePlace
    # Whether its agent keeps anything private.
    enforces: bool
    # Whether its address is on loopback, as under `orchestra up`.
    is_local: bool


# The names of some nodes, by class.
Selection = Mapping[NodeClass, Collection[str]]
DefaultOf = Default | Callable[[NodePlace], Default]


class Nodes:
    """The cluster's nodes and its policy."""

    def __init__(self, nodes: Collection[core.Node], policy: Policy | None) -> None:
        self.policy = policy
        self.classes: dict[str, NodeClass] = {}
        self.names_by_address: dict[str, str] = {}
        # The nodes of `orchestra up` whose hostNetwork pods have a network namespace of their own.
        self.isolated = {node.metadata.name for node in nodes if HOST_NETWORK_LABEL in node.metadata.labels}
        for node in sorted(nodes, key=lambda each: each.metadata.name):
            addresses = [each.address for each in node.status.addresses if each.type.endswith("IP")]
            self.names_by_address |= dict.fromkeys(addresses, node.metadata.name)
            place = place_of(node, is_alone=len(nodes) == 1)
            until = policy.inherited_until if policy else 0
            self.classes[node.metadata.name] = NodeClass(
                # Only the comparison with `until` matters, and each other value would be a class.
                place._replace(joined_seconds=0 if place.joined_seconds <= until else until + 1),
                PUBLIC_ADDRESS_LABEL in node.metadata.labels,
                any(map(is_on_loopback, addresses)),
            )
        self.all = self.select(self.classes)

    def select(self, names: Iterable[str]) -> Selection:
        """Groups names by class, and leaves out those that are no nodes."""
        selection: dict[NodeClass, dict[str, None]] = {}
        for name in names:
            if name in self.classes:
                selection.setdefault(self.classes[name], {})[name] = None
        return selection

    def verdict(self, node: NodeClass, exposure: Exposure, default: DefaultOf) -> Verdict:
        if not node.enforces:
            return Verdict.PUBLIC
        chosen = default if isinstance(default, Default) else default(node.place)
        return decide(exposure, chosen, node.place, self.policy)


def is_on_loopback(address: str) -> bool:
    return is_loopback(host_port(address, 0))


class Reach:
    """Collects the nodes that serve one opening."""

    def __init__(self, nodes: Nodes, *, is_at_node_address: bool = True) -> None:
        self._nodes = nodes
        # Otherwise it is at all addresses of the machine, even in a local cluster.
        self.is_at_node_address = is_at_node_address
        self._names: dict[Verdict, list[str]] = {verdict: [] for verdict in Verdict}
        self._on_internet: list[str] = []
        self._count = 0
        self._is_local = True

    def add(self, selection: Selection, exposure: Exposure, default: DefaultOf) -> "Reach":
        # Public nodes come first, so that a list which is cut short has them.
        for node in sorted(selection, key=lambda each: not each.place.is_public):
            self.add_class(node, selection[node], self._nodes.verdict(node, exposure, default))
        return self

    def add_class(self, node: NodeClass, names: Collection[str], verdict: Verdict) -> None:
        first = [name for name, _ in zip(names, range(NAMES_MAX), strict=False)]
        self._names[verdict] += first
        self._count += len(names)
        self._is_local &= node.is_local and self.is_at_node_address
        if node.place.is_public and verdict is not Verdict.PRIVATE:
            self._on_internet += first

    def fill(self, opening: pb.Opening) -> pb.Opening:
        """Sets the fields about nodes and reach, and returns the opening. Its address must be set."""
        inherited = self._names[Verdict.INHERITED]
        opening.public_at.extend(sorted([*inherited, *self._names[Verdict.PUBLIC]][:NAMES_MAX]))
        opening.inherited_at.extend(sorted(inherited[:NAMES_MAX]))
        opening.private_at.extend(sorted(self._names[Verdict.PRIVATE][:NAMES_MAX]))
        opening.more_nodes = self._count - len(opening.public_at) - len(opening.private_at)
        opening.reach, opening.reach_text = self._summary(opening)
        return opening

    def _summary(self, opening: pb.Opening) -> tuple[pb.Opening.Reach.ValueType, str]:
        address = opening.address
        if not self._count:
            return pb.Opening.NOWHERE, "nowhere: no node serves it"
        if is_on_loopback(address) or (self._is_local and address in ("", "0.0.0.0", "::")):
            return pb.Opening.MACHINE, "the machine itself"
        if not opening.public_at:
            return pb.Opening.PRIVATE, "private networks"
        if self._on_internet and (address in ("", "0.0.0.0", "::") or is_public(address)):
            return pb.Opening.INTERNET, f"the internet, at {abbreviate_names(sorted(self._on_internet))}"
        if is_public(address) and ":" not in address:
            return pb.Opening.INTERNET, "the internet"
        return pb.Opening.FORWARDED, "private networks, or through port forwarding"
