"""The strategy for FlowSchema."""

from collections.abc import Sequence
from typing import Any

from orchestra.objects import names
from orchestra.objects.docs.flow_control import FLOW_CONTROL_DOCS
from orchestra.objects.policies.flow_defaults import DEFAULT_FLOW_SCHEMAS, MANDATORY
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    check_wildcard_list,
    validate_condition_types,
    with_paths,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import flowcontrol

_PRECEDENCE_MAX = 10_000
_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")
# Maps each kind of subject to the field that must be set for it.
_SUBJECT_FIELDS = {"Group": "group", "ServiceAccount": "serviceAccount", "User": "user"}


class FlowSchemaStrategy(Strategy[flowcontrol.FlowSchema]):
    metadata_writable_via_status = ()
    columns = ("NAME", "PRIORITYLEVEL", "MATCHINGPRECEDENCE", "DISTINGUISHERMETHOD", "AGE", "MISSINGPL")
    docs = FLOW_CONTROL_DOCS

    def set_defaults(self, obj: flowcontrol.FlowSchema) -> None:
        obj.spec.matchingPrecedence = obj.spec.matchingPrecedence or 1000

    def validate(self, errors: FieldErrors, obj: flowcontrol.FlowSchema) -> None:
        from orchestra.objects.codec.zero_values import same

        spec = obj.spec
        path = "spec.matchingPrecedence"
        if spec.matchingPrecedence <= 0:
            errors.invalid(path, spec.matchingPrecedence, "must be a positive value")
        elif spec.matchingPrecedence > _PRECEDENCE_MAX:
            errors.invalid(path, spec.matchingPrecedence, f"must not be greater than {_PRECEDENCE_MAX}")
        elif spec.matchingPrecedence == 1 and obj.metadata.name != "exempt":
            errors.invalid(path, 1, "only the schema named 'exempt' may have matchingPrecedence 1")
        if spec.HasField("distinguisherMethod"):
            check_supported(
                errors,
                "spec.distinguisherMethod.type",
                spec.distinguisherMethod.type,
                ("ByNamespace", "ByUser"),
            )
        level = spec.priorityLevelConfiguration.name
        errors.check_required(
            "spec.priorityLevelConfiguration.name",
            level,
            names.dns_subdomain,
            "must reference a priority level",
        )
        for path, rule in with_paths("spec.rules", spec.rules):
            _validate_rule(errors, rule, path)
        name = obj.metadata.name
        # The mandatory FlowSchemas, `exempt` and `catch-all`, must keep their built-in spec.
        if name in MANDATORY and not same(spec, DEFAULT_FLOW_SCHEMAS[name].spec):
            errors.invalid("spec", spec, f"spec of '{name}' must equal the fixed value")

    def validate_status_update(
        self, errors: FieldErrors, new: flowcontrol.FlowSchema, old: flowcontrol.FlowSchema
    ) -> None:
        validate_condition_types(errors, new.status.conditions)

    def table_row(self, obj: flowcontrol.FlowSchema, now_ns: int) -> list[str]:
        return [
            obj.metadata.name,
            obj.spec.priorityLevelConfiguration.name,
            str(obj.spec.matchingPrecedence),
            obj.spec.distinguisherMethod.type or "<none>",
            age(obj.metadata, now_ns),
            # MISSINGPL: whether the referenced priority level is missing.
            next(
                (condition.status for condition in obj.status.conditions if condition.type == "Dangling"), "?"
            ),
        ]


def _validate_rule(errors: FieldErrors, rule: flowcontrol.PolicyRulesWithSubjects, path: str) -> None:
    check_not_empty(errors, f"{path}.subjects", rule.subjects, "subjects must contain at least one value")
    for item_path, subject in with_paths(f"{path}.subjects", rule.subjects):
        _validate_subject(errors, subject, item_path)
    detail = "at least one of resourceRules and nonResourceRules has to be non-empty"
    check_not_empty(errors, path, rule.resourceRules or rule.nonResourceRules, detail)
    for item_path, resource_rule in with_paths(f"{path}.resourceRules", rule.resourceRules):
        _validate_verbs(errors, resource_rule.verbs, f"{item_path}.verbs")
        check_wildcard_list(errors, f"{item_path}.apiGroups", resource_rule.apiGroups, what="api groups")
        check_wildcard_list(errors, f"{item_path}.resources", resource_rule.resources, what="resources")
        detail = "resource rules that are not cluster scoped must supply at least one namespace"
        if (resource_rule.namespaces or not resource_rule.clusterScope) and check_wildcard_list(
            errors, f"{item_path}.namespaces", resource_rule.namespaces, what="namespaces", detail=detail
        ):
            for name_path, name in with_paths(f"{item_path}.namespaces", resource_rule.namespaces):
                errors.with_kubernetes_path(name_path, f"{item_path}.namespace").check(
                    name_path, name, names.dns_label
                )
    for item_path, url_rule in with_paths(f"{path}.nonResourceRules", rule.nonResourceRules):
        _validate_verbs(errors, url_rule.verbs, f"{item_path}.verbs")
        if check_wildcard_list(
            errors, f"{item_path}.nonResourceURLs", url_rule.nonResourceURLs, what="non-resource URLs"
        ):
            for url_path, url in with_paths(f"{item_path}.nonResourceURLs", url_rule.nonResourceURLs):
                errors.check(url_path, url, _url_problem)


def _validate_subject(errors: FieldErrors, subject: Any, path: str) -> None:
    if not check_supported(errors, f"{path}.kind", subject.kind, tuple(_SUBJECT_FIELDS)):
        return
    for kind, field in _SUBJECT_FIELDS.items():
        item_path = f"{path}.{field}"
        if kind != subject.kind:
            if subject.HasField(field):
                errors.forbidden(item_path, f"{field} is forbidden when subject kind is not '{kind}'")
        elif check_not_empty(
            errors, item_path, subject.HasField(field), f"{field} is required when subject kind is '{kind}'"
        ):
            member = getattr(subject, field)
            check_not_empty(errors, f"{item_path}.name", member.name)
            if kind == "ServiceAccount":
                if member.name not in ("", "*"):
                    errors.check(f"{item_path}.name", member.name, names.dns_subdomain)
                errors.check_required(f"{item_path}.namespace", member.namespace, names.dns_label)


def _validate_verbs(errors: FieldErrors, verbs: Sequence[str], path: str) -> None:
    if check_wildcard_list(errors, path, verbs, what="verbs", detail="verbs must contain at least one value"):
        for verb in verbs:
            check_supported(errors, path, verb, _VERBS)


def _url_problem(text: str) -> str | None:
    if not text.startswith("/"):
        return "must start with slash"
    if " " in text:
        return "must not contain white-space"
    if "//" in text:
        return "must not contain double slash"
    return "wildcard can only do suffix matching" if "*" in text.removesuffix("/*") else None


STRATEGY = FlowSchemaStrategy()
