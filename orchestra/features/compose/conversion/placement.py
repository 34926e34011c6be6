"""Decides on which nodes the pods of a Compose project may run.

`add_constraints` handles what the file asks for. Once the volumes are known, `place_data` pins pods to their
bind mounts, and keeps services that share data on one node.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.features.compose.conversion.claims import Claims
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.data.sharing import linked_node
from orchestra.features.compose.conversion.extension import EXTENSION
from orchestra.features.compose.conversion.groups import Group, Member
from orchestra.features.compose.conversion.locations import Locations, Pin
from orchestra.features.compose.project import KeyPath
from orchestra.objects import kinds, names, volumes
from orchestra.objects.pods.network import HOST_NETWORK_LABEL
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.problems.missing_data import restore_command, start_empty_advice
from orchestra.pb import core

_HOSTNAME: Final = "kubernetes.io/hostname"
_ARCHITECTURE: Final = "kubernetes.io/arch"
# The node labels for the attributes in Swarm's constraints.
_ATTRIBUTES: Final = {
    "node.hostname": _HOSTNAME,
    "node.id": _HOSTNAME,
    "node.platform.os": "kubernetes.io/os",
    "node.platform.arch": _ARCHITECTURE,
}
_ARCHITECTURES: Final = {
    "x86_64": "amd64",
    "x86-64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "armhf": "arm",
}


def add_constraints(context: Context, group: Group) -> None:
    """Adds the node affinity and the spread constraints that the keys of a pod's services ask for."""
    is_single = group.replicas <= 1 and not group.is_global
    if group.template.spec.hostNetwork and is_single and not group.leader.extension.node:
        # Of the nodes of `orchestra up`, only those without this label have the machine's own network.
        _require(group, HOST_NETWORK_LABEL, "DoesNotExist", [])
    for member in group.members:
        node = member.extension.node
        if node:
            _require(group, _HOSTNAME, "In", [node])
            group.required_node = node
            known = sorted(each.metadata.name for each in context.target.nodes)
            if known and node not in known:
                context.error(
                    member.path(EXTENSION, "node"), f"the cluster has no node {node}: it has {_some(known)}"
                )
        _add_platform(context, group, member)
        placement = member.service.get("deploy", {}).get("placement", {})
        path = member.path("deploy", "placement")
        for index, text in enumerate(placement.get("constraints", ())):
            _add_constraint(context, group, text, (*path, "constraints", index))
        for index, preference in enumerate(placement.get("preferences", ())):
            key = _node_label(preference.get("spread", ""))
            if key:
                _spread(context, group, key)
            else:
                context.warn((*path, "preferences", index), "is not applied: spread by node.labels.NAME")
        if placement.get("max_replicas_per_node") == 1:
            anti_affinity = group.template.spec.affinity.podAntiAffinity
            term = anti_affinity.requiredDuringSchedulingIgnoredDuringExecution.add()
            term.topologyKey = _HOSTNAME
            term.labelSelector.matchLabels.update(context.labels(group.label))
        elif "max_replicas_per_node" in placement:
            _spread(context, group, _HOSTNAME)
            context.warn(
                (*path, "max_replicas_per_node"), "the replicas are spread evenly, but only 1 is enforced"
            )
        if "constraints" in placement and context.target.nodes and not _matching_nodes(context, group):
            context.warn(
                (*path, "constraints"), "no node matches, so the service waits: see `orchestra label node`"
            )


def _some(node_names: Sequence[str]) -> str:
    return ", ".join(node_names[:8]) + (" and others" if len(node_names) > 8 else "")


def _require(group: Group, key: str, operator: str, values: Sequence[str]) -> None:
    selector = group.template.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution
    term = selector.nodeSelectorTerms[0] if selector.nodeSelectorTerms else selector.nodeSelectorTerms.add()
    requirement = core.NodeSelectorRequirement(key=key, operator=operator, values=values)
    if requirement not in term.matchExpressions:
        term.matchExpressions.append(requirement)


def _spread(context: Context, group: Group, key: str) -> None:
    constraints = group.template.spec.topologySpreadConstraints
    if all(each.topologyKey != key for each in constraints):
        constraint = constraints.add(maxSkew=1, topologyKey=key, whenUnsatisfiable="ScheduleAnyway")
        constraint.labelSelector.matchLabels.update(context.labels(group.label))


