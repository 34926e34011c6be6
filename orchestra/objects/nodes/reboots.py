"""The record of a node's latest drain and reboot, stored as JSON in an annotation of the Node.

`orchestra node reboot` creates the record. If automatic reboots are enabled, the reboot controller also
creates one for a node that needs a reboot. That controller takes the record through its stages. Because the
state is on the Node, another master can continue the reboot when it becomes the leader.
"""

import json
from dataclasses import asdict, dataclass, field, replace
from typing import Final

from orchestra.objects.nodes.reboot_conditions import needs_reboot
from orchestra.pb import core

ANNOTATION: Final = "orchestra.dev/reboot"

# The values of `Reboot.stage` follow, in order.
# Waits until no other node is rebooting, no master is down, and this node is ready.
WAITING = "Waiting"
# The node is cordoned, and its pods are being evicted.
DRAINING = "Draining"
# Waits until the node is ready with a new boot id.
REBOOTING = "Rebooting"
# Waits until the workloads that had pods on the node have as many ready pods as before the drain, and at
# least as many masters are up as then.
RETURNING = "Returning"
# The three final stages.
DONE = "Done"
FAILED = "Failed"
CANCELLED = "Cancelled"
UNDER_WAY: Final = (DRAINING, REBOOTING, RETURNING)
ENDED: Final = (DONE, FAILED, CANCELLED)


@dataclass(frozen=True, slots=True)
class Reboot:
    """The record of one reboot of a node. The field names are the keys of the annotation's JSON."""

    # Identifies this reboot, so that the agent ignores a repeated request for it.
    id: str
    stage: str = WAITING
    # When the present stage began, in seconds since the epoch.
    since: int = 0
    # What the reboot waits for, or why it ended.
    message: str = ""
    # Whether it may end pods that would not start again, and take down a mirror that is not redundant.
    force: bool = False
    # True if the reboot controller created this record, and False if a user's command did.
    automatic: bool = False
    # Whether the requester reboots the machine in the stage REBOOTING, in place of the agent.
    external: bool = False
    # Whether the reboot has cordoned the node. A cordon that a user has set does not count.
    cordoned: bool = False
    # The node's boot id before the drain.
    boot_id: str = ""
    # How many masters were up before the drain.
    masters: int = 0
    # How many pods were ready before the drain, by the uid of each workload. The stage RETURNING waits for
    # these numbers. For a DaemonSet, only the pod on this node counts.
    ready: dict[str, int] = field(default_factory=dict)
    # As in `DrainState`, during the stage DRAINING.
    claims: list[str] = field(default_factory=list)
    empty_since: int = 0

    def annotation(self) -> str:
        values = {name: value for name, value in asdict(self).items() if value}
        return json.dumps(values, separators=(",", ":"))

    def at(self, stage: str, now: int, message: str = "") -> "Reboot":
        """Returns a copy that has entered `stage` at `now`. Only DRAINING and REBOOTING keep the cordon."""
        cordoned = self.cordoned and stage in (DRAINING, REBOOTING)
        ready = {} if stage in ENDED else self.ready
        return replace(
            self,
            stage=stage,
            since=now,
            message=message,
            cordoned=cordoned,
            ready=ready,
            claims=[],
            empty_since=0,
        )


def reboot_of(node: core.Node) -> Reboot | None:
    """Returns the node's latest reboot, or None if it has had none.

    A malformed record is returned as a failed reboot, so that an administrator looks at it.
    """
    if ANNOTATION not in node.metadata.annotations:
        return None
    damaged = Reboot("", FAILED, message=f"its annotation {ANNOTATION} is damaged")
    try:
        found = json.loads(node.metadata.annotations[ANNOTATION])
    except (ValueError, RecursionError):
        return damaged
    if not isinstance(found, dict) or found.get("stage") not in (WAITING, *UNDER_WAY, *ENDED):
        return damaged
    empty = asdict(Reboot(""))
    values = {name: found.get(name, default) for name, default in empty.items()}
    if any(type(values[name]) is not type(default) for name, default in empty.items()):
        return damaged
    has_counts = all(type(each) is int for each in values["ready"].values())
    has_claims = all(type(each) is str and "/" in each for each in values["claims"])
    return Reboot(**values) if has_counts and has_claims else damaged


def has_pending_reboot(node: core.Node) -> bool:
    """Whether a node reports that it needs a reboot, or has one that is not done, failed or cancelled."""
    reboot = reboot_of(node)
    return needs_reboot(node) or (reboot is not None and reboot.stage not in ENDED)


def is_rebooting(node: core.Node) -> bool:
    reboot = reboot_of(node)
    return reboot is not None and reboot.stage == REBOOTING


def write_reboot(node: core.Node, reboot: Reboot) -> None:
    """Stores the record in the Node, and cordons or uncordons the Node if `reboot.cordoned` has changed."""
    before = reboot_of(node)
    if reboot.cordoned != (before is not None and before.cordoned):
        node.spec.ClearField("unschedulable")
        if reboot.cordoned:
            node.spec.unschedulable = True
    node.metadata.annotations[ANNOTATION] = reboot.annotation()
