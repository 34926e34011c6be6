"""Explains why a mirrored volume is not redundant, for the annotation DEGRADED."""

from collections.abc import Collection
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.drbd.control import arbiter
from orchestra.features.drbd.control.arbiter import Situation
from orchestra.objects.volumes.drbd import CONNECTING, LINKING, NOT_CONNECTED, RESYNCHRONIZING
from orchestra.pb import core
from orchestra.pb.mirrors_v1_pb2 import MirrorReport

# Two nodes that reach each other have connected by this time.
_CONNECT_NS: Final = 20 * NS_PER_SECOND
# A working agent has reported on a new record by this time.
_REPORT_NS: Final = 20 * NS_PER_SECOND


def why_degraded(situation: Situation, claim: core.ObjectReference) -> str | None:
    """Returns the explanation, "" if the volume is redundant, or None if that is unknown for a moment.

    It is unknown while a connected node has not reported on the current record yet. The volume keeps its
    previous status meanwhile.
    """
    mirror = situation.mirror
    primary = situation.report(situation.primary)
    peer = situation.report(mirror.peer)
    if nodes := arbiter.unconfirmed_nodes(situation):
        return (
            f"the cluster was restored from a backup, and node {' and node '.join(nodes)} may have newer "
            "data: start the machine, or delete its Node if it is gone permanently"
        )
    if arbiter.needs_failover(situation):
        return _why_unavailable(situation, claim)
    if why := _why_disks_failed(situation):
        return why
    if situation.primary in situation.lost_for_ns:
        return f"node {situation.primary} {NOT_CONNECTED}"
    if mirror.peer in situation.lost_for_ns:
        return f"node {mirror.peer}, which has the second copy, {NOT_CONNECTED}"
    for node, report in ((situation.primary, primary), (mirror.peer, peer)):
        if report.problem:
            return f"node {node}: {report.problem}"
    if not mirror.peer and not situation.candidates:
        if any(node not in situation.lost_for_ns for node in mirror.superseded):
            # That node can become the peer once it has set its old copy aside.
            return None
        return "no second node is ready, schedulable and supports mirrored volumes"
    if not (primary.serial and peer.serial):
        if not mirror.is_in_sync or situation.unchanged_for_ns < _REPORT_NS:
            return None
        # An agent can be connected while its worker hangs, for example on a dead disk.
        silent_node = mirror.peer if primary.serial else situation.primary
        return f"{CONNECTING} {silent_node}, which has not reported on its copy"
    if mirror.is_in_sync:
        if primary.condition == MirrorReport.BROKEN:
            return None
        why = arbiter.why_peer_cannot_take_over(situation) or situation.why_no_failover
        return f"it cannot fail over: {why}" if why else ""
    if primary.HasField("synced_percent"):
        return f"{RESYNCHRONIZING} {mirror.peer} ({primary.synced_percent}%)"
    is_overdue = mirror.state == LINKING and situation.unchanged_for_ns >= _CONNECT_NS
    if is_overdue and primary.HasField("disconnected_ms"):
        endpoints = " and ".join(mirror.endpoints.values())
        return (
            f"the nodes {situation.primary} and {mirror.peer} cannot connect: allow TCP between {endpoints}"
        )
    return f"{CONNECTING} {mirror.peer}"


def nodes_with_overwritten_data(situation: Situation, previous: Collection[str]) -> list[str]:
    """Returns the nodes for the annotation OVERWRITTEN_ON. A node that does not say keeps its entry."""
    nodes = []
    for node in sorted({situation.primary, *situation.mirror.other_nodes()}):
        report = situation.report(node)
        if report.keeps_overwritten if report.HasField("keeps_overwritten") else node in previous:
            nodes.append(node)
    return nodes


def _why_disks_failed(situation: Situation) -> str:
    mirror = situation.mirror
    problems = [
        f"the disk of node {node} has failed ({situation.disk_failures[node].message})"
        for node in (situation.primary, mirror.peer)
        if node in situation.disk_failures
    ]
    if situation.primary in situation.disk_failures and len(problems) == 1:
        is_peer_testing = (
            mirror.is_in_sync
            and mirror.peer not in situation.lost_for_ns
            and not situation.report(mirror.peer).serial
        )
        if is_peer_testing:
            problems.append(f"node {mirror.peer} is testing its own")
        elif why := arbiter.why_peer_cannot_take_over(situation) or situation.why_no_failover:
            problems.append(f"the volume cannot fail over: {why}")
    return ", and ".join(problems)


def _why_unavailable(situation: Situation, claim: core.ObjectReference) -> str:
    """Returns why a volume whose primary is lost or has failed does not fail over."""
    problem = situation.report(situation.primary).problem
    cause = f"node {situation.primary}: {problem}" if problem else f"node {situation.primary} is lost"
    why = arbiter.why_peer_cannot_take_over(situation)
    peer = situation.mirror.peer
    # A peer that is in sync only has to come back.
    is_peer_awaited = situation.mirror.is_in_sync and not situation.report(peer).serial
    if why and situation.mirror.is_formatted and not situation.mirror.is_converting and not is_peer_awaited:
        why += f". If node {situation.primary} cannot be repaired, "
        if situation.report(peer).is_consistent:
            why += (
                "give up its last writes: "
                f"orchestra volume restore -n {claim.namespace} {claim.name} replica --to {peer}"
            )
        else:
            why += "restore a snapshot or a backup"
    why = why or situation.why_no_failover
    return f"{cause}, and the volume cannot fail over: {why}" if why else cause
