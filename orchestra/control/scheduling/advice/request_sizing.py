"""What pods have used, and how far their requests can therefore be lowered."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.formatting import MIB, amount_text, count_text
from orchestra.control.scheduling.advice.subject import SpecEdit
from orchestra.objects.pods.resources import amounts_of, pod_amounts
from orchestra.pb import core
from orchestra.pb import metrics_v1_pb2 as metrics

# The measurements of running pods, by uid.
Usages: TypeAlias = Mapping[str, metrics.Usage]

# The resources whose requests are estimates, each with the step in which advice lowers it.
REQUEST_STEPS: Final = {"cpu": 10, "memory": MIB, "ephemeral-storage": MIB}
# The name under which the pod's own `spec.resources` stands among its containers.
WHOLE_POD: Final = ""


@dataclass(frozen=True, slots=True)
class MeasuredUsage:
    """The most that any of some pods uses of one resource."""

    resource: str
    amount: int
    pods: int
    # Whether it is the most since each pod started. Otherwise it is only the present use.
    is_peak: bool

    @property
    def verb_phrase(self) -> str:
        """Says what was measured, as in `has used at most 90Mi`."""
        amount = amount_text(self.resource, self.amount)
        are_many = self.pods > 1
        if self.is_peak:
            return f"{'have' if are_many else 'has'} used at most {amount}"
        return f"use at most {amount} now" if are_many else f"uses {amount} now"

    @property
    def text(self) -> str:
        """Says that of the pods of a workload."""
        return f"its {count_text(self.pods, 'running replica').removeprefix('1 ')} {self.verb_phrase}"


def measured_usage(resource: str, pods: Iterable[core.Pod], usages: Usages) -> MeasuredUsage | None:
    """Returns the most that one of the pods uses, or None if none was measured."""
    found = [usages[pod.metadata.uid] for pod in pods if pod.metadata.uid in usages]
    if not found or resource not in ("cpu", "memory"):
        return None
    if resource == "cpu":
        return MeasuredUsage(resource, max(each.cpu_millis for each in found), len(found), is_peak=False)
    is_peak = all(each.memory_peak_bytes for each in found)
    most = max(max(each.memory_peak_bytes * is_peak, each.memory_bytes) for each in found)
    return MeasuredUsage(resource, most, len(found), is_peak)


def resources_in(spec: core.PodSpec) -> dict[str, core.ResourceRequirements]:
    """Returns the resources of each container by its name, and those of the pod as a whole."""
    containers = (*spec.initContainers, *spec.containers)
    return {WHOLE_POD: spec.resources, **{each.name: each.resources for each in containers}}


def requests_in(spec: core.PodSpec, resource: str, names: Iterable[str]) -> dict[str, int]:
    """Returns what the named containers request of a resource."""
    held = resources_in(spec)
    return {name: amounts_of(held[name].requests).get(resource, 0) for name in names if name in held}


def cap_requests(resource: str, requested: Mapping[str, int], cap: int) -> SpecEdit:
    """Returns the edit that lowers each request above `cap` to it. So only the largest ones change."""

    def edit(spec: core.PodSpec) -> None:
        for name, resources in resources_in(spec).items():
            if requested.get(name, 0) > cap:
                resources.requests[resource].string = amount_text(resource, cap)

    return edit


def total_request_after(spec: core.PodSpec, resource: str, edits: Sequence[SpecEdit]) -> int:
    """Returns what a pod requests of a resource after some edits."""
    changed = core.PodSpec()
    changed.CopyFrom(spec)
    for edit in edits:
        edit(changed)
    return pod_amounts(changed).get(resource, 0)
