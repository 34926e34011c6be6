"""What a decision of an autoscaler starts from. Times are monotonic unless their name says otherwise."""

from collections.abc import Mapping, Sequence
from dataclasses import field
from typing import Any, NamedTuple

from orchestra.base.records import dataclass
from orchestra.pb import autoscaling, core
from orchestra.pb import autoscaling_v2 as v2


class Load(NamedTuple):
    """An agent's measurement of a pod."""

    began_ns: int
    window_ns: int
    # By name: cpu in millicores, and memory in bytes.
    containers: Mapping[str, tuple[int, int]]


class Reading(NamedTuple):
    """An adapter's answer about one metric."""

    asked_ns: int
    # The name of the described object and the value in thousandths, for each item.
    items: Sequence[tuple[str, int]] = ()
    # Why there are no items.
    error: str = ""


@dataclass(frozen=True, slots=True)
class Observed:
    """An autoscaler, its target and the measurements."""

    autoscaler: v2.HorizontalPodAutoscaler
    scale: autoscaling.Scale
    now_ns: int
    wall_ns: int
    # The pods that the target selects, without those that have finished or are being deleted.
    pods: Sequence[core.Pod] = ()
    # By the pod's uid.
    loads: Mapping[str, Load] = field(default_factory=dict)
    # By the metric's place in the spec. A metric has none until its adapter has answered or failed.
    readings: Mapping[int, Reading] = field(default_factory=dict)
    # The names of the other autoscalers that select some of the pods.
    rivals: Sequence[str] = ()
    # Whether the target was put to sleep.
    is_asleep: bool = False


def field_of(metric: v2.MetricSpec | v2.MetricStatus) -> str:
    """The name of the field that a metric's type selects, such as `containerResource`."""
    return metric.type[:1].lower() + metric.type[1:]


def source_of(metric: v2.MetricSpec | v2.MetricStatus) -> Any:
    """The part of a metric that its type selects."""
    return getattr(metric, field_of(metric))


def is_from_agents(metric: v2.MetricSpec) -> bool:
    """Whether the agents measure a metric. Adapters have the others."""
    return metric.type in ("Resource", "ContainerResource")
