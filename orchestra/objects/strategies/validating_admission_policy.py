"""ValidatingAdmissionPolicy: rules in CEL that writes have to meet."""

import re

from orchestra.objects import names
from orchestra.objects.docs.admission import ADMISSION_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation import webhooks
from orchestra.objects.validation.field_checks import (
    each,
    kind_name,
    present,
)
from orchestra.objects.validation.metadata import validate_conditions
from orchestra.objects.validation.violations import Findings
from orchestra.pb import admissionregistration as admission

Policy = admission.ValidatingAdmissionPolicy

_AUDIT_ANNOTATIONS_MAX = 20
_AUDIT_VALUE_BYTES_MAX = 5 * 1024
_REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
_CEL_WORDS = [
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
    """The rules of policies."""

    update_needs_version = True
    status_metadata = ()
    columns = ("NAME", "VALIDATIONS", "PARAMKIND", "AGE")
    docs = ADMISSION_DOCS

    def set_defaults(self, obj: Policy) -> None:
        webhooks.default_if_unset(obj.spec, "failurePolicy", "Fail")
        if obj.spec.HasField("matchConstraints"):
            webhooks.set_resources_defaults(obj.spec.matchConstraints)

    def validate(self, found: Findings, obj: Policy) -> None:
        spec = obj.spec
        found.choice("spec", spec, "failurePolicy", webhooks.FAILURE_POLICIES)
        if spec.HasField("paramKind"):
            found.check_required("spec.paramKind.apiVersion", spec.paramKind.apiVersion, _api_version)
            found.check_required("spec.paramKind.kind", spec.paramKind.kind, kind_name)
        if present(found, "spec.matchConstraints", spec.HasField("matchConstraints")):
            webhooks.validate_match_resources(found, spec.matchConstraints, "spec.matchConstraints")
            present(found, "spec.matchConstraints.resourceRules", spec.matchConstraints.resourceRules)
        webhooks.validate_match_conditions(found, spec.matchConditions, "spec.matchConditions")
        for path, variable in each("spec.variables", spec.variables):
            found.check_required(f"{path}.name", variable.name, _identifier, "name is not specified")
            present(found, f"{path}.expression", variable.expression.strip(), "expression is not specified")
        for field in ("validations", "auditAnnotations"):
            detail = "validations or auditAnnotations must contain at least one item"
            present(found, f"spec.{field}", spec.validations or spec.auditAnnotations, detail)
        for path, validation in each("spec.validations", spec.validations):
            _validation(found, validation, path)
        _audit_annotations(found, obj)
        webhooks.validate_expressions(found, obj)

    def validate_status_update(self, found: Findings, new: Policy, old: Policy) -> None:
        validate_conditions(found, new.status.conditions, "status.conditions")
        warnings = new.status.typeChecking.expressionWarnings
        for path, warning in each("status.typeChecking.expressionWarnings", warnings):
            present(found, f"{path}.warning", warning.warning)
            present(found, f"{path}.fieldRef", warning.fieldRef.strip())

    def row(self, obj: Policy, now_ns: int) -> list[str]:
        kind = obj.spec.paramKind
        parameters = f"{kind.apiVersion}/{kind.kind}" if obj.spec.HasField("paramKind") else "<unset>"
        return [obj.metadata.name, str(len(obj.spec.validations)), parameters, age(obj.metadata, now_ns)]


def _api_version(text: str) -> str | None:
    group, _, version = text.rpartition("/")
    return (names.dns_subdomain(group) if group else None) or names.dns_1035_label(version)


def _identifier(text: str) -> str | None:
    is_valid = re.fullmatch("[_a-zA-Z][_a-zA-Z0-9]*", text) and text not in _CEL_WORDS
    return None if is_valid else "must be a valid CEL identifier"


def _validation(found: Findings, validation: admission.Validation, path: str) -> None:
    present(found, f"{path}.expression", validation.expression.strip(), "expression is not specified")
    for field in ("message", "messageExpression"):
        if getattr(validation, field).isspace():
            found.invalid(f"{path}.{field}", getattr(validation, field), "must be non-empty if specified")
    if "\n" in validation.message.strip():
        found.invalid(f"{path}.message", validation.message, "must not contain line breaks")
    found.choice(path, validation, "reason", _REASONS)


def _audit_annotations(found: Findings, policy: Policy) -> None:
    annotations = policy.spec.auditAnnotations
    if len(annotations) > _AUDIT_ANNOTATIONS_MAX:
        found.too_many("spec.auditAnnotations", len(annotations), _AUDIT_ANNOTATIONS_MAX)
    keys = set[str]()
    for path, annotation in each("spec.auditAnnotations", annotations):
        found.check(f"{path}.key", f"{policy.metadata.name}/{annotation.key}", names.qualified_name)
        found.unique(f"{path}.key", annotation.key, keys)
        value = annotation.valueExpression.strip()
        present(found, f"{path}.valueExpression", value, "valueExpression is not specified")
        if len(value.encode()) > _AUDIT_VALUE_BYTES_MAX:
            found.too_long(f"{path}.valueExpression", _AUDIT_VALUE_BYTES_MAX)


STRATEGY = PolicyStrategy()
