"""Decides the next change of a mirrored volume's record: links, failovers, handovers and new peers.

The caller of `decide` stores the result only if the record is still the same.
`orchestra/objects/volumes/drbd.py` defines the terms, and the rules that keep the data safe. Times only
decide when a change is made, never whether it is safe.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.features.volume_copies.control.plans.model import VolumeEvent
from orchestra.objects import volumes
from orchestra.objects.nodes.disk_failure import FILE_SYSTEM_ERRORS
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.drbd import ALONE, HANDOVER, IN_SYNC, LINKING, Mirror
from orchestra.objects.volumes.versions import advance, version_of
from orchestra.pb import core, storage
from orchestra.pb.mirrors_v1_pb2 import MirrorReport

# How long the primary's node must be lost before a failover. This outlasts a reconnection of its agent.
FAILOVER_AFTER_NS: Final = 3 * NS_PER_SECOND
# The same for a primary that is still linked to its peer. Its machine runs, and may only be too busy to
# answer the master's pings, for example during a resynchronization of another volume.
LINKED_FAILOVER_AFTER_NS: Final = 10 * NS_PER_SECOND
# After an outage of the masters, agents reconnect at different times. A primary that is still linked to its
# peer may take this much longer than the peer.
RECONNECT_PATIENCE_NS: Final = 20 * NS_PER_SECOND
# A peer is replaced after this many links in a row that did not bring its copy up to date.
ATTEMPTS_MAX: Final = 8
_BACKOFF_SECONDS_MAX: Final = 60
# A record that is confirmed after a restore skips this many generations of the volume's version. A third node
# may know a failover from before the restore that neither copy has acted on, and that must not seem newer.
GENERATIONS_SKIPPED: Final = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """Everything that the arbiter knows about one volume at one moment. Durations are in nanoseconds."""

    mirror: Mirror
    primary: str
    # The latest report of each connected node, by the node's name. It may refer to an older record.
    reports: Mapping[str, MirrorReport]
    # For each of the record's nodes whose agent is not connected to this master: for how long.
    lost_for_ns: Mapping[str, int] = field(default_factory=dict)
    # How long the peer's agent has been connected to this master. It means nothing while the peer is lost.
    peer_connected_for_ns: int = RECONNECT_PATIENCE_NS
    # The record's nodes whose Node objects have been deleted.
    deleted_nodes: frozenset[str] = frozenset()
    # The condition DiskFailure of those of the record's nodes for which it is true.
    disk_failures: Mapping[str, core.NodeCondition] = field(default_factory=dict)
    # The IP addresses of the primary and the peer, by the node's name.
    addresses: Mapping[str, str]
    # How long the record has been unchanged, as far as this master has seen.
    unchanged_for_ns: int = 0
    # The nodes that could become the peer, best first. It excludes the current peer.
    candidates: Sequence[str] = ()
    # The node that must have the second copy, as during a move to that node, or "" if any node will do.
    wanted_peer: str = ""
    # Whether the volume's pods are waiting to run on the peer, and none is left on the primary.
    wants_handover: bool = False
    # Why the volume's pods could not follow a failover to the peer, or "" if they could.
    why_no_failover: str = ""
    replace_after_ns: int = drbd.DEFAULT_SECONDS[drbd.REPLACE_SECONDS] * NS_PER_SECOND
    is_verification_due: bool = False
    # The wall time of the store's last restore from a backup, or 0.
    restored_ns: int = 0
    # The Unix time.
    wall_seconds: int = 0

    def report(self, node: str) -> MirrorReport:
        """Returns a node's report about the current record. Without one, it is empty and has the serial 0."""
        found = self.reports.get(node)
        return found if found is not None and found.serial == self.mirror.serial else MirrorReport()

    def is_disk_unwritable(self, node: str) -> bool:
        """Whether a node's disk hangs or is read-only. With mere errors, a copy is still better than none."""
        return node in self.disk_failures and self.disk_failures[node].reason != FILE_SYSTEM_ERRORS


@dataclass(frozen=True, slots=True)
class Change:
    """A new record, with the node that is the primary under it."""

    mirror: Mirror
    primary: str
    event: VolumeEvent | None = None


def decide(situation: Situation) -> Change | None:
    """Returns the change to make now, or None."""
    mirror = situation.mirror
    if mirror.confirmed_restore_ns != situation.restored_ns:
        change = _confirm_after_restore(situation)
    else:
        change = (
            _note_failing_node(situation)
            or _fail_over(situation)
            or _close_link(situation)
            or _record_sync(situation)
            or _choose_peer(situation)
            or _open_link(situation)
            or _hand_over(situation)
            or _verify(situation)
            or _forget_nodes(situation)
        )
    if change is None:
        return None
    return replace(change, mirror=replace(change.mirror, serial=mirror.serial + 1))


