"""Answers questions about a mirrored volume.

`orchestra/objects/volumes/drbd.py` defines the terms.
"""

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.volume_copies.control.plans.model import RECONNECT_GRACE_NS, VolumeObserved, Wait
from orchestra.objects.nodes.disk_failure import disk_failure
from orchestra.objects.volumes.drbd import read_mirror, why_not_redundant
from orchestra.objects.volumes.drbd_support import why_unsupported
from orchestra.pb import core
from orchestra.pb.mirrors_v1_pb2 import MirrorReport


def check_again(observed: VolumeObserved) -> Wait:
    """Returns a short wait. The nodes' reports do not wake the controller of volume copies."""
    return Wait(observed.now_ns + NS_PER_SECOND // 2)


def report_of(observed: VolumeObserved, node: str) -> MirrorReport:
    """Returns a node's report about the current record. Without one, it is empty and has the serial 0."""
    report = observed.mirror_report(node)
    is_current = report is not None and report.serial == read_mirror(observed.volume).serial
    return report if report is not None and is_current else MirrorReport()


def is_mounted(observed: VolumeObserved) -> bool:
    """Whether the primary has a usable copy, and has mounted its file system."""
    report = report_of(observed, observed.node)
    is_formatted = read_mirror(observed.volume).is_formatted
    return is_formatted and report.is_mounted and report.condition != MirrorReport.FAILED


def has_primary_failed(observed: VolumeObserved) -> bool:
    """Whether the primary is known to be lost, or to be unable to use its copy.

    Both this and `is_mounted` are false while the primary is starting, or has not reported yet.
    """
    lost_ns = observed.lost_since_ns(observed.node)
    if lost_ns is not None:
        return observed.now_ns >= lost_ns + RECONNECT_GRACE_NS
    report = report_of(observed, observed.node)
    return report.condition == MirrorReport.FAILED or (bool(report.problem) and not report.is_mounted)


def why_copy_failed(observed: VolumeObserved, node: str) -> str:
    """Returns why a node cannot create or use its copy, or ""."""
    report = report_of(observed, node)
    return f"node {node}: {report.problem}" if report.condition == MirrorReport.FAILED else ""


def why_waiting(observed: VolumeObserved) -> str:
    """Returns what to tell the user while a task waits for the volume's two copies."""
    return why_not_redundant(observed.volume) or "the nodes are preparing their copies"


def why_node_unsupported(observed: VolumeObserved, name: str) -> str:
    """Returns why a node cannot hold a copy, or "". A node that does not exist gives "" too."""
    why = next((why_unsupported(node) for node in observed.nodes() if node.metadata.name == name), "")
    return f'node "{name}" does not support mirrored volumes: {why}' if why else ""


def can_be_peer(observed: VolumeObserved, node: core.Node) -> bool:
    """Whether a node can take a second copy now.

    Pods that are tied to one node by a selector cannot fail over, but a copy elsewhere still protects their
    data. So a node that they cannot run on qualifies too, unless a taint reserves it for other pods.
    """
    is_tainted = any(taint.effect != "PreferNoSchedule" for taint in node.spec.taints)
    return (
        observed.is_connected(node.metadata.name)
        and not node.spec.unschedulable
        and not why_unsupported(node)
        and disk_failure(node) is None
        and observed.is_in_topology(node)
        and not observed.stays_off(node)
        and not (is_tainted and observed.why_ruled_out(node, include_transient_taints=True))
    )


def possible_peers(observed: VolumeObserved, primary: str) -> set[str]:
    """Returns the nodes that could have the second copy if the node `primary` has the first."""
    return {
        node.metadata.name
        for node in observed.nodes()
        if node.metadata.name != primary and can_be_peer(observed, node)
    }


def why_no_new_mirror(observed: VolumeObserved, primary: str) -> str:
    """Returns why a new pair of copies cannot be created with the node `primary`, or ""."""
    if why := why_node_unsupported(observed, primary):
        return why
    if not possible_peers(observed, primary):
        return "no second node is ready, schedulable and supports mirrored volumes"
    return ""
