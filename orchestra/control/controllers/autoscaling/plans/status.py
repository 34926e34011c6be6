"""What an autoscaler says of a decision: its status and its warnings, and whether they are worth a write."""

import re
from typing import Final

from orchestra.control.controllers.autoscaling.plans.behavior import TOO_FEW, WITHIN_RANGE, Why
from orchestra.control.controllers.autoscaling.plans.model import source_of
from orchestra.objects.copying import copy_of
from orchestra.objects.quantity import parse_quantity
from orchestra.objects.times import time_from_ns
from orchestra.pb import autoscaling_v2 as v2

ABLE: Final = "AbleToScale"
ACTIVE: Final = "ScalingActive"
LIMITED: Final = "ScalingLimited"
VALID_METRIC: Final = "ValidMetricFound"

# A value is noise while it is within this share of the target, or of the value in the status.
_NOISE_SHARE: Final = 0.05
# What an idle pod's usage varies by, in thousandths of the resource's unit.
_NOISE: Final = {"cpu": 3, "memory": 1000 << 20}
_MESSAGE_LENGTH_MAX: Final = 1024
_NUMBERS: Final = re.compile(r"\d+")


def gist(why: Why) -> Why:
    """A failure without its numbers, such as times and ports, which differ each time that it happens."""
    return why[0], _NUMBERS.sub("", why[1])


class Report:
    """The next status of an autoscaler, which begins as a copy of the present one, and its warnings."""

    def __init__(self, autoscaler: v2.HorizontalPodAutoscaler, wall_ns: int) -> None:
        self.status = copy_of(autoscaler.status)
        self.warnings: list[Why] = []
        self._autoscaler = autoscaler
        self._now = time_from_ns(wall_ns)

    def set(self, type_: str, why: Why, *, holds: bool) -> None:
        """Sets a condition."""
        conditions = self.status.conditions
        status = str(holds)
        found = next((each for each in conditions if each.type == type_), None) or conditions.add(type=type_)
        if found.status != status:
            found.lastTransitionTime.CopyFrom(self._now)
        found.status = status
        found.reason = why[0]
        found.message = why[1][:_MESSAGE_LENGTH_MAX]

    def drop(self, reason: str) -> None:
        """Removes the condition that has this reason, if there is one."""
        for each in [each for each in self.status.conditions if each.reason == reason]:
            self.status.conditions.remove(each)

    def set_metrics(self, metrics: list[v2.MetricStatus]) -> None:
        """Replaces the current values."""
        del self.status.currentMetrics[:]
        self.status.currentMetrics.extend(metrics)

    def without_scale(self, error: str) -> None:
        """Says that the target cannot be read."""
        message = f"the HPA controller was unable to get the target's current scale: {error}"
        self.set(ABLE, ("FailedGetScale", message), holds=False)
        self.warnings.append(("FailedGetScale", error))
        self.drop(VALID_METRIC)
        self.set_metrics([])

    def rescaled(self, replicas: int) -> None:
        """Says that the target has new replicas."""
        message = f"the HPA controller was able to update the target scale to {replicas}"
        self.set(ABLE, ("SucceededRescale", message), holds=True)
        self.status.desiredReplicas = replicas
        self.status.lastScaleTime.CopyFrom(self._now)

    def not_rescaled(self, event: str, error: str) -> None:
        """Says that the target has refused new replicas."""
        message = f"the HPA controller was unable to update the target scale: {error}"
        self.set(ABLE, ("FailedUpdateScale", message), holds=False)
        self.warnings.append(("FailedRescale", f"{event}; error: {error}"))

    def is_news(self) -> bool:
        """Whether the status differs from the stored one by more than the noise of measurements."""
        old = self._autoscaler.status
        new = self.status
        metrics = self._autoscaler.spec.metrics
        return _essence(old) != _essence(new) or any(
            _has_moved(*each) for each in zip(metrics, old.currentMetrics, new.currentMetrics, strict=False)
        )


def _essence(status: v2.HorizontalPodAutoscalerStatus) -> object:
    """What is left of a status without the parts that noise changes."""
    conditions = [
        # An idle workload's recommendation wavers around its minimum, and so does the highest metric.
        (each.type, each.reason if each.reason == VALID_METRIC else "")
        if each.reason in (VALID_METRIC, TOO_FEW[0], WITHIN_RANGE[0])
        else (each.type, each.status, gist((each.reason, each.message)))
        for each in status.conditions
    ]
    metrics = [
        (source.name, [value for field, value in named.ListFields() if field.name != "current"])
        for each in status.currentMetrics
        for source, named in each.ListFields()
        if source.name != "type"
    ]
    return status.currentReplicas, status.desiredReplicas, status.lastScaleTime, metrics, conditions


def _has_moved(metric: v2.MetricSpec, old: v2.MetricStatus, new: v2.MetricStatus) -> bool:
    if old.type != new.type:
        return True
    if old == new or new.type != metric.type:
        return False
    source = source_of(metric)
    before = source_of(old).current
    after = source_of(new).current
    field = "value" if after.HasField("value") else "averageValue"
    try:
        was, is_now = (parse_quantity(getattr(each, field).string).milli() for each in (before, after))
    except ValueError:
        return True
    if before.HasField("averageUtilization") != after.HasField("averageUtilization"):
        return True
    is_slight = abs(is_now - was) <= _NOISE.get(getattr(source, "name", ""), 0)
    if not after.HasField("averageUtilization"):
        target = parse_quantity(getattr(source.target, field).string).milli()
        return not is_slight and abs(is_now - was) > _NOISE_SHARE * max(target, abs(was))
    # The same usage is another share after a change of the pods' requests.
    is_slight &= abs(after.averageUtilization * was - before.averageUtilization * is_now) <= was + is_now
    scale = max(source.target.averageUtilization, before.averageUtilization)
    moved = abs(after.averageUtilization - before.averageUtilization)
    return not is_slight and moved > max(1, _NOISE_SHARE * scale)
