"""Records that an application has had no ready pod for a while, unless its owner chose that."""

from collections.abc import Iterator
from typing import Final

from orchestra.features.diagnosis.control.history.timeline import Timeline
from orchestra.informers import BY_CONTROLLER, Informers
from orchestra.objects.kinds import POD, REPLICA_SET
from orchestra.objects.kinds.families import RevisionedObject
from orchestra.objects.pods.lifecycle.states import is_idle_on_request
from orchestra.objects.pods.phases import STOPPED_CONTAINERS
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.workloads.applications import ObjectName
from orchestra.pb import apps, core
from orchestra.pb import insight_v1_pb2 as pb

OUTAGE_SECONDS_MIN: Final = 60
# An Event's entry has its uid as the id, so no user can forge this.
_ID_PREFIX: Final = "outage/"


def _ready_and_wanted(workload: RevisionedObject) -> tuple[int, int]:
    if isinstance(workload, apps.DaemonSet):
        return workload.status.numberReady, workload.status.desiredNumberScheduled
    is_stopped = workload.metadata.annotations.get(STOPPED_CONTAINERS)
    return workload.status.readyReplicas, 0 if is_stopped else workload.spec.replicas


class Outages:
    """Follows the workloads for one term, so it misses an outage that spans a change of the leader."""

    def __init__(self, informers: Informers) -> None:
        self._informers = informers
        # By uid, since when a workload has had no ready pod, and the lost nodes of its pods.
        self._down: dict[str, tuple[float, list[str]]] = {}

    def _pods_of(self, workload: RevisionedObject) -> list[core.Pod]:
        uid = workload.metadata.uid
        replica_sets = self._informers.of(REPLICA_SET).by_index(BY_CONTROLLER, uid)
        owners = uid, *(each.metadata.uid for each in replica_sets)
        return [pod for owner in owners for pod in self._informers.of(POD).by_index(BY_CONTROLLER, owner)]

    def observe(
        self, old: RevisionedObject, new: RevisionedObject | None, now: float, *, is_rolling: bool
    ) -> pb.Mark | None:
        """Returns the entry of an outage that this change ends."""
        uid = old.metadata.uid
        down = self._down.pop(uid, None)
        if new is None:
            return None
        ready, wanted = _ready_and_wanted(new)
        if not wanted or is_rolling:
            return None
        if not ready:
            if down is not None:
                self._down[uid] = down
            elif _ready_and_wanted(old)[0]:
                pods = self._pods_of(new)
                if not any(map(is_idle_on_request, pods)):
                    self._down[uid] = now, [pod.spec.nodeName for pod in pods if is_marked_node_lost(pod)]
            return None
        began, lost_nodes = down or (now, [])
        if now - began < OUTAGE_SECONDS_MIN:
            return None
        return pb.Mark(
            id=f"{_ID_PREFIX}{uid}/{began:.0f}",
            time=now,
            type=pb.Mark.EVENT,
            subject=ObjectName.of(new).ref,
            warning=True,
            reason="WasDown",
            text=f"It had no ready pod for {human_duration(int(now - began))}.",
            count=1,
            fields=lost_nodes[:1],
            revision=int(new.metadata.resourceVersion or 0),
        )


def outages_since(timeline: Timeline, since: float) -> Iterator[pb.Mark]:
    """Yields the oldest first. An entry's `fields` has the node whose loss has caused it, if any."""
    return (each for each in timeline.warnings_since(since) if each.id.startswith(_ID_PREFIX))