def _node_label(attribute: str) -> str:
    """Returns the node label for an attribute such as `node.labels.zone`, or "" if there is none."""
    if attribute.startswith(("node.", "engine.")) and ".labels." not in attribute:
        return _ATTRIBUTES.get(attribute, "")
    key = re.sub(r"^(node|engine)\.labels\.", "", attribute)
    return key if names.qualified_name(key) is None else ""


def _add_constraint(context: Context, group: Group, text: str, path: KeyPath) -> None:
    found = re.fullmatch(r"\s*([^\s=!]+)\s*(==?|!=)\s*(.*?)\s*", text)
    if found is None:
        context.error(path, "must be like node.labels.disk == ssd")
        return
    attribute, operator, value = found.groups()
    key = _node_label(attribute)
    if key in (_ARCHITECTURE, _HOSTNAME):
        value = _ARCHITECTURES.get(value, value).lower()
    if not key or names.label_value(value) is not None:
        context.warn(
            path, f"is not applied: nodes have no such {attribute}. Label them, and use node.labels.NAME"
        )
        return
    _require(group, key, "NotIn" if operator == "!=" else "In", [value])
    if key == _HOSTNAME and operator != "!=":
        group.required_node = value


def _add_platform(context: Context, group: Group, member: Member) -> None:
    if "platform" not in member.service:
        return
    parts = member.service["platform"].lower().split("/")
    if parts[0] in ("windows", "darwin", "wasi", "freebsd"):
        context.error(member.path("platform"), "nodes run only Linux containers")
        return
    architecture = next((_ARCHITECTURES.get(part, part) for part in parts if part != "linux"), "")
    nodes = context.target.nodes
    if (
        architecture
        and nodes
        and all(node.metadata.labels.get(_ARCHITECTURE) != architecture for node in nodes)
    ):
        context.warn(
            member.path("platform"),
            f"is not applied: no node is {architecture}, and nodes emulate no other CPU. The image is "
            "pulled for the node's own",
        )
    elif architecture:
        _require(group, _ARCHITECTURE, "In", [architecture])


def _matching_nodes(context: Context, group: Group) -> set[str]:
    return {node.metadata.name for node in context.target.nodes if selects_node(group.template.spec, node)}


def place_data(context: Context, groups: Sequence[Group], claims: Claims, locations: Locations) -> None:
    """Pins pods to the nodes of their bind mounts, and chooses a node for each location that has none yet."""
    for pin in locations.pins:
        if not pin.location.nodes and pin.group.required_node:
            pin.location.nodes = (pin.group.required_node,)
        if pin.location.nodes:
            _require(pin.group, _HOSTNAME, "In", pin.location.nodes)
    open_pins = [pin for pin in locations.pins if not pin.location.nodes]
    for sharing in _sharing_sets(groups, locations.pins):
        pins = [pin for pin in open_pins if pin.group in sharing]
        claim_names = sorted({name for group in sharing for name in group.local_claims})
        if not context.target.nodes:
            for pin in pins:
                advice = f"`{EXTENSION}: {{node: NAME}}` chooses the node"
                context.warn(
                    pin.path, f"{pin.location.source} is that of whichever node runs the pod: {advice}"
                )
        elif pins or claim_names or any(group.is_pinned for group in sharing):
            node = _choose_node(context, sharing, claim_names, locations)
            if node:
                _pin_to(context, node, pins)
                _provision_on(context, node, sharing, claim_names, claims)


def _sharing_sets(groups: Sequence[Group], pins: Sequence[Pin]) -> Iterator[list[Group]]:
    """Partitions the pods into the sets that must be on one node, because they share claims or paths."""
    data = {group: set(group.local_claims) for group in groups}
    for pin in pins:
        if pin.location.path and not pin.group.required_node:
            data[pin.group].add(f"{pin.location.path} on {pin.location.nodes}")
    remaining = list(groups)
    while remaining:
        sharing = [remaining.pop(0)]
        # The loop also visits the groups that it appends.
        for group in sharing:
            joined = [other for other in remaining if data[group] & data[other]]
            remaining = [other for other in remaining if other not in joined]
            sharing.extend(joined)
        yield sharing


