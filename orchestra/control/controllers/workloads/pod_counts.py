"""Counts the active and the ready pods of a ReplicaSet from informer indexes, without reading the pods.

To save memory, the informer keeps many pods as bytes, and decodes them when they are read. With these counts,
the ReplicaSet controller can replace one pod of a large ReplicaSet without decoding all the others.
"""

from typing import Final

from orchestra.control.controllers.plans.pods import is_active, is_ready
from orchestra.control.controllers.workloads.plans.replica_sets import UniformPodCounts
from orchestra.informers import BY_CONTROLLER, Informer, controller_uids
from orchestra.objects.pods.labels import TOPOLOGY_LABELS, labels_of
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core

# The name of the index that groups pods that are alike: they have the same controller and the same labels.
_BY_OWNER_AND_LABELS: Final = "alike"
# The name of the index of pods that are inactive or not ready. A key is one of the three prefixes below,
# followed by the uid of the pod's controller.
_NOT_SERVING: Final = "unserving"
_UNREADY = "unready/"
_INACTIVE = "inactive/"
_SILENT = "silent/"


def _owner_and_labels_keys(pod: core.Pod) -> list[str]:
    # The pods of one template get different topology labels from their nodes.
    labels = [label for label in labels_of(pod) if label[0] not in TOPOLOGY_LABELS]
    return [f"{uid}{labels}" for uid in controller_uids(pod)]


def _not_serving_keys(pod: core.Pod) -> list[str]:
    if not is_active(pod):
        prefix = _INACTIVE
    elif not is_ready(pod):
        prefix = _SILENT if is_silent_original(pod) else _UNREADY
    else:
        return []
    return [prefix + uid for uid in controller_uids(pod)]


class PodCounter:
    """Counts pods by two indexes that it adds to the pod informer. Each has at most one entry per pod."""

    def __init__(self, pods: Informer[core.Pod]) -> None:
        self._pods = pods
        pods.add_index(_BY_OWNER_AND_LABELS, _owner_and_labels_keys, of_metadata=True)
        pods.add_index(_NOT_SERVING, _not_serving_keys)

    def count(self, uid: str, inactive_max: int) -> tuple[UniformPodCounts, list[core.Pod]] | None:
        """Returns the counts of an owner's active pods, and a list of its inactive pods.

        `uid` is the owner's. The result is None, and the caller has to read all pods, if the owner has no
        pods, if their labels differ (are not "uniform"), if more than `inactive_max` are inactive, or if one
        needs a temporary replica.
        """
        pods = self._pods
        total = pods.count_by_index(BY_CONTROLLER, uid)
        inactive = pods.count_by_index(_NOT_SERVING, _INACTIVE + uid)
        if inactive > inactive_max or pods.count_by_index(_NOT_SERVING, _SILENT + uid):
            return None
        # One pod of the owner, the last that was indexed. If all pods have its labels, it stands for them.
        sample = pods.last_by_index(BY_CONTROLLER, uid)
        if sample is None:
            return None
        if pods.count_by_index(_BY_OWNER_AND_LABELS, _owner_and_labels_keys(sample)[0]) != total:
            return None
        active = total - inactive
        ready = active - pods.count_by_index(_NOT_SERVING, _UNREADY + uid)
        uniform_counts = UniformPodCounts(sample=sample, active=active, ready=ready)
        return uniform_counts, pods.by_index(_NOT_SERVING, _INACTIVE + uid)
