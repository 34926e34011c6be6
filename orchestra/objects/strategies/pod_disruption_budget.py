"""The strategy for PodDisruptionBudget."""

from collections.abc import Sequence
from typing import cast

from google.protobuf.message import Message

from orchestra.objects import intstr
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.metadata import validate_conditions, validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta, policy

DOCS = {
    "PodDisruptionBudget": {
        "": "Limits how many of a set of pods may be evicted at a time, for example by a drain.",
        "spec": "The pods, and how many of them must stay available.",
        "status": "How many pods are healthy, and how many may be evicted.",
    },
    "PodDisruptionBudgetSpec": {
        "": "The pods, and how many of them must stay available.",
        "maxUnavailable": "How many pods may be unavailable: a number, or a percentage that is rounded up.",
        "minAvailable": "How many pods must stay ready: a number, or a percentage that is rounded up.",
        "selector": "Selects the pods. An empty selector selects all pods of the namespace.",
        "unhealthyPodEvictionPolicy": "When a running pod that is not ready may be evicted: IfHealthyBudget "
        "(the default) or AlwaysAllow.",
    },
    "PodDisruptionBudgetStatus": {
        "": "How many pods are healthy, and how many may be evicted.",
        "conditions": "DisruptionAllowed, with the reason SufficientPods, InsufficientPods or SyncFailed.",
        "currentHealthy": "Pods that are ready and not being deleted.",
        "desiredHealthy": "The minimum number of healthy pods.",
        "disruptedPods": "Pods that a client is about to delete. They count as unhealthy for two minutes.",
        "disruptionsAllowed": "Healthy pods that may be evicted.",
        "expectedPods": "The total number of pods that should exist.",
        "observedGeneration": "The generation that the status describes.",
    },
}
# The titles that `describe` prints for the two bounds in the spec, and for the pod counts in the status.
_BOUND_TITLES = {"minAvailable": "Min available", "maxUnavailable": "Max unavailable"}
_COUNT_TITLES = {
    "disruptionsAllowed": "Allowed disruptions",
    "currentHealthy": "Current",
    "desiredHealthy": "Desired",
    "expectedPods": "Total",
}


class PodDisruptionBudgetStrategy(Strategy[policy.PodDisruptionBudget]):
    update_requires_resource_version = True
    name_syntax = "path_segment"
    columns = ("NAME", "MIN AVAILABLE", "MAX UNAVAILABLE", "ALLOWED DISRUPTIONS", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: policy.PodDisruptionBudget) -> None:
        bounds = _bounds(obj)
        if len(bounds) > 1:
            errors.invalid(
                "spec.maxUnavailable",
                obj.spec.maxUnavailable,
                "minAvailable and maxUnavailable cannot be both set",
            )
        for field, value in bounds.items():
            if not intstr.is_string(value):
                errors.at_least(f"spec.{field}", value.intVal, minimum=0)
                continue
            percent = intstr.percent(value)
            if percent is None or percent > 100:
                errors.invalid(f"spec.{field}", value.strVal, "must be a number, or a percentage up to 100%")
        validate_label_selector(errors, obj.spec.selector, "spec.selector")
        errors.one_of_if_set(
            "spec", obj.spec, "unhealthyPodEvictionPolicy", ("AlwaysAllow", "IfHealthyBudget")
        )

    def validate_status_update(
        self, errors: FieldErrors, new: policy.PodDisruptionBudget, old: policy.PodDisruptionBudget
    ) -> None:
        for field in _COUNT_TITLES:
            errors.at_least(f"status.{field}", getattr(new.status, field), minimum=0)
        if new.status.conditions != old.status.conditions:
            validate_conditions(errors, new.status.conditions, "status.conditions")

    def table_row(self, obj: policy.PodDisruptionBudget, now_ns: int) -> list[str]:
        bounds = _bounds(obj)
        cells = (str(intstr.value_of(bounds[field])) if field in bounds else "N/A" for field in _BOUND_TITLES)
        return [obj.metadata.name, *cells, str(obj.status.disruptionsAllowed), age(obj.metadata, now_ns)]

    def describe(
        self, out: Description, obj: policy.PodDisruptionBudget, related: Sequence[ApiObject]
    ) -> None:
        out.name_and_namespace(obj.metadata)
        for field, value in _bounds(obj).items():
            out.field(_BOUND_TITLES[field], str(intstr.value_of(value)))
        out.field(
            "Selector", selector_text(obj.spec.selector) if obj.spec.HasField("selector") else "<unset>"
        )
        out.line("Status:")
        for field, title in _COUNT_TITLES.items():
            out.field(title, str(getattr(obj.status, field)), level=1)


def _bounds(obj: policy.PodDisruptionBudget) -> dict[str, meta.IntOrString]:
    """Returns those of minAvailable and maxUnavailable that are set, by field name."""
    return {
        field: getattr(obj.spec, field)
        for field in _BOUND_TITLES
        if cast("Message", obj.spec).HasField(field)
    }


STRATEGY = PodDisruptionBudgetStrategy()