def write_change(volume: storage.PersistentVolume, change: Change) -> None:
    """Puts a change into the volume whose record it was decided on, and advances the volume's version.

    After a restore from a backup, the version shows whether a node knows a newer record.
    """
    beyond = version_of(volume)
    if change.mirror.confirmed_restore_ns != drbd.read_mirror(volume).confirmed_restore_ns:
        beyond = beyond._replace(generation=beyond.generation + GENERATIONS_SKIPPED)
    advance(volume, new_data=change.primary != volumes.node_of(volume), beyond=beyond)
    volumes.set_node(volume, change.primary)
    drbd.write_mirror(volume, change.mirror)


def unconfirmed_nodes(situation: Situation) -> list[str]:
    """Returns the nodes that may have acted on a newer record than the one that was restored from a backup.

    A node that knows a newer record sends that to the master, and no report about this one.
    """
    mirror = situation.mirror
    if mirror.confirmed_restore_ns == situation.restored_ns:
        return []
    nodes = {situation.primary, mirror.peer} - {""} - situation.deleted_nodes
    return sorted(node for node in nodes if not situation.report(node).serial)


def _confirm_after_restore(situation: Situation) -> Change | None:
    if unconfirmed_nodes(situation):
        return None
    return Change(replace(situation.mirror, confirmed_restore_ns=situation.restored_ns), situation.primary)


def _next_link(situation: Situation) -> Mirror:
    """Returns the record of a new link, in which the peer is out of date."""
    mirror = situation.mirror
    used_links = (situation.report(node).used_link for node in (situation.primary, mirror.peer))
    link = max(mirror.link, *used_links) + 1
    return replace(
        mirror,
        state=ALONE,
        link=link,
        endpoints={},
        wants_verification=False,
        may_verify=False,
        failing_node="",
    )


def _note_failing_node(situation: Situation) -> Change | None:
    """Keeps `failing_node` up to date. If both disks have failed, neither copy is given up for the other."""
    mirror = situation.mirror
    nodes = [node for node in (situation.primary, mirror.peer) if node in situation.disk_failures]
    node = nodes[0] if len(nodes) == 1 and mirror.is_in_sync else ""
    return (
        None if node == mirror.failing_node else Change(replace(mirror, failing_node=node), situation.primary)
    )


def needs_failover(situation: Situation) -> bool:
    """Whether the primary's node is lost, or its copy is unusable."""
    primary = situation.primary
    is_lost = situation.lost_for_ns.get(primary, -1) >= FAILOVER_AFTER_NS
    if is_lost and not _is_primary_expected(situation):
        return True
    return situation.report(primary).condition == MirrorReport.FAILED


def _is_primary_expected(situation: Situation) -> bool:
    """Whether a lost primary is still linked to its peer, and its agent still has time to reconnect."""
    peer = situation.report(situation.mirror.peer)
    is_linked = bool(peer.serial) and not peer.HasField("disconnected_ms")
    return is_linked and (
        situation.lost_for_ns[situation.primary] < LINKED_FAILOVER_AFTER_NS
        or situation.peer_connected_for_ns < RECONNECT_PATIENCE_NS
    )


def why_peer_cannot_take_over(situation: Situation) -> str:
    """Returns why the peer must not become the primary, or "" if it may."""
    mirror = situation.mirror
    report = situation.report(mirror.peer)
    if not mirror.peer or not mirror.is_formatted:
        return "it has no second copy"
    if not mirror.is_in_sync:
        return f"the copy on node {mirror.peer} is out of date"
    if not report.serial:
        return f"node {mirror.peer}, which has the other copy, is not connected"
    if not drbd.is_copy_intact(mirror, report):
        return f"the copy on node {mirror.peer} is unusable"
    if situation.is_disk_unwritable(mirror.peer):
        return f"the disk of node {mirror.peer} has failed"
    return ""


def _fail_over(situation: Situation) -> Change | None:
    old = situation.primary
    new = situation.mirror.peer
    has_bad_disk = situation.mirror.failing_node == old
    is_needed = has_bad_disk or needs_failover(situation)
    if not is_needed or why_peer_cannot_take_over(situation) or situation.why_no_failover:
        return None
    cause = f"Node {old} is lost" if old in situation.lost_for_ns else f"The copy on node {old} has failed"
    if has_bad_disk:
        cause = f"The disk of node {old} has failed"
    message = f"{cause}. The volume continues on node {new}, with all acknowledged writes"
    mirror = replace(_next_link(situation), peer=old, peer_since_link=0)
    return Change(mirror, new, VolumeEvent("Warning", "VolumeFailover", message))


