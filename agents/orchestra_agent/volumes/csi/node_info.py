"""Writes a CSI driver's answer to NodeGetInfo into the Node and the CSINode object. It does no I/O.

In each function, `name` is the driver's name, and an `info` of None removes the driver.

Source: Kubernetes, pkg/volume/csi/nodeinfomanager.
"""

import json
from typing import Final

from orchestra.pb import core, meta, storage
from orchestra.pb import csi_v1_pb2 as csi
from orchestra_agent.plugins.contract import PluginRefused

# A JSON object with each driver's own id of the node. Old versions of the external-attacher read it.
NODE_IDS: Final = "csi.volume.kubernetes.io/nodeid"
_INT32_MAX: Final = 2**31 - 1


def set_in_node(node: core.Node, name: str, info: csi.NodeGetInfoResponse | None) -> None:
    """Sets the driver's node id and its topology labels. The labels stay when the driver is removed.

    Raises: PluginRefused if a label has another value already.
    """
    metadata = node.metadata
    old_ids = _node_ids(metadata.annotations.get(NODE_IDS, ""))
    ids = {driver: node_id for driver, node_id in old_ids.items() if driver != name}
    if info is not None:
        ids[name] = info.node_id
        for key, value in info.accessible_topology.segments.items():
            if metadata.labels.get(key, value) != value:
                raise PluginRefused(
                    f'detected topology value collision: driver reported "{key}":"{value}" but existing '
                    f'label is "{key}":"{metadata.labels[key]}"'
                )
            metadata.labels[key] = value
    if not ids:
        metadata.annotations.pop(NODE_IDS, None)
    elif ids != old_ids:
        metadata.annotations[NODE_IDS] = json.dumps(ids, sort_keys=True, separators=(",", ":"))


def _node_ids(annotation: str) -> dict[str, str]:
    """Parses the annotation. A damaged one counts as empty, and is replaced."""
    try:
        ids = json.loads(annotation)
    except ValueError:
        return {}
    return ids if isinstance(ids, dict) else {}


def _entry(name: str, info: csi.NodeGetInfoResponse) -> storage.CSINodeDriver:
    keys = sorted(info.accessible_topology.segments)
    entry = storage.CSINodeDriver(name=name, nodeID=info.node_id, topologyKeys=keys)
    if info.max_volumes_per_node > 0:
        entry.allocatable.count = min(info.max_volumes_per_node, _INT32_MAX)
    return entry


def remove_if_changed(csi_node: storage.CSINode, name: str, info: csi.NodeGetInfoResponse) -> None:
    """Removes the driver's entry if one of its immutable fields has to change."""
    new = _entry(name, info)
    drivers = csi_node.spec.drivers
    for index, old in enumerate(drivers):
        if old.name == name and (old.nodeID, sorted(old.topologyKeys)) != (new.nodeID, new.topologyKeys[:]):
            del drivers[index]
            return


def set_in_csi_node(
    csi_node: storage.CSINode, node: core.Node, name: str, info: csi.NodeGetInfoResponse | None
) -> None:
    """Sets the driver's entry, and makes the Node the owner, so that the CSINode is deleted with it."""
    owners = csi_node.metadata.ownerReferences
    if all(owner.uid != node.metadata.uid for owner in owners):
        del owners[:]
        owners.append(
            meta.OwnerReference(apiVersion="v1", kind="Node", name=node.metadata.name, uid=node.metadata.uid)
        )
    drivers = csi_node.spec.drivers
    index = next((i for i, each in enumerate(drivers) if each.name == name), None)
    if info is None:
        if index is not None:
            del drivers[index]
    elif index is None:
        drivers.append(_entry(name, info))
    else:
        drivers[index].CopyFrom(_entry(name, info))


def new_csi_node(node: core.Node, name: str, info: csi.NodeGetInfoResponse) -> storage.CSINode:
    """Returns the CSINode of a node with one driver."""
    csi_node = storage.CSINode(metadata=meta.ObjectMeta(name=node.metadata.name))
    set_in_csi_node(csi_node, node, name, info)
    return csi_node
