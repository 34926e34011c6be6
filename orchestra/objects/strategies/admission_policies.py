"""The defaults, validation and columns that mutating and validating admission policies have in common."""

import re
from typing import TYPE_CHECKING

from orchestra.objects import names
from orchestra.objects.defaults import set_if_absent
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.kinds import ObjectT
from orchestra.objects.printers.labels import selector_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    kind_name_problem,
    with_paths,
)
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import admissionregistration as admission

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import PolicyBindingSpecLike, PolicySpecLike

_CEL_RESERVED_WORDS = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
]


class PolicyOrBindingStrategy(Strategy[ObjectT]):
    update_requires_resource_version = True
    docs = ADMISSION_DOCS

    def validate_create(self, errors: FieldErrors, obj: ObjectT) -> None:
        webhooks.validate_name(errors, obj.metadata.name)


def set_policy_defaults(spec: "PolicySpecLike") -> None:
    set_if_absent(spec, "failurePolicy", "Fail")
    if spec.HasField("matchConstraints"):
        webhooks.set_resources_defaults(spec.matchConstraints)


def set_binding_defaults(spec: "PolicyBindingSpecLike") -> None:
    if spec.HasField("matchResources"):
        webhooks.set_resources_defaults(spec.matchResources)


def validate_policy(errors: FieldErrors, spec: "PolicySpecLike") -> None:
    errors.one_of_if_set("spec", spec, "failurePolicy", webhooks.FAILURE_POLICIES)
    if spec.HasField("paramKind"):
        errors.check_required("spec.paramKind.apiVersion", spec.paramKind.apiVersion, _api_version_problem)
        errors.check_required("spec.paramKind.kind", spec.paramKind.kind, kind_name_problem)
    if check_not_empty(errors, "spec.matchConstraints", spec.HasField("matchConstraints")):
        webhooks.validate_match_resources(errors, spec.matchConstraints, "spec.matchConstraints")
        check_not_empty(errors, "spec.matchConstraints.resourceRules", spec.matchConstraints.resourceRules)
    webhooks.validate_match_conditions(errors, spec.matchConditions, "spec.matchConditions")
    for path, variable in with_paths("spec.variables", spec.variables):
        errors.check_required(f"{path}.name", variable.name, _identifier_problem, "name is not specified")
        check_not_empty(
            errors, f"{path}.expression", variable.expression.strip(), "expression is not specified"
        )


def validate_binding(errors: FieldErrors, spec: "PolicyBindingSpecLike") -> None:
    errors.check_required("spec.policyName", spec.policyName, names.dns_subdomain)
    if spec.HasField("paramRef"):
        _validate_param_ref(errors, spec.paramRef, "spec.paramRef")
    webhooks.validate_match_resources(errors, spec.matchResources, "spec.matchResources")


def validate_mutating_operations(errors: FieldErrors, match: admission.MatchResources, path: str) -> None:
    """Refuses rules for DELETE, which has no object to change."""
    for rule in match.resourceRules:
        for operation in rule.ruleWithOperations.operations:
            check_supported(
                errors, f"{path}.resourceRules.operations", operation, ("*", "CONNECT", "CREATE", "UPDATE")
            )


def param_kind_text(spec: "PolicySpecLike") -> str:
    kind = spec.paramKind
    return f"{kind.apiVersion}/{kind.kind}" if spec.HasField("paramKind") else "<unset>"


def param_ref_text(spec: "PolicyBindingSpecLike") -> str:
    reference = spec.paramRef
    if reference.name:
        return f"{reference.namespace or '*'}/{reference.name}"
    return selector_text(reference.selector) if reference.HasField("selector") else "<unset>"


def _api_version_problem(text: str) -> str | None:
    group, _, version = text.rpartition("/")
    return (names.dns_subdomain(group) if group else None) or names.dns_1035_label(version)


def _identifier_problem(text: str) -> str | None:
    is_valid = re.fullmatch("[_a-zA-Z][_a-zA-Z0-9]*", text) and text not in _CEL_RESERVED_WORDS
    return None if is_valid else "must be a valid CEL identifier"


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