def _close_link(situation: Situation) -> Change | None:
    """Records that the peer is out of date, so that the primary can continue by itself."""
    mirror = situation.mirror
    primary = situation.report(situation.primary)
    is_broken = primary.condition == MirrorReport.BROKEN
    if mirror.is_in_sync:
        # Only the primary's report counts here. If it were dead, the peer's copy would be the one to keep.
        has_bad_peer = mirror.failing_node == mirror.peer and situation.is_disk_unwritable(mirror.peer)
        if not (is_broken or (has_bad_peer and primary.condition == MirrorReport.SYNCED)):
            return None
        cause = f"The connection to node {mirror.peer} is lost"
        if has_bad_peer:
            cause = f"The disk of node {mirror.peer} has failed"
        if primary.differing_bytes:
            cause = f"{primary.differing_bytes} bytes differ on node {mirror.peer}, and are copied again"
        event = VolumeEvent(
            "Warning", "VolumeDegraded", f"{cause}. Only node {situation.primary} is up to date"
        )
        compared_link = mirror.link if mirror.wants_verification else mirror.compared_link
        return Change(replace(_next_link(situation), compared_link=compared_link), situation.primary, event)
    is_peer_broken = situation.report(mirror.peer).condition in (MirrorReport.BROKEN, MirrorReport.FAILED)
    # During a resynchronization, writes wait for the peer's disk too.
    is_peer_broken |= situation.is_disk_unwritable(mirror.peer)
    has_new_address = any(
        endpoint.rpartition(":")[0] != situation.addresses.get(node)
        for node, endpoint in mirror.endpoints.items()
    )
    # In ALONE, a node reports BROKEN only if it has used this link already, before the store was restored.
    is_peer_ahead = situation.report(mirror.peer).used_link >= mirror.link
    if is_broken or (is_peer_broken or has_new_address if mirror.state == LINKING else is_peer_ahead):
        return Change(_next_link(situation), situation.primary)
    return None


def _record_sync(situation: Situation) -> Change | None:
    mirror = situation.mirror
    report = situation.report(situation.primary)
    if mirror.state != LINKING or report.condition != MirrorReport.SYNCED:
        return None
    # The primary mounts a new volume after it has created the file system.
    if not (mirror.is_formatted or report.is_mounted):
        return None
    verified_at = mirror.verified_at or situation.wall_seconds
    changed = replace(mirror, state=IN_SYNC, attempts=0, is_formatted=True, verified_at=verified_at)
    message = f"The volume is mirrored on the nodes {situation.primary} and {mirror.peer}"
    return Change(changed, situation.primary, VolumeEvent("Normal", "VolumeRedundant", message))


def _choose_peer(situation: Situation) -> Change | None:
    """Chooses the first peer, or replaces one that is unusable or not the wanted one."""
    mirror = situation.mirror
    # Without a working primary, the peer's copy may be all that is left.
    primary = situation.report(situation.primary)
    if not primary.serial or primary.condition == MirrorReport.FAILED:
        return None
    if situation.is_disk_unwritable(situation.primary) or mirror.failing_node == situation.primary:
        return None
    if situation.wanted_peer:
        node = situation.wanted_peer
    elif (mirror.failing_node or not mirror.is_in_sync) and _is_peer_unusable(situation):
        node = next(iter(situation.candidates), "")
    else:
        return None
    if node in ("", mirror.peer, situation.primary) or node in mirror.superseded:
        return None
    former_peers = sorted({*mirror.former_peers, mirror.peer} - {node, ""})
    changed = _next_link(situation)
    changed = replace(changed, peer=node, peer_since_link=changed.link, attempts=0, former_peers=former_peers)
    if not mirror.peer:
        return Change(changed, situation.primary)
    message = f"Node {node} replaces node {mirror.peer} for the volume's second copy"
    return Change(changed, situation.primary, VolumeEvent("Normal", "VolumePeerReplaced", message))


def _is_peer_unusable(situation: Situation) -> bool:
    mirror = situation.mirror
    if not mirror.peer or mirror.peer in situation.deleted_nodes or mirror.attempts >= ATTEMPTS_MAX:
        return True
    if mirror.peer in situation.lost_for_ns:
        # A new volume has no data on the peer that is worth waiting for.
        patience_ns = situation.replace_after_ns if mirror.is_formatted else FAILOVER_AFTER_NS
        return situation.lost_for_ns[mirror.peer] >= patience_ns
    if mirror.peer in situation.disk_failures and not mirror.is_formatted:
        return True
    if situation.report(mirror.peer).condition == MirrorReport.FAILED:
        # The pause keeps the arbiter from cycling quickly through nodes that all fail.
        return situation.unchanged_for_ns >= _backoff_ns(len(mirror.former_peers) + 1)
    is_syncing = situation.report(situation.primary).HasField("synced_percent")
    return not is_syncing and situation.unchanged_for_ns >= situation.replace_after_ns


