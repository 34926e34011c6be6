"""The state that the node autoscaler keeps in API objects, so that the next leader can resume.

An *order* is a request to the provider for more nodes. Each shape has a `ShapeRecord` with its open order,
stored as JSON under the shape's name in one ConfigMap. Further requests are added to that order. A node that
is being removed has an annotation with its *stage*. All times are seconds since the epoch.
"""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Final, NamedTuple

from orchestra.base.log import get_logger
from orchestra.control.controllers.node.plans.lifecycle import UNSCHEDULABLE_TAINT
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core

log = get_logger("demand")

# The namespace and the name of the ConfigMap with the records.
NAMESPACE = "kube-system"
NAME = "node-demand"
# The value of this annotation is "STAGE since TIME", with one of the three stages below.
STAGE_ANNOTATION: Final = "orchestra.dev/scale-down"
# The node is cordoned and its pods are being evicted. A pending pod that needs the node cancels the removal.
DRAINING: Final = "draining"
# The provider has been asked to remove the node.
REMOVING: Final = "removing"
# The provider has succeeded, and the node's agent is expected to stop.
REMOVED: Final = "removed"

# The back-off after a failure of the provider. It doubles with each further failure.
_FIRST_BACKOFF_SECONDS: Final = 10
_BACKOFF_SECONDS_MAX: Final = 600


class RemovalStage(NamedTuple):
    """How far the removal of a node has come."""

    # DRAINING, REMOVING or REMOVED, or "" if the node is not being removed.
    name: str
    # When the stage began.
    since: int


_NO_STAGE: Final = RemovalStage("", 0)


@dataclass(frozen=True, slots=True)
class ShapeRecord:
    """The open order and the recent failures for one shape. The field names are stored as JSON keys."""

    # How many ordered nodes are not usable yet.
    coming: int = 0
    # When the order times out. If nodes are still missing then, that counts as a failure.
    deadline: int = 0
    # The uids of the shape's nodes that must not be counted as new arrivals: those that existed before the
    # order, and those already subtracted from `coming`.
    known: Sequence[str] = ()
    # How many times in a row the provider has failed.
    failures: int = 0
    # The description of the last failure.
    problem: str = ""
    # When the back-off ends, so that the provider may run again.
    retry: int = 0

    def with_order(self, count: int, nodes: Sequence[core.Node], deadline: int) -> "ShapeRecord":
        """Returns the record with `count` more nodes ordered. `nodes` are the shape's current nodes."""
        known = self.known if self.coming else sorted(node.metadata.uid for node in nodes)
        return replace(self, coming=self.coming + count, deadline=deadline, known=known)

    def with_arrivals(self, nodes: Sequence[core.Node]) -> "ShapeRecord":
        """Returns the record with the ordered nodes that have become usable subtracted from the order."""
        arrived = [node.metadata.uid for node in self.newcomers(nodes) if is_usable(node)]
        if not arrived:
            return self
        if len(arrived) >= self.coming:
            return ShapeRecord()
        return replace(self, coming=self.coming - len(arrived), known=[*self.known, *arrived])

    def newcomers(self, nodes: Sequence[core.Node]) -> list[core.Node]:
        """Returns the shape's nodes that have registered since the order, and are not counted yet."""
        known = set(self.known)
        return [node for node in nodes if node.metadata.uid not in known] if self.coming else []

    def with_failure(self, undelivered: int, problem: str, now: int) -> "ShapeRecord":
        """Returns the record after a failure of the provider, with a longer back-off.

        `undelivered` is the number of ordered nodes that will not arrive because of the failure.
        """
        backoff = min(_FIRST_BACKOFF_SECONDS << min(self.failures, 10), _BACKOFF_SECONDS_MAX)
        remaining = (
            replace(self, coming=self.coming - undelivered) if undelivered < self.coming else ShapeRecord()
        )
        return replace(remaining, failures=self.failures + 1, problem=problem, retry=now + backoff)

    def is_backing_off(self, now: int) -> bool:
        """Whether the back-off after a failure is still running.

        An end further away than the longest back-off is ignored, since the clock must have been set back.
        """
        return 0 < self.retry - now <= _BACKOFF_SECONDS_MAX

    def to_json(self) -> str:
        """Returns the record as the value of its key in the ConfigMap."""
        return json.dumps({key: value for key, value in asdict(self).items() if value})


def record_from(text: str) -> ShapeRecord:
    """Parses the output of `ShapeRecord.to_json`. Invalid text gives an empty record."""
    try:
        data = json.loads(text or "{}")
        numbers = {key: max(0, int(data.get(key, 0))) for key in ("coming", "deadline", "failures", "retry")}
        known = tuple(map(str, data.get("known", ())))
        return ShapeRecord(known=known, problem=str(data.get("problem", "")), **numbers)
    except (ValueError, TypeError, AttributeError, OverflowError) as error:
        log.warning("a record of ordered nodes cannot be read", configmap=f"{NAMESPACE}/{NAME}", why=error)
        return ShapeRecord()


def is_usable(node: core.Node) -> bool:
    """Whether a node is Ready, and has no `node.kubernetes.io/` taint other than that of a cordon."""
    condition_taints = (each for each in node.spec.taints if each.key.startswith("node.kubernetes.io/"))
    return is_ready(node) and all(each.key == UNSCHEDULABLE_TAINT for each in condition_taints)


def stage_of(node: core.Node) -> RemovalStage:
    """Returns a node's stage of removal, or ("", 0) if it has no valid annotation."""
    stage, _, since = node.metadata.annotations.get(STAGE_ANNOTATION, "").partition(" since ")
    is_valid = stage in (DRAINING, REMOVING, REMOVED) and since.isdecimal() and len(since) < 20
    return RemovalStage(stage, int(since)) if is_valid else _NO_STAGE


def set_stage(node: core.Node, stage: str, now: int) -> None:
    """Cordons a node and records its stage, in place. The stage "" undoes both."""
    if stage:
        node.metadata.annotations[STAGE_ANNOTATION] = f"{stage} since {now}"
        node.spec.unschedulable = True
    else:
        node.metadata.annotations.pop(STAGE_ANNOTATION, None)
        node.spec.ClearField("unschedulable")
