"""Validation rules that the workloads with long-running pods share."""

from typing import Literal, Protocol

from orchestra.objects import intstr
from orchestra.objects.selectors import selector_from
from orchestra.objects.validation.metadata import is_empty_selector, validate_label_selector
from orchestra.objects.validation.pod.spec import validate_pod_template
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apps, core, meta

SELECTOR_MISMATCH = "`selector` does not match template `labels`"


class TemplateSpec(Protocol):
    """The spec of a kind that selects pods and creates them from a template."""

    @property
    def selector(self) -> meta.LabelSelector: ...
    @property
    def template(self) -> core.PodTemplateSpec: ...
    def HasField(self, field: Literal["selector", "template"], /) -> bool: ...


_Spec = core.ReplicationControllerSpec | apps.ReplicaSetSpec | apps.DeploymentSpec | apps.StatefulSetSpec
_Status = (
    core.ReplicationControllerStatus | apps.ReplicaSetStatus | apps.DeploymentStatus | apps.StatefulSetStatus
)


def validate_template_and_selector(errors: FieldErrors, spec: TemplateSpec) -> None:
    """Checks the template, and that the selector matches its labels."""
    if spec.HasField("template"):
        validate_template(errors, spec.template)
        _validate_selector(errors, spec)
    else:
        errors.required("spec.template")


def _validate_selector(errors: FieldErrors, spec: TemplateSpec) -> None:
    selector = spec.selector
    template = spec.template
    why = "an empty selector is not allowed: set matchLabels"
    if not spec.HasField("selector"):
        errors.required("spec.selector", why)
        return
    if is_empty_selector(selector):
        errors.invalid("spec.selector", selector, why)
        return
    before = len(errors.violations)
    validate_label_selector(errors, selector, "spec.selector")
    labels = dict(template.metadata.labels)
    if len(errors.violations) == before and not selector_from(selector).matches(labels):
        errors.invalid("spec.template.metadata.labels", labels, SELECTOR_MISMATCH)


def validate_template(errors: FieldErrors, template: core.PodTemplateSpec) -> None:
    """Checks the template of long-running pods, which must always restart and must not have a deadline."""
    validate_pod_template(errors, template, "spec.template")
    policy = template.spec.restartPolicy
    if policy in ("OnFailure", "Never"):
        errors.not_supported("spec.template.spec.restartPolicy", policy, ("Always",))
    if template.spec.HasField("activeDeadlineSeconds"):
        errors.forbidden(
            "spec.template.spec.activeDeadlineSeconds",
            "not allowed in a template of pods that are kept running",
        )


def validate_replicas(errors: FieldErrors, spec: _Spec) -> None:
    errors.at_least("spec.replicas", spec.replicas, minimum=0)
    errors.at_least("spec.minReadySeconds", spec.minReadySeconds, minimum=0)


def validate_status_counts(errors: FieldErrors, status: _Status, old: _Status) -> None:
    """Checks that no counter in a status is negative, and that available <= ready <= replicas."""
    negative = [field.name for field, value in status.ListFields() if isinstance(value, int) and value < 0]
    for name in negative:
        errors.at_least(f"status.{name}", getattr(status, name), minimum=0)
    if negative:
        return
    for name in ("fullyLabeledReplicas", "updatedReplicas", "currentReplicas"):
        # Each kind has only some of these fields.
        count = getattr(status, name, 0)
        if count > status.replicas:
            errors.invalid(f"status.{name}", count, "cannot be greater than status.replicas")
    validate_collision_count(errors, status, old)
    if status.readyReplicas > status.replicas:
        errors.invalid("status.readyReplicas", status.readyReplicas, "cannot be greater than status.replicas")
    if status.availableReplicas > status.readyReplicas:
        errors.invalid(
            "status.availableReplicas",
            status.availableReplicas,
            "cannot be greater than status.readyReplicas",
        )


def validate_collision_count(errors: FieldErrors, status: object, old: object) -> None:
    """Checks that collisionCount does not decrease. Not every kind's status has that field."""
    count = getattr(status, "collisionCount", 0)
    if count < getattr(old, "collisionCount", 0):
        errors.invalid("status.collisionCount", count, "cannot be decremented")


def validate_int_or_percent(errors: FieldErrors, int_or_percent: meta.IntOrString, path: str) -> int | None:
    """Checks a value such as maxSurge. Returns its number or its percentage, or None if it is invalid."""
    if not intstr.is_string(int_or_percent):
        is_valid = errors.at_least(path, int_or_percent.intVal, minimum=0)
        return int_or_percent.intVal if is_valid else None
    percent = intstr.percent(int_or_percent)
    if percent is None:
        errors.invalid(
            path,
            int_or_percent.strVal,
            "a valid percent string must be a whole number followed by '%' (e.g. '25%')",
        )
    return percent