def _backoff_ns(failures: int) -> int:
    """Returns the pause after this many failures: none at first, and then 2 s, 4 s and so on."""
    return min(1 << min(failures, 10), _BACKOFF_SECONDS_MAX) * NS_PER_SECOND if failures else 0


def _open_link(situation: Situation) -> Change | None:
    mirror = situation.mirror
    nodes = situation.primary, mirror.peer
    is_ready = all(
        situation.report(node).condition == MirrorReport.READY
        and node in situation.addresses
        and not situation.is_disk_unwritable(node)
        for node in nodes
    )
    if mirror.state != ALONE or not is_ready or situation.unchanged_for_ns < _backoff_ns(mirror.attempts):
        return None
    endpoints = {node: f"{situation.addresses[node]}:{situation.report(node).port}" for node in nodes}
    changed = replace(mirror, state=LINKING, endpoints=endpoints, attempts=mirror.attempts + 1)
    return Change(changed, situation.primary)


def _hand_over(situation: Situation) -> Change | None:
    """Swaps the roles of two healthy nodes. Their link stays up, so the volume stays redundant."""
    mirror = situation.mirror
    condition = situation.report(situation.primary).condition
    if mirror.state == HANDOVER and not situation.wants_handover:
        return Change(replace(mirror, state=IN_SYNC), situation.primary)
    if not situation.wants_handover or why_peer_cannot_take_over(situation):
        return None
    if mirror.state == IN_SYNC and condition == MirrorReport.SYNCED:
        return Change(replace(mirror, state=HANDOVER, may_verify=False), situation.primary)
    if mirror.state == HANDOVER and condition == MirrorReport.RELEASED:
        changed = replace(mirror, state=IN_SYNC, peer=situation.primary, peer_since_link=0)
        message = f"The volume is now used on node {mirror.peer}, and mirrored on node {situation.primary}"
        return Change(changed, mirror.peer, VolumeEvent("Normal", "VolumeHandover", message))
    return None


def _verify(situation: Situation) -> Change | None:
    """Takes the next step in a comparison of the copies. One that finds differences ends in `_close_link`.

    DRBD declares both disks up to date for a comparison, even one that has just failed a write. So the peer
    must be prepared (`wants_verification`) from before the primary may start (`may_verify`), until the
    primary has reported on a later record without `may_verify`.
    """
    mirror = situation.mirror
    report = situation.report(situation.primary)
    if mirror.state != IN_SYNC or report.condition != MirrorReport.SYNCED:
        return None
    if mirror.may_verify:
        if not report.HasField("differing_bytes"):
            return None
        changed = replace(mirror, may_verify=False, verified_at=situation.wall_seconds)
        event = VolumeEvent("Normal", "VolumeVerified", "The volume's two copies are identical")
        return Change(changed, situation.primary, event)
    # A comparison would overwrite the peer's good blocks with those of a failing disk.
    is_wanted = (
        situation.is_verification_due
        and mirror.peer not in situation.lost_for_ns
        and situation.primary not in situation.disk_failures
    )
    if is_wanted != mirror.wants_verification:
        return Change(replace(mirror, wants_verification=is_wanted), situation.primary)
    if is_wanted and drbd.is_copy_intact(mirror, situation.report(mirror.peer)):
        return Change(replace(mirror, may_verify=True), situation.primary)
    return None


def _forget_nodes(situation: Situation) -> Change | None:
    """Drops the former peers and superseded nodes that have no copy any more, or no longer exist."""
    mirror = situation.mirror
    gone = {
        node
        for node in (*mirror.former_peers, *mirror.superseded)
        if node in situation.deleted_nodes
        # While the volume has no second copy, `former_peers` also shows which nodes have been tried.
        or (
            situation.report(node).condition == MirrorReport.GONE
            and (
                node in mirror.superseded
                or (mirror.is_in_sync and not situation.report(node).keeps_overwritten)
            )
        )
    }
    if not gone:
        return None
    former_peers = [node for node in mirror.former_peers if node not in gone]
    superseded = [node for node in mirror.superseded if node not in gone]
    return Change(replace(mirror, former_peers=former_peers, superseded=superseded), situation.primary)
