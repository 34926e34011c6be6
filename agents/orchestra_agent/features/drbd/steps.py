"""Decides a node's next action for one mirrored volume, and the condition that it reports to the master.

The functions are pure, so the deterministic simulation in tests/simulation/mirrors runs them too.
`orchestra/objects/volumes/drbd.py` defines the terms, and the numbered rules to which the comments here
refer.
"""

import enum
from dataclasses import dataclass
from typing import Final

from orchestra.objects.volumes.drbd import ALONE, HANDOVER, LINKING, Mirror
from orchestra.pb.mirrors_v1_pb2 import MirrorReport
from orchestra_agent.features.drbd.status import (
    CONNECTED,
    DISKLESS,
    INCONSISTENT,
    OUTDATED,
    STAND_ALONE,
    Device,
)

# A peer discards its copy after DRBD has refused this many connections in a row, as it does if it finds no
# common history of the two copies. One refusal may just mean that the nodes got different secrets.
REFUSALS_MAX: Final = 2


class Action(enum.Enum):
    """One step of a worker. Each value describes the step for the log."""

    CREATE = "create an empty copy"
    DISCARD = "delete the copy"
    SET_ASIDE = "keep the copy under another name"
    ATTACH = "give the copy to DRBD"
    # This never waits for the other node. If the volume is mounted, it first kills the processes that use it,
    # so that none of them learns the result of a blocked write.
    TAKE_DOWN = "take the copy from DRBD"
    # This first notes the link on disk (rule 4).
    CONNECT = "connect to the other node"
    DISCONNECT = "disconnect from the other node"
    # Both new copies contain only zeros, so they need no first synchronization.
    INITIALIZE = "declare two new copies equal"
    PROMOTE = "become the primary"
    PROMOTE_ALONE = "become the primary without the peer"
    PROMOTE_BY_FORCE = "become the primary with an inconsistent copy"
    DEMOTE = "give up the role of the primary"
    SUSPEND = "block writes"
    RESUME = "continue without the peer"
    VERIFY = "compare the copies"
    KEEP_DIFFERENCES = "save the blocks that differed in the comparison"
    TEST_DISK = "test the disk with a write"
    # These choose how DRBD reacts to a failed write. See `_error_policy`.
    DETACH_ON_ERROR = "give up the disk at its next error"
    MARK_ON_ERROR = "mark the copy as inconsistent at the disk's next error"
    # These two can block while DRBD is suspended, so the worker runs them in the background.
    MOUNT = "mount the file system"
    UNMOUNT = "unmount the file system"


@dataclass(frozen=True, slots=True)
class CopyLabel:
    """The link numbers that a node stores on disk beside its copy."""

    # The link during which the copy was created.
    created_link: int
    # The last link in which the copy was connected, or 0.
    used_link: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """Everything that a node knows about one volume at one moment."""

    node: str
    # The newest record that the node has received, and the primary under it. The store may have a newer one.
    mirror: Mirror
    primary: str
    # Whether the record came from a master in the current session, and not from the node's disk.
    is_current: bool
    # None if the node has no copy.
    label: CopyLabel | None
    # None if DRBD does not have the copy, as after a reboot.
    device: Device | None
    is_mounted: bool = False
    # Whether a pod may have the volume open.
    is_in_use: bool = False
    # How many connections in a row DRBD has refused.
    refusals: int = 0
    # Whether the comparison that the record asks for has been started.
    has_begun_verification: bool = False
    # Whether DETACH_ON_ERROR is in effect, or None if an earlier agent process has chosen that.
    detaches_on_error: bool | None = False
    # The serial of the last record under which TEST_DISK has succeeded.
    tested_serial: int = 0
    # The last `compared_link` for which KEEP_DIFFERENCES has succeeded.
    kept_link: int = 0

    @property
    def is_link_unused(self) -> bool:
        """Whether this copy has not been connected in the record's link, or in a later one."""
        return self.label is not None and self.label.used_link < self.mirror.link

    @property
    def may_write_alone(self) -> bool:
        """Whether the store is certain to say that the peer is out of date (rule 1)."""
        return not self.mirror.is_in_sync and self.is_link_unused


def is_half_configured(device: Device) -> bool:
    """Whether an earlier agent process has died during ATTACH or TAKE_DOWN, and left this device.

    A device without a disk that still has its link is that of a peer whose disk has failed. It must stay
    until the record says that the peer is out of date. Attached again, its copy would look intact.
    """
    return device.disk == DISKLESS and not device.is_primary and device.connection == STAND_ALONE


def next_action(view: NodeView) -> Action | None:
    """Returns what the node has to do now, or None if it has to wait."""
    mirror = view.mirror
    device = view.device
    if view.node in mirror.superseded or view.node not in (view.primary, mirror.peer):
        return _leave(view)
    is_peer = view.node != view.primary
    if view.label is None:
        may_create = view.is_current and mirror.state == ALONE and (is_peer or not mirror.is_formatted)
        return Action.CREATE if may_create else None
    is_worthless = view.label.created_link < mirror.peer_since_link or view.refusals >= REFUSALS_MAX
    if is_peer and is_worthless and view.is_current and view.may_write_alone:
        return Action.TAKE_DOWN if device else Action.DISCARD
    if device is None:
        return Action.ATTACH
    if is_peer and (device.is_primary or (device.disk == DISKLESS and view.may_write_alone)):
        return Action.TAKE_DOWN
    if view.is_link_unused and device.connection != STAND_ALONE:
        # The connection belongs to an earlier link. On a new primary, this step blocks the old one (rule 3).
        return Action.DISCONNECT
    action = _peer_action(view, device) if is_peer else _primary_action(view, device)
    is_test_due = mirror.failing_node not in ("", view.node) and view.tested_serial != mirror.serial
    if is_test_due and action is not Action.SUSPEND:
        return Action.TEST_DISK
    if action in (None, Action.VERIFY):
        action = _error_policy(view, device) or action
    if action is None and mirror.state == LINKING and view.is_link_unused and view.is_current:
        return Action.CONNECT if is_peer or not _has_failed(view) else None
    return action