def _choose_node(
    context: Context, sharing: Sequence[Group], claim_names: Sequence[str], locations: Locations
) -> str:
    """Returns the best node for pods that share data, or reports that there is none and returns ""."""
    allowed = {group: _matching_nodes(context, group) for group in sharing}
    path = sharing[0].leader.path("volumes")
    for group, nodes in allowed.items():
        if not nodes:
            stored = {node for pin in locations.pins if pin.group is group for node in pin.location.nodes}
            if stored and stored <= {node.metadata.name for node in context.target.nodes}:
                context.error(
                    group.leader.path("volumes"),
                    "no node has all its bind mounts and meets its constraints: they are on "
                    f"{_some(sorted(stored))}",
                )
            # An unknown node or an unmatched constraint has been reported already.
            return ""
    candidates = set.intersection(*allowed.values())
    services = ", ".join(group.leader.name for group in sharing)
    if not candidates:
        context.error(
            path, f"{services} share a volume, but have to run on different nodes: use an NFS volume"
        )
        return ""
    preferred: list[str] = []
    for name in claim_names:
        shared_node = linked_node(context, name)
        if shared_node:
            if shared_node not in candidates:
                context.error(
                    path,
                    f"{services} cannot run on {shared_node}, where another project has the volume {name}",
                )
                return ""
            preferred.insert(0, shared_node)
        claim = context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        if claim is None:
            continue
        volume = context.existing(kinds.PERSISTENT_VOLUME, claim.spec.volumeName)
        node = volumes.node_of(volume) if volume is not None and volumes.is_provisioned(volume) else ""
        if node and all(each.metadata.name != node for each in context.target.nodes):
            context.error(
                path,
                f"the claim {name} was on the node {node}, which is not in the cluster. To get its data "
                f"back: {restore_command(context.namespace, name)}. "
                f"{start_empty_advice(context.namespace, name)}",
            )
            return ""
        if node and node not in candidates:
            context.error(
                path,
                f"{services} cannot run on {node}, which has the claim {name}. To move its data: "
                f"`orchestra volume move {name} -n {context.namespace} --to {min(candidates)}`",
            )
            return ""
        # The annotation is out of date after a move, so it is only a preference.
        preferred.append(node or claim.metadata.annotations.get(volumes.SELECTED_NODE, ""))
    # A Compose file is written for one machine, so its absolute paths probably belong together.
    preferred += [node for pin in locations.pins for node in pin.location.nodes]
    preferred += [node for location in locations.stored for node in location.nodes]
    usable = [node.metadata.name for node in context.target.nodes if takes_new_pods(node)]
    return next(node for node in (*preferred, *sorted(usable), *sorted(candidates)) if node in candidates)


def takes_new_pods(node: core.Node) -> bool:
    is_ready = any((each.type, each.status) == ("Ready", "True") for each in node.status.conditions)
    is_tainted = any(taint.effect != "PreferNoSchedule" for taint in node.spec.taints)
    return is_ready and not is_tainted and not node.spec.unschedulable


def _pin_to(context: Context, node: str, pins: Sequence[Pin]) -> None:
    for pin in pins:
        pin.location.nodes = (node,)
        _require(pin.group, _HOSTNAME, "In", [node])
        advice = f". `{EXTENSION}: {{node: NAME}}` chooses another" if len(context.target.nodes) > 1 else ""
        context.info(pin.path, f"uses {pin.location.source} on the node {node}, and stays there{advice}")


def _provision_on(
    context: Context, node: str, sharing: Sequence[Group], claim_names: Sequence[str], claims: Claims
) -> None:
    """Has the volumes of pods that share data created on one node.

    The scheduler places a volume with its first pod, and does not know what the other pods need. Choosing the
    node in the claim, and not in the pods, leaves the volumes free to be moved later.
    """
    is_restricted = any(len(_matching_nodes(context, group)) < len(context.target.nodes) for group in sharing)
    if len(sharing) == 1 or not (len(claim_names) > 1 or is_restricted):
        return
    for name in claim_names:
        stored = context.existing(kinds.PERSISTENT_VOLUME_CLAIM, name)
        if name in claims.added:
            selected = stored.metadata.annotations.get(volumes.SELECTED_NODE, node) if stored else node
            claims.added[name].metadata.annotations[volumes.SELECTED_NODE] = selected
