"""Chooses the nodes that get the data of lost volumes back from a backup."""

from collections import Counter, defaultdict
from collections.abc import Sequence

from orchestra.control.controllers.node.plans.lifecycle import tolerates
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core, storage


def new_nodes(
    lost: Sequence[storage.PersistentVolume], nodes: Sequence[core.Node], pods: Sequence[core.Pod]
) -> dict[str, str]:
    """Maps the node of each lost volume to the node that gets its data, or to "" if none fits.

    A node that still exists keeps its volumes. The volumes of one that is gone stay together, since a pod may
    need several of them, and go to the node with the fewest, since their pods may avoid each other.
    """
    existing = {node.metadata.name for node in nodes}
    claims = defaultdict(set)
    for volume in lost:
        claims[volumes.node_of(volume)].add((volume.spec.claimRef.namespace, volume.spec.claimRef.name))
    places = {name: name for name in claims if name in existing}
    for old in sorted(claims.keys() - existing):
        users = [
            pod
            for pod in pods
            if any((pod.metadata.namespace, name) in claims[old] for name in volumes.claim_names(pod))
        ]
        fitting = [node.metadata.name for node in nodes if _takes(node, users)]
        taken = Counter(places.values())
        places[old] = min(fitting, key=lambda name: (taken[name], name), default="")
    return places


def _takes(node: core.Node, pods: Sequence[core.Pod]) -> bool:
    taints = [taint for taint in node.spec.taints if taint.effect != "PreferNoSchedule"]
    return (
        is_ready(node)
        and not node.spec.unschedulable
        and all(
            selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
            and all(any(tolerates(each, taint) for each in pod.spec.tolerations) for taint in taints)
            for pod in pods
        )
    )
