"""The strategy for ValidatingAdmissionPolicy."""

import re

from orchestra.objects import names
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    kind_name_problem,
    with_paths,
)
from orchestra.objects.validation.metadata import validate_conditions
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import admissionregistration as admission

Policy = admission.ValidatingAdmissionPolicy

_AUDIT_ANNOTATIONS_MAX = 20
_AUDIT_VALUE_BYTES_MAX = 5 * 1024
_REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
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


class PolicyStrategy(Strategy[Policy]):
    update_requires_resource_version = True
    metadata_writable_via_status = ()
    columns = ("NAME", "VALIDATIONS", "PARAMKIND", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: Policy) -> None:
        webhooks.default_if_unset(obj.spec, "failurePolicy", "Fail")
        if obj.spec.HasField("matchConstraints"):
            webhooks.set_resources_defaults(obj.spec.matchConstraints)

    def validate(self, errors: FieldErrors, obj: Policy) -> None:
        spec = obj.spec
        errors.one_of_if_set("spec", spec, "failurePolicy", webhooks.FAILURE_POLICIES)
        if spec.HasField("paramKind"):
            errors.check_required(
                "spec.paramKind.apiVersion", spec.paramKind.apiVersion, _api_version_problem
            )
            errors.check_required("spec.paramKind.kind", spec.paramKind.kind, kind_name_problem)
        if check_not_empty(errors, "spec.matchConstraints", spec.HasField("matchConstraints")):
            webhooks.validate_match_resources(errors, spec.matchConstraints, "spec.matchConstraints")
            check_not_empty(
                errors, "spec.matchConstraints.resourceRules", spec.matchConstraints.resourceRules
            )
        webhooks.validate_match_conditions(errors, spec.matchConditions, "spec.matchConditions")
        for path, variable in with_paths("spec.variables", spec.variables):
            errors.check_required(f"{path}.name", variable.name, _identifier_problem, "name is not specified")
            check_not_empty(
                errors, f"{path}.expression", variable.expression.strip(), "expression is not specified"
            )
        for field in ("validations", "auditAnnotations"):
            detail = "validations or auditAnnotations must contain at least one item"
            check_not_empty(errors, f"spec.{field}", spec.validations or spec.auditAnnotations, detail)
        for path, validation in with_paths("spec.validations", spec.validations):
            _validate_validation(errors, validation, path)
        _validate_audit_annotations(errors, obj)
        webhooks.validate_expressions(errors, obj)

    def validate_status_update(self, errors: FieldErrors, new: Policy, old: Policy) -> None:
        validate_conditions(errors, new.status.conditions, "status.conditions")
        warnings = new.status.typeChecking.expressionWarnings
        for path, warning in with_paths("status.typeChecking.expressionWarnings", warnings):
            check_not_empty(errors, f"{path}.warning", warning.warning)
            check_not_empty(errors, f"{path}.fieldRef", warning.fieldRef.strip())

    def table_row(self, obj: Policy, now_ns: int) -> list[str]:
        kind = obj.spec.paramKind
        parameters = f"{kind.apiVersion}/{kind.kind}" if obj.spec.HasField("paramKind") else "<unset>"
        return [obj.metadata.name, str(len(obj.spec.validations)), parameters, age(obj.metadata, now_ns)]


def _api_version_problem(text: str) -> str | None:
    group, _, version = text.rpartition("/")
    return (names.dns_subdomain(group) if group else None) or names.dns_1035_label(version)


def _identifier_problem(text: str) -> str | None:
    is_valid = re.fullmatch("[_a-zA-Z][_a-zA-Z0-9]*", text) and text not in _CEL_RESERVED_WORDS
    return None if is_valid else "must be a valid CEL identifier"


def _validate_validation(errors: FieldErrors, validation: admission.Validation, path: str) -> None:
    check_not_empty(
        errors, f"{path}.expression", validation.expression.strip(), "expression is not specified"
    )
    for field in ("message", "messageExpression"):
        if getattr(validation, field).isspace():
            errors.invalid(f"{path}.{field}", getattr(validation, field), "must be non-empty if specified")
    if "\n" in validation.message.strip():
        errors.invalid(f"{path}.message", validation.message, "must not contain line breaks")
    errors.one_of_if_set(path, validation, "reason", _REASONS)


def _validate_audit_annotations(errors: FieldErrors, policy: Policy) -> None:
    annotations = policy.spec.auditAnnotations
    if len(annotations) > _AUDIT_ANNOTATIONS_MAX:
        errors.too_many("spec.auditAnnotations", len(annotations), _AUDIT_ANNOTATIONS_MAX)
    keys = set[str]()
    for path, annotation in with_paths("spec.auditAnnotations", annotations):
        errors.check(f"{path}.key", f"{policy.metadata.name}/{annotation.key}", names.qualified_name)
        errors.unique(f"{path}.key", annotation.key, seen=keys)
        value = annotation.valueExpression.strip()
        check_not_empty(errors, f"{path}.valueExpression", value, "valueExpression is not specified")
        if len(value.encode()) > _AUDIT_VALUE_BYTES_MAX:
            errors.too_long(f"{path}.valueExpression", _AUDIT_VALUE_BYTES_MAX)


STRATEGY = PolicyStrategy()
