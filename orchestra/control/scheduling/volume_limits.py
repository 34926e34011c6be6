"""Finds the nodes that cannot take a pod's CSI volumes, like kube-scheduler's NodeVolumeLimits plugin.

A CSI driver declares in each node's CSINode how many of its volumes the node can have. A volume counts once
on each node where a pod uses it, and for as long as its VolumeAttachment exists. The view includes the pods
that have a node reserved but are not bound yet.
"""

from collections import defaultdict
from collections.abc import Iterable

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.informers import BY_NODE
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.objects.volumes import csi, is_external, matching


def volumes_by_driver(caches: AttachmentCaches, claim_keys: Iterable[str]) -> dict[str, set[str]]:
    """Returns the unique names of the claims' CSI volumes. A claim's key stands in for a future volume."""
    found: defaultdict[str, set[str]] = defaultdict(set)
    for key in claim_keys:
        claim = caches.claim(key)
        if claim is None:
            continue
        volume = caches.volume_of(claim)
        if volume is None:
            storage_class = caches.class_of(claim)
            if storage_class is not None and is_external(storage_class):
                found[storage_class.provisioner].add(key)
        elif csi.is_csi(volume):
            found[volume.spec.persistentVolumeSource.csi.driver].add(csi.unique_name_of(volume))
    return found


def full_nodes(caches: AttachmentCaches, view: ClusterView, wanted: dict[str, set[str]]) -> set[str]:
    """Returns the nodes on which the `wanted` volumes, as from `volumes_by_driver`, would exceed a limit."""
    limits = [
        (csi_node.metadata.name, driver.name, driver.allocatable.count)
        for csi_node in caches.csi_nodes.list()
        for driver in csi_node.spec.drivers[:]
        if driver.name in wanted and driver.allocatable.HasField("count")
    ]
    if not limits:
        return set()
    claims_by_node: defaultdict[str | None, set[str]] = defaultdict(set)
    for pod in caches.pods_with_claims():
        claims_by_node[view.node_of(pod.metadata.uid)].update(matching.claim_keys(pod))
    full = set()
    for node, driver, limit in limits:
        claim_keys = claims_by_node[node]
        # Most nodes are far from their limit, and this upper bound is much cheaper than the exact count.
        if len(claim_keys) + caches.attachments.count_by_index(BY_NODE, node) + len(wanted[driver]) <= limit:
            continue
        present = volumes_by_driver(caches, claim_keys).get(driver, set())
        for attachment in caches.attachments.by_index(BY_NODE, node):
            if attachment.spec.attacher == driver:
                present.add(caches.unique_name_of(attachment) or attachment.metadata.name)
        if wanted[driver] - present and len(present | wanted[driver]) > limit:
            full.add(node)
    return full


def nodes_with_driver(caches: AttachmentCaches, driver: str) -> set[str]:
    """Returns the nodes on which a driver is registered."""
    return {
        csi_node.metadata.name
        for csi_node in caches.csi_nodes.list()
        if any(each.name == driver for each in csi_node.spec.drivers[:])
    }


def nodes_without_drivers(caches: AttachmentCaches, view: ClusterView, drivers: Iterable[str]) -> set[str]:
    """Returns the nodes that lack one of the drivers. A driver that no node has is ignored."""
    having = (nodes_with_driver(caches, driver) for driver in drivers)
    return {name for nodes in having if nodes for name in view.nodes.keys() - nodes}
