"""The strategy for ValidatingAdmissionPolicyBinding."""

from orchestra.objects.printers.ages import age
from orchestra.objects.strategies import admission_policies
from orchestra.objects.validation.field_checks import check_not_empty, check_supported, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import admissionregistration as admission

Binding = admission.ValidatingAdmissionPolicyBinding


class PolicyBindingStrategy(admission_policies.PolicyOrBindingStrategy[Binding]):
    columns = ("NAME", "POLICYNAME", "PARAMREF", "AGE")

    def set_defaults(self, obj: Binding) -> None:
        admission_policies.set_binding_defaults(obj.spec)

    def validate(self, errors: FieldErrors, obj: Binding) -> None:
        spec = obj.spec
        admission_policies.validate_binding(errors, spec)
        path = "spec.validationActions"
        actions = set[str]()
        check_not_empty(errors, path, spec.validationActions, "at least one validation action is required")
        for action_path, action in with_paths(path, spec.validationActions):
            check_supported(errors, action_path, action, ("Audit", "Deny", "Warn"))
            errors.unique(action_path, action, actions)
        if {"Deny", "Warn"} <= actions:
            errors.invalid(path, list(spec.validationActions), "must not contain both Deny and Warn")

    def table_row(self, obj: Binding, now_ns: int) -> list[str]:
        parameters = admission_policies.param_ref_text(obj.spec)
        return [obj.metadata.name, obj.spec.policyName, parameters, age(obj.metadata, now_ns)]


STRATEGY = PolicyBindingStrategy()