def _leave(view: NodeView) -> Action | None:
    """Returns the action of a node whose copy is no longer part of the volume."""
    if view.device is not None:
        return Action.TAKE_DOWN
    if view.label is None or not view.is_current:
        return None
    if view.node in view.mirror.superseded:
        return Action.SET_ASIDE
    # Until the new peer is up to date, an old copy is better than none.
    return Action.DISCARD if view.mirror.is_in_sync else None


def _peer_action(view: NodeView, device: Device) -> Action | None:
    link = view.mirror.compared_link
    is_as_compared = link != 0 and view.label is not None and view.label.used_link == link
    must_keep = is_as_compared and device.out_of_sync_bytes and view.kept_link != link
    return Action.KEEP_DIFFERENCES if must_keep else None


def _primary_action(view: NodeView, device: Device) -> Action | None:
    mirror = view.mirror
    if not device.is_primary:
        return _promotion(view, device)
    if view.may_write_alone:
        if device.is_suspended and device.is_consistent:
            return Action.RESUME
    elif not device.is_suspended and _has_lost_redundancy(view, device):
        # DRBD blocks writes by itself when the connection is lost, but not after an error of either disk.
        return Action.SUSPEND
    if device.is_suspended:
        return None
    if mirror.state == HANDOVER:
        if view.is_in_use:
            return None
        return Action.UNMOUNT if view.is_mounted else Action.DEMOTE
    if mirror.may_verify and view.is_current and not view.has_begun_verification and device.is_synced:
        return Action.VERIFY
    return None if view.is_mounted else Action.MOUNT


def _error_policy(view: NodeView, device: Device) -> Action | None:
    """Returns the action that gives DRBD the right reaction to a failed write, or None if it has that.

    Marking the copy is safer, because the mark survives a reboot. But DRBD keeps a disk UpToDate during a
    comparison, and as the source of a resynchronization. It would acknowledge the failed write, because the
    other disk has it, and later overwrite it there with the old block.
    """
    mirror = view.mirror
    is_planned = mirror.state == LINKING or mirror.wants_verification
    must_detach = is_planned or device.is_verifying or device.is_resyncing
    if device.disk == DISKLESS or must_detach == view.detaches_on_error:
        return None
    if must_detach:
        return Action.DETACH_ON_ERROR
    # The record on the node's disk may be older than one under which an earlier agent process has prepared.
    return Action.MARK_ON_ERROR if view.is_current else None


def _promotion(view: NodeView, device: Device) -> Action | None:
    """Returns the action of the record's primary while DRBD does not have that role yet."""
    mirror = view.mirror
    if view.may_write_alone:
        if device.is_consistent:
            return Action.PROMOTE_ALONE
        is_forced = mirror.forced_link == mirror.link and device.disk in (INCONSISTENT, OUTDATED)
        return Action.PROMOTE_BY_FORCE if is_forced else None
    if device.is_synced:
        return None if mirror.state == HANDOVER else Action.PROMOTE
    are_both_new = device.connection == CONNECTED and device.disk == device.peer_disk == INCONSISTENT
    return Action.INITIALIZE if are_both_new and not mirror.is_formatted else None


def _has_lost_redundancy(view: NodeView, device: Device) -> bool:
    """Whether a primary that has connected in the current link no longer writes to two good copies."""
    if view.mirror.is_in_sync:
        return not device.is_synced
    # In LINKING, DRBD may still be connecting or resynchronizing. It has given up in these two states.
    return device.connection in (CONNECTED, STAND_ALONE) and not device.is_synced


def _has_failed(view: NodeView) -> bool:
    """Whether the primary's copy is missing, or unusable because of an error."""
    if not view.mirror.is_formatted:
        return view.device is not None and view.device.disk == DISKLESS
    return view.label is None or (view.device is not None and not view.device.is_consistent)


def condition(view: NodeView) -> MirrorReport.Condition.ValueType:
    """Returns the condition to report. Call it only when the actions that take no time are done."""
    mirror = view.mirror
    device = view.device
    if view.node in mirror.superseded or view.node not in (view.primary, mirror.peer):
        return MirrorReport.GONE if view.label is None and device is None else MirrorReport.BUSY
    is_peer = view.node != view.primary
    if not is_peer and _has_failed(view):
        return MirrorReport.FAILED
    if device is None:
        return MirrorReport.BROKEN if view.label is None and mirror.state != ALONE else MirrorReport.BUSY
    if view.may_write_alone:
        is_ready = mirror.state == ALONE and device.connection == STAND_ALONE and device.disk != DISKLESS
        return MirrorReport.READY if is_ready else MirrorReport.BUSY
    if mirror.state == ALONE or view.is_link_unused or device.connection == STAND_ALONE:
        return MirrorReport.BROKEN
    if is_peer:
        return MirrorReport.BUSY
    # A link that is merely interrupted is given up too, because writes are waiting.
    if device.is_suspended or (
        _has_lost_redundancy(view, device) and (device.is_primary or mirror.is_formatted)
    ):
        return MirrorReport.BROKEN
    if not device.is_synced:
        return MirrorReport.BUSY
    return (
        MirrorReport.RELEASED if mirror.state == HANDOVER and not device.is_primary else MirrorReport.SYNCED
    )
