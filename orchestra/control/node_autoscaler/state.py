"""What the leader keeps in the store about ordered nodes and nodes that leave, so that the next one goes on.

Orders are in a ConfigMap, with a key for each shape. A node that leaves has an annotation. Times are seconds
since the epoch.
"""

import json
from collections.abc import Sequence
from dataclasses import asdict, replace
from typing import Final

from orchestra.base.log import get_logger
from orchestra.base.records import dataclass
from orchestra.control.controllers.node.plans.lifecycle import UNSCHEDULABLE_TAINT
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core

log = get_logger("demand")

NAMESPACE = "kube-system"
NAME = "node-demand"
# This annotation has one of the three stages below, and the time at which it began.
LEAVING: Final = "orchestra.dev/scale-down"
# The node is cordoned, and demand can still bring it back.
DRAINING: Final = "draining"
# The program has been told to remove the node.
REMOVING: Final = "removing"
# The program has succeeded, and the node's agent is expected to stop.
REMOVED: Final = "removed"

_FIRST_PAUSE_SECONDS: Final = 10
LONGEST_PAUSE_SECONDS: Final = 600


@dataclass(frozen=True, slots=True)
class Record:
    """The state of the orders for one shape."""

    # How many ordered nodes have not arrived, and when they count as lost.
    coming: int = 0
    deadline: int = 0
    # The uids of the shape's nodes that are none of these.
    known: Sequence[str] = ()
    # How often the program has failed in a row, why it last did, and when it may run again.
    failures: int = 0
    problem: str = ""
    retry: int = 0

    def ordered(self, count: int, nodes: Sequence[core.Node], deadline: int) -> "Record":
        """Returns the record with `count` more nodes on their way. `nodes` are those of the shape."""
        known = self.known if self.coming else sorted(node.metadata.uid for node in nodes)
        return replace(self, coming=self.coming + count, deadline=deadline, known=known)

    def with_arrivals(self, nodes: Sequence[core.Node]) -> "Record":
        """Returns the record without the ordered nodes that can run pods by now."""
        arrived = [node.metadata.uid for node in self.newcomers(nodes) if is_usable(node)]
        if not arrived:
            return self
        if len(arrived) >= self.coming:
            return Record()
        return replace(self, coming=self.coming - len(arrived), known=[*self.known, *arrived])

    def newcomers(self, nodes: Sequence[core.Node]) -> list[core.Node]:
        """Returns those of the shape's nodes that have registered in answer to an order."""
        known = set(self.known)
        return [node for node in nodes if node.metadata.uid not in known] if self.coming else []

    def failed(self, lost: int, problem: str, now: int) -> "Record":
        """Returns the record after a failure that has cost `lost` of the ordered nodes."""
        pause = min(_FIRST_PAUSE_SECONDS << min(self.failures, 10), LONGEST_PAUSE_SECONDS)
        rest = replace(self, coming=self.coming - lost) if lost < self.coming else Record()
        return replace(rest, failures=self.failures + 1, problem=problem, retry=now + pause)

    def is_resting(self, now: int) -> bool:
        """Whether the program's back-off lasts. A clock that was set back does not prolong it."""
        return 0 < self.retry - now <= LONGEST_PAUSE_SECONDS

    def text(self) -> str:
        """Returns the record as the value of its key in the ConfigMap."""
        return json.dumps({key: value for key, value in asdict(self).items() if value})


def record_from(text: str) -> Record:
    """Reads what `Record.text` wrote. Anything else, as after an edit by hand, is an empty record."""
    try:
        data = json.loads(text or "{}")
        numbers = {key: max(0, int(data.get(key, 0))) for key in ("coming", "deadline", "failures", "retry")}
        known = tuple(map(str, data.get("known", ())))
        return Record(known=known, problem=str(data.get("problem", "")), **numbers)
    except (ValueError, TypeError, AttributeError, OverflowError) as error:
        log.warning("a record of ordered nodes cannot be read", configmap=f"{NAMESPACE}/{NAME}", why=error)
        return Record()


def is_usable(node: core.Node) -> bool:
    """Whether a node is ready, and has none of the taints with which a cluster marks a node's troubles."""
    troubles = (each for each in node.spec.taints if each.key.startswith("node.kubernetes.io/"))
    return is_ready(node) and all(each.key == UNSCHEDULABLE_TAINT for each in troubles)


def stage_of(node: core.Node) -> tuple[str, int]:
    """Returns the stage of a node that leaves, and since when it has it; "" and 0 for any other node."""
    stage, _, since = node.metadata.annotations.get(LEAVING, "").partition(" since ")
    is_valid = stage in (DRAINING, REMOVING, REMOVED) and since.isdecimal() and len(since) < 20
    return (stage, int(since)) if is_valid else ("", 0)


def set_stage(node: core.Node, stage: str, now: int) -> None:
    """Cordons a node and marks its stage, or with "" takes back both."""
    if stage:
        node.metadata.annotations[LEAVING] = f"{stage} since {now}"
        node.spec.unschedulable = True
    else:
        node.metadata.annotations.pop(LEAVING, None)
        node.spec.ClearField("unschedulable")
