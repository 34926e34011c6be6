"""Chooses the nodes on which the data of lost volumes is restored from a backup.

A volume counts as "lost" if its data is gone, or if the user has chosen to overwrite it with the backup.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence

from orchestra.control.controllers.plans.failover import tolerates
from orchestra.objects import volumes
from orchestra.objects.pods.placement import selects_node
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes.mirror_support import why_unsupported
from orchestra.pb import core, storage


def new_nodes(
    lost: Sequence[storage.PersistentVolume], nodes: Sequence[core.Node], pods: Sequence[core.Pod]
) -> dict[str, str]:
    """Maps each node that a lost volume names to the node that gets the restored data, or "" if none fits.

    A node that still exists keeps its volumes. The volumes of a deleted node stay together, since a pod may
    need several of them. Of the nodes that can run all their pods, they go to the one that occurs least often
    in the result so far. That keeps pods from different nodes apart, in case they have an anti-affinity.
    """
    existing = {node.metadata.name for node in nodes}
    # The namespaces and names of the lost volumes' claims, by former node.
    claims = defaultdict(set)
    for volume in lost:
        claims[volumes.node_of(volume)].add((volume.spec.claimRef.namespace, volume.spec.claimRef.name))
    with_mirrors = {volumes.node_of(volume) for volume in lost if volumes.is_mirrored(volume)}
    supporting = {node.metadata.name for node in nodes if not why_unsupported(node)}
    new_node_by_old = {name: name for name in claims if name in existing}
    for old in sorted(claims.keys() - existing):
        consumers = [
            pod
            for pod in pods
            if any((pod.metadata.namespace, name) in claims[old] for name in volumes.claim_names(pod))
        ]
        fitting = [node.metadata.name for node in nodes if _can_run(node, consumers)]
        if old in with_mirrors:
            # If no node supports mirrored volumes, the restore says what the chosen one lacks.
            fitting = [name for name in fitting if name in supporting] or fitting
        times_chosen = Counter(new_node_by_old.values())
        new_node_by_old[old] = min(fitting, key=lambda name: (times_chosen[name], name), default="")
    return new_node_by_old


def _can_run(node: core.Node, pods: Sequence[core.Pod]) -> bool:
    taints = [taint for taint in node.spec.taints if taint.effect != "PreferNoSchedule"]
    # The pod's spec is checked without its nodeName, which may still name the deleted node.
    return (
        is_ready(node)
        and not node.spec.unschedulable
        and all(
            selects_node(core.PodSpec(nodeSelector=pod.spec.nodeSelector, affinity=pod.spec.affinity), node)
            and all(any(tolerates(each, taint) for each in pod.spec.tolerations) for taint in taints)
            for pod in pods
        )
    )
