"""Tells whether a node can go down without taking a mirrored volume with it.

Only a volume's primary has to wait for redundancy, since a volume that loses its peer stays available.
`drbd.py` defines the terms.
"""

from collections.abc import Iterable, Sequence

from orchestra.base.errors import BadRequest
from orchestra.objects import volumes
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.drbd import Mirror
from orchestra.pb import core, storage


def claim_text(volume: storage.PersistentVolume) -> str:
    """Returns how messages name a volume: "claim NAMESPACE/NAME"."""
    return f"claim {volume.spec.claimRef.namespace}/{volume.spec.claimRef.name}"


def record_of(volume: storage.PersistentVolume) -> Mirror:
    """Returns a mirrored volume's record. A damaged one counts as that of a volume with only one copy."""
    try:
        return drbd.read_mirror(volume)
    except BadRequest:
        return Mirror(is_formatted=True)


def mirrored_volumes(all_volumes: Iterable[storage.PersistentVolume]) -> list[storage.PersistentVolume]:
    """Returns the mirrored volumes, except those that a user has deleted."""
    return [
        each for each in all_volumes if volumes.is_mirrored(each) and not volumes.is_marked_for_erasure(each)
    ]


def _ready_node(name: str, nodes: Sequence[core.Node]) -> core.Node | None:
    return next((node for node in nodes if node.metadata.name == name and is_ready(node)), None)


def is_a_node_away(volume: storage.PersistentVolume, nodes: Sequence[core.Node]) -> bool:
    """Whether a mirrored volume has its primary or its peer on a node that exists, but is not ready."""
    names = volumes.node_of(volume), record_of(volume).peer
    return any(node.metadata.name in names and not is_ready(node) for node in nodes)


def is_recovering(volume: storage.PersistentVolume, nodes: Sequence[core.Node]) -> bool:
    """Whether a mirrored volume is not redundant, but is going to be without anybody's help."""
    why = drbd.why_not_redundant(volume)
    if not (
        why and _ready_node(volumes.node_of(volume), nodes) and _ready_node(record_of(volume).peer, nodes)
    ):
        return False
    # The annotation DEGRADED is written a moment after the record, and after a node has returned.
    is_outdated = drbd.DEGRADED not in volume.metadata.annotations or why.endswith(drbd.NOT_CONNECTED)
    return is_outdated or why.startswith((drbd.CONNECTING, drbd.RESYNCHRONIZING))


def volumes_at_risk(
    all_volumes: Iterable[storage.PersistentVolume], node: str, nodes: Sequence[core.Node]
) -> dict[str, storage.PersistentVolume]:
    """Returns the mirrored volumes that would be unavailable without `node`, each by a message about it."""
    found = {}
    for volume in mirrored_volumes(all_volumes):
        mirror = record_of(volume)
        primary = volumes.node_of(volume)
        if node not in (primary, mirror.peer):
            continue
        other = mirror.peer if node == primary else primary
        # The record lags behind a failure, so the other node's readiness counts too.
        why = "" if not mirror.is_in_sync or _ready_node(other, nodes) else f"node {other} is not ready"
        if node == primary:
            why = drbd.why_not_redundant(volume) or why
        if why:
            found[f"{claim_text(volume)} is not redundant: {why}"] = volume
    return found


def why_wait(all_volumes: Iterable[storage.PersistentVolume], node: str, nodes: Sequence[core.Node]) -> str:
    """Returns a message about a volume for whose redundancy `node` should stay up, or "" if there is none."""
    at_risk = volumes_at_risk(all_volumes, node, nodes)
    return next((message for message, volume in at_risk.items() if is_recovering(volume, nodes)), "")


def has_only_current_copy(volume: storage.PersistentVolume, node: str) -> bool:
    """Whether a volume is mirrored, and no other node than `node` has all of its data."""
    if not mirrored_volumes([volume]) or volumes.node_of(volume) != node:
        return False
    mirror = record_of(volume)
    return mirror.is_formatted and not mirror.is_in_sync
