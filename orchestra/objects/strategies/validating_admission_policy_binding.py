"""The strategy for ValidatingAdmissionPolicyBinding.

Admission webhooks select requests by the same rules as `matchResources`, so this module reuses the functions
of `webhooks` for that field.
"""

from orchestra.objects import names
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    with_paths,
)
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import admissionregistration as admission

Binding = admission.ValidatingAdmissionPolicyBinding


class PolicyBindingStrategy(Strategy[Binding]):
    update_requires_resource_version = True
    columns = ("NAME", "POLICYNAME", "PARAMREF", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: Binding) -> None:
        if obj.spec.HasField("matchResources"):
            webhooks.set_resources_defaults(obj.spec.matchResources)

    def validate(self, errors: FieldErrors, obj: Binding) -> None:
        spec = obj.spec
        errors.check_required("spec.policyName", spec.policyName, names.dns_subdomain)
        if spec.HasField("paramRef"):
            _validate_param_ref(errors, spec.paramRef, "spec.paramRef")
        webhooks.validate_match_resources(errors, spec.matchResources, "spec.matchResources")
        path = "spec.validationActions"
        actions = set[str]()
        check_not_empty(errors, path, spec.validationActions, "at least one validation action is required")
        for action_path, action in with_paths(path, spec.validationActions):
            check_supported(errors, action_path, action, ("Audit", "Deny", "Warn"))
            errors.unique(action_path, action, actions)
        if {"Deny", "Warn"} <= actions:
            errors.invalid(path, list(spec.validationActions), "must not contain both Deny and Warn")

    def table_row(self, obj: Binding, now_ns: int) -> list[str]:
        reference = obj.spec.paramRef
        parameters = selector_text(reference.selector) if reference.HasField("selector") else "<unset>"
        if reference.name:
            parameters = f"{reference.namespace or '*'}/{reference.name}"
        return [obj.metadata.name, obj.spec.policyName, parameters, age(obj.metadata, now_ns)]


def _validate_param_ref(errors: FieldErrors, reference: admission.ParamRef, path: str) -> None:
    has_selector = reference.HasField("selector")
    if reference.name:
        errors.check(f"{path}.name", reference.name, names.path_segment)
    validate_label_selector(errors, reference.selector, f"{path}.selector")
    if reference.name and has_selector:
        for field in ("name", "selector"):
            errors.forbidden(f"{path}.{field}", "name and selector are mutually exclusive")
    if not reference.name and not has_selector:
        errors.required(path, "one of name or selector must be specified")
    errors.one_of(
        f"{path}.parameterNotFoundAction",
        reference.parameterNotFoundAction,
        ("Deny", "Allow"),
        optional=False,
    )


STRATEGY = PolicyBindingStrategy()
