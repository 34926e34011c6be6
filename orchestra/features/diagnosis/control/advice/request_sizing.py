"""Helpers for the advice to lower an unschedulable pod's requests: measured usage, and edits of requests.

An *amount* is a quantity as an integer: cpu in millicores, and memory in bytes.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeAlias

from orchestra.control.scheduling.formatting import MIB, amount_text, count_text
from orchestra.features.diagnosis.control.advice.subject import SpecEdit
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics

# The measurements of running pods, by uid.
Usages: TypeAlias = Mapping[str, metrics.Usage]

# The resources whose requests the advice may lower. A lowered request is a multiple of the amount here.
REQUEST_STEPS: Final = {"cpu": 10, "memory": MIB, "ephemeral-storage": MIB}
# In dictionaries by container name, the key for the pod-level `spec.resources`.
WHOLE_POD: Final = ""


@dataclass(frozen=True, slots=True)
class MeasuredUsage:
    """The highest usage of one resource among a set of pods."""

    resource: str
    amount: int
    # The number of pods that were measured.
    pods: int
    # True if `amount` is the peak since the pods started, and False if it is only their current usage.
    is_peak: bool

    @property
    def verb_phrase(self) -> str:
        """A phrase such as `has used at most 90Mi`, for a sentence whose subject is the measured pods."""
        amount = amount_text(self.resource, self.amount)
        are_many = self.pods > 1
        if self.is_peak:
            return f"{'have' if are_many else 'has'} used at most {amount}"
        return f"use at most {amount} now" if are_many else f"uses {amount} now"

    @property
    def text(self) -> str:
        """A clause about a workload, such as `its 2 running replicas have used at most 90Mi`."""
        replicas = count_text(self.pods, noun="running replica").removeprefix("1 ")
        return f"its {replicas} {self.verb_phrase}"


def measured_usage(resource: str, pods: Iterable[core.Pod], usages: Usages) -> MeasuredUsage | None:
    """Returns the highest usage among the pods, or None if the resource was measured for none of them."""
    found = [usages[pod.metadata.uid] for pod in pods if pod.metadata.uid in usages]
    if not found or resource not in ("cpu", "memory"):
        return None
    if resource == "cpu":
        return MeasuredUsage(resource, max(each.cpu_millis for each in found), len(found), is_peak=False)
    # The peak is 0 if the node's kernel does not record it.
    is_peak = all(each.memory_peak_bytes for each in found)
    highest = max(each.memory_bytes for each in found)
    if is_peak:
        highest = max(highest, *(each.memory_peak_bytes for each in found))
    return MeasuredUsage(resource, highest, len(found), is_peak)


def resources_in(spec: core.PodSpec) -> dict[str, core.ResourceRequirements]:
    """Returns the resources of each container by its name, and those of the pod as a whole."""
    containers = (*spec.initContainers, *spec.containers)
    return {WHOLE_POD: spec.resources, **{each.name: each.resources for each in containers}}


def requests_in(spec: core.PodSpec, resource: str, names: Iterable[str]) -> dict[str, int]:
    """Returns what the named containers request of a resource."""
    resources = resources_in(spec)
    return {
        name: amounts_of(resources[name].requests).get(resource, 0) for name in names if name in resources
    }


def cap_requests(resource: str, requested: Mapping[str, int], cap: int) -> SpecEdit:
    """Returns an edit that lowers each request above `cap` to `cap`. `requested` is by container name."""

    def edit(spec: core.PodSpec) -> None:
        for name, resources in resources_in(spec).items():
            if requested.get(name, 0) > cap:
                resources.requests[resource].string = amount_text(resource, cap)

    return edit


def total_request_after(spec: core.PodSpec, resource: str, edits: Sequence[SpecEdit]) -> int:
    """Returns a pod's effective request of a resource, including the pod's overhead, after some edits."""
    changed = core.PodSpec()
    changed.CopyFrom(spec)
    for edit in edits:
        edit(changed)
    return pod_amounts(changed).get(resource, 0)
