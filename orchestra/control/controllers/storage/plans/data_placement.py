"""Chooses the nodes on which the data of *lost* nodes, which no longer exist, is restored from a backup."""

from collections import Counter, defaultdict
from collections.abc import Collection, Container, Iterator, Sequence
from typing import NamedTuple

from orchestra.control.controllers.plans.failover import tolerates
from orchestra.control.home.nodes import away_nodes, chosen_nodes
from orchestra.objects import volumes
from orchestra.objects.exposure.nodes import PublicAddress, public_address_of
from orchestra.objects.pods.placement import is_stranded, named_nodes, selects_node, successor_on
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.drbd_support import why_unsupported
from orchestra.objects.volumes.host_paths import host_path_of, is_within
from orchestra.pb import core


class NodeData(NamedTuple):
    """A claim's volume or a host path, and the node that has it or had it."""

    namespace: str
    node: str
    claim: str = ""
    path: str = ""
    is_mirrored: bool = False
    # A Compose project's folder is on one machine only. Other paths are different data on each node.
    is_in_project: bool = False

    def is_used_by(self, pod: core.Pod, existing: Container[str]) -> bool:
        if pod.metadata.namespace != self.namespace:
            return False
        if self.claim:
            return self.claim in volumes.claim_names(pod)
        if not any(
            is_within(host_path_of(each.volumeSource.hostPath), self.path) for each in pod.spec.volumes
        ):
            return False
        # The folder may have been restored before its pods could follow it.
        return self.node in named_nodes(pod.spec) or (self.is_in_project and is_stranded(pod.spec, existing))


def is_public(node: core.Node) -> bool:
    return public_address_of(node) is not PublicAddress.NONE


def new_nodes(
    data: Collection[NodeData],
    nodes: Sequence[core.Node],
    pods: Sequence[core.Pod],
    were_public: Container[str] = (),
    to: str = "",
) -> dict[NodeData, str]:
    """Returns the node that keeps or gets each piece of data, or "" if none fits.

    Data that pods need together goes to the node that has a part of it already, or else to `to`, or else to
    one that can run those pods. What was on a private node goes to an away node only if they ask for it.
    The order of preference is:

    1. a private node, or a public one if the lost node is among `were_public`;
    2. one that gets other data of the same lost node;
    3. the one with the least data. That keeps the pods of different nodes apart, for their anti-affinity.
    """
    existing = {node.metadata.name for node in nodes}
    chosen = {each: each.node for each in data if each.node in existing}
    by_name = {node.metadata.name: node for node in nodes}
    away = away_nodes(nodes)
    successors: set[tuple[str, str]] = set()
    for group, users in _groups(data, pods, existing):
        lost = [each for each in group if each.node not in existing]
        if not lost:
            continue
        node = min((each.node for each in group if each.node in existing), default=to)
        if not node:
            was_public = all(each.node in were_public for each in lost)
            counts = Counter(chosen.values())
            ranks = []
            asked_for = {name for pod in users for name in chosen_nodes(pod.spec, by_name, away)}
            excluded = set() if was_public else away.keys() - asked_for
            allowed = [each for each in nodes if each.metadata.name not in excluded]
            for each in _fitting(
                allowed, existing, users, is_mirrored=any(each.is_mirrored for each in lost)
            ):
                name = each.metadata.name
                is_new = (lost[0].node, name) not in successors
                ranks.append((is_public(each) != was_public, is_new, counts[name], name))
            node = min(ranks)[-1] if ranks else ""
        chosen |= dict.fromkeys(lost, node)
        successors.add((lost[0].node, node))
    return chosen


def _groups(
    data: Collection[NodeData], pods: Sequence[core.Pod], existing: Container[str]
) -> Iterator[tuple[list[NodeData], list[core.Pod]]]:
    """Yields the sets of data that pods link, each with those pods, in the namespaces with lost data."""
    affected = {each.namespace for each in data if each.node not in existing}
    pods_by_namespace = defaultdict(list)
    for pod in pods:
        pods_by_namespace[pod.metadata.namespace].append(pod)
    remaining = {
        each: {id(pod): pod for pod in pods_by_namespace[each.namespace] if each.is_used_by(pod, existing)}
        for each in sorted(data)
        if each.namespace in affected
    }
    while remaining:
        group = [next(iter(remaining))]
        users = remaining.pop(group[0])
        while linked := [each for each, own in remaining.items() if not own.keys().isdisjoint(users)]:
            group += linked
            for each in linked:
                users |= remaining.pop(each)
        yield group, list(users.values())


def _fitting(
    nodes: Sequence[core.Node], existing: Container[str], pods: Sequence[core.Pod], *, is_mirrored: bool
) -> list[core.Node]:
    fitting = [node for node in nodes if _can_run(node, pods, existing)]
    # If no node supports mirrored volumes, the restore says what the chosen one lacks.
    return [node for node in fitting if is_mirrored and not why_unsupported(node)] or fitting


def _can_run(node: core.Node, pods: Sequence[core.Pod], existing: Container[str]) -> bool:
    taints = [taint for taint in node.spec.taints if taint.effect != "PreferNoSchedule"]
    return (
        is_ready(node)
        and not node.spec.unschedulable
        and all(
            selects_node(successor_on(node, pod, existing).spec, node)
            and all(any(tolerates(each, taint) for each in pod.spec.tolerations) for taint in taints)
            for pod in pods
        )
    )
