"""Validates the spec of a StatefulSet."""

from orchestra.objects import intstr, names
from orchestra.objects.copying import copy_field
from orchestra.objects.pods.fencing import AT_MOST_ONE, PINNED
from orchestra.objects.validation.storage import validate_claim_spec
from orchestra.objects.validation.violations import INVALID, FieldErrors
from orchestra.objects.validation.workload.replicated import validate_replicas, validate_template_and_selector
from orchestra.objects.workloads.stateful_sets import add_claims
from orchestra.pb import apps


def validate_stateful_set(errors: FieldErrors, obj: apps.StatefulSet) -> None:
    """Checks the spec, including the pod template's annotation orchestra.dev/at-most-one (AT_MOST_ONE)."""
    spec = obj.spec
    _validate_templates(errors, spec)
    protection = spec.template.metadata.annotations.get(AT_MOST_ONE, "true")
    path = f"spec.template.metadata.annotations[{AT_MOST_ONE}]"
    errors.with_kubernetes_path("spec.template.metadata", "spec.template").one_of(
        path, protection, ("true", PINNED, "false"), optional=False
    )
    validate_replicas(errors, spec)
    errors.at_least("spec.ordinals.start", spec.ordinals.start, 0)
    errors.with_kubernetes_reason(INVALID).one_of(
        "spec.podManagementPolicy", spec.podManagementPolicy, ("OrderedReady", "Parallel")
    )
    if spec.serviceName:
        errors.check("spec.serviceName", spec.serviceName, names.dns_label)
    for when in ("whenDeleted", "whenScaled"):
        policy = getattr(spec.persistentVolumeClaimRetentionPolicy, when)
        errors.one_of(f"spec.persistentVolumeClaimRetentionPolicy.{when}", policy, ("Retain", "Delete"))
    _validate_update_strategy(errors, spec.updateStrategy)


def _validate_templates(errors: FieldErrors, spec: apps.StatefulSetSpec) -> None:
    """Checks the claim templates, and the pod template with a volume added for each claim template."""
    expanded = apps.StatefulSetSpec(template=spec.template)
    copy_field("selector", target=expanded, source=spec)
    # The StatefulSet controller sets both fields in each pod, so their values in the template do not matter.
    expanded.template.spec.ClearField("hostname")
    expanded.template.spec.ClearField("subdomain")
    for index, claim in enumerate(spec.volumeClaimTemplates):
        path = f"spec.volumeClaimTemplates[{index}]"
        if errors.check_required(f"{path}.metadata.name", claim.metadata.name, names.dns_label):
            # A claim's name includes its pod's name, for which "0" stands in.
            add_claims(expanded.template.spec, [claim], pod_name="0")
        validate_claim_spec(errors, claim.spec, f"{path}.spec")
    validate_template_and_selector(errors, expanded)


def _validate_update_strategy(errors: FieldErrors, strategy: apps.StatefulSetUpdateStrategy) -> None:
    as_invalid = errors.with_kubernetes_reason(INVALID)
    as_invalid.with_kubernetes_path("spec.updateStrategy.type", "spec.updateStrategy").one_of(
        "spec.updateStrategy.type", strategy.type, ("RollingUpdate", "OnDelete")
    )
    if not strategy.HasField("rollingUpdate"):
        return
    path = "spec.updateStrategy.rollingUpdate"
    if strategy.type != "RollingUpdate":
        as_invalid.forbidden(path, "only allowed when `type` is 'RollingUpdate'")
        return
    errors.at_least(f"{path}.partition", strategy.rollingUpdate.partition, 0)
    max_unavailable = strategy.rollingUpdate.maxUnavailable
    if intstr.is_string(max_unavailable):
        if not 1 <= (intstr.percent(max_unavailable) or 0) <= 100:
            errors.invalid(
                f"{path}.maxUnavailable", max_unavailable.strVal, "must be a number, or from 1% to 100%"
            )
    elif strategy.rollingUpdate.HasField("maxUnavailable"):
        errors.at_least(f"{path}.maxUnavailable", max_unavailable.intVal, 1)
