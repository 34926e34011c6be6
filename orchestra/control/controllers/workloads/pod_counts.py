"""Counts the active pods of an owner from indexes, so that replacing one of them does not decode the rest."""

from typing import Final

from orchestra.control.controllers.plans.pods import is_active, is_ready
from orchestra.control.controllers.workloads.plans.replica_sets import AlikePods
from orchestra.objects.pods.labels import labels_of
from orchestra.pb import core
from orchestra.store.informer import BY_CONTROLLER, Informer, controller_uids

# The index of pods by their controller and their labels.
_ALIKE: Final = "alike"
# The index of the pods that are not both active and ready, by one of the two prefixes and their controller.
_UNSERVING: Final = "unserving"
_UNREADY = "unready/"
_INACTIVE = "inactive/"


def _likeness(pod: core.Pod) -> list[str]:
    return [f"{uid}{labels_of(pod)}" for uid in controller_uids(pod)]


def _unserving(pod: core.Pod) -> list[str]:
    prefix = _INACTIVE if not is_active(pod) else "" if is_ready(pod) else _UNREADY
    return [prefix + uid for uid in controller_uids(pod)] if prefix else []


class PodCensus:
    """Adds its indexes to the cache of pods. Bound: two entries for each pod."""

    def __init__(self, pods: Informer[core.Pod]) -> None:
        self._pods = pods
        pods.add_index(_ALIKE, _likeness, of_metadata=True)
        pods.add_index(_UNSERVING, _unserving)

    def of(self, uid: str, inactive_max: int) -> tuple[AlikePods, list[core.Pod]] | None:
        """Returns the counts of an owner's active pods, and its other pods.

        Returns None if it has no pods, if their labels differ, or if more than `inactive_max` are inactive.
        """
        pods = self._pods
        total = pods.count_by_index(BY_CONTROLLER, uid)
        inactive = pods.count_by_index(_UNSERVING, _INACTIVE + uid)
        if inactive > inactive_max or (sample := pods.last_by_index(BY_CONTROLLER, uid)) is None:
            return None
        if pods.count_by_index(_ALIKE, _likeness(sample)[0]) != total:
            return None
        active = total - inactive
        alike = AlikePods(sample, active, active - pods.count_by_index(_UNSERVING, _UNREADY + uid))
        return alike, pods.by_index(_UNSERVING, _INACTIVE + uid)
