"""ValidatingAdmissionPolicyBinding: puts a policy into force, with parameters, for some writes."""

from orchestra.objects import names
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import (
    choice,
    each,
    present,
)
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import Findings
from orchestra.pb import admissionregistration as admission

Binding = admission.ValidatingAdmissionPolicyBinding


class PolicyBindingStrategy(Strategy[Binding]):
    """The rules of policies' bindings."""

    update_needs_version = True
    columns = ("NAME", "POLICYNAME", "PARAMREF", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: Binding) -> None:
        if obj.spec.HasField("matchResources"):
            webhooks.set_resources_defaults(obj.spec.matchResources)

    def validate(self, found: Findings, obj: Binding) -> None:
        spec = obj.spec
        found.check_required("spec.policyName", spec.policyName, names.dns_subdomain)
        if spec.HasField("paramRef"):
            _parameters(found, spec.paramRef, "spec.paramRef")
        webhooks.validate_match_resources(found, spec.matchResources, "spec.matchResources")
        path = "spec.validationActions"
        actions = set[str]()
        present(found, path, spec.validationActions, "at least one validation action is required")
        for at, action in each(path, spec.validationActions):
            choice(found, at, action, ("Audit", "Deny", "Warn"))
            found.unique(at, action, actions)
        if {"Deny", "Warn"} <= actions:
            found.invalid(path, list(spec.validationActions), "must not contain both Deny and Warn")

    def row(self, obj: Binding, now_ns: int) -> list[str]:
        reference = obj.spec.paramRef
        parameters = selector_text(reference.selector) if reference.HasField("selector") else "<unset>"
        if reference.name:
            parameters = f"{reference.namespace or '*'}/{reference.name}"
        return [obj.metadata.name, obj.spec.policyName, parameters, age(obj.metadata, now_ns)]


def _parameters(found: Findings, reference: admission.ParamRef, path: str) -> None:
    selects = reference.HasField("selector")
    if reference.name:
        found.check(f"{path}.name", reference.name, names.path_segment)
    validate_label_selector(found, reference.selector, f"{path}.selector")
    if reference.name and selects:
        for field in ("name", "selector"):
            found.forbidden(f"{path}.{field}", "name and selector are mutually exclusive")
    present(found, path, reference.name or selects, "one of name or selector must be specified")
    found.one_of(
        f"{path}.parameterNotFoundAction",
        reference.parameterNotFoundAction,
        ("Deny", "Allow"),
        optional=False,
    )


STRATEGY = PolicyBindingStrategy()
