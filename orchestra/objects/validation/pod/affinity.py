"""Validates a pod's node affinity, pod (anti-)affinity and topology spread constraints."""

from collections import Counter

from orchestra.objects import names
from orchestra.objects.validation.metadata import validate_label_selector, validate_operator
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

_NODE_OPERATORS = ("In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt")
_WHEN_UNSATISFIABLE_ACTIONS = ("DoNotSchedule", "ScheduleAnyway")


def validate_affinity(errors: FieldErrors, affinity: core.Affinity, path: str) -> None:
    node = affinity.nodeAffinity
    node_path = f"{path}.nodeAffinity"
    if node.HasField("requiredDuringSchedulingIgnoredDuringExecution"):
        validate_node_selector(
            errors,
            node.requiredDuringSchedulingIgnoredDuringExecution,
            f"{node_path}.requiredDuringSchedulingIgnoredDuringExecution",
        )
    for index, preferred in enumerate(node.preferredDuringSchedulingIgnoredDuringExecution):
        term_path = f"{node_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]"
        _validate_weight(errors, preferred.weight, term_path)
        _validate_node_term(errors, preferred.preference, f"{term_path}.preference", is_required=False)
    for field, pods in (("podAffinity", affinity.podAffinity), ("podAntiAffinity", affinity.podAntiAffinity)):
        term_path = f"{path}.{field}"
        for index, pod_term in enumerate(pods.requiredDuringSchedulingIgnoredDuringExecution):
            _validate_pod_term(
                errors, pod_term, f"{term_path}.requiredDuringSchedulingIgnoredDuringExecution[{index}]"
            )
        for index, weighted in enumerate(pods.preferredDuringSchedulingIgnoredDuringExecution):
            item_path = f"{term_path}.preferredDuringSchedulingIgnoredDuringExecution[{index}]"
            _validate_weight(errors, weighted.weight, item_path)
            _validate_pod_term(errors, weighted.podAffinityTerm, f"{item_path}.podAffinityTerm")


def validate_node_selector(errors: FieldErrors, selector: core.NodeSelector, path: str) -> None:
    """Checks a node selector. A node matches if it matches any of the terms."""
    terms = f"{path}.nodeSelectorTerms"
    if not selector.nodeSelectorTerms:
        errors.required(terms, "must have at least one node selector term")
    for index, term in enumerate(selector.nodeSelectorTerms):
        _validate_node_term(errors, term, f"{terms}[{index}]", is_required=True)


def _validate_weight(errors: FieldErrors, weight: int, path: str) -> None:
    if not 1 <= weight <= 100:
        errors.invalid(f"{path}.weight", weight, "must be in the range 1-100")


def _validate_node_term(
    errors: FieldErrors, term: core.NodeSelectorTerm, path: str, *, is_required: bool
) -> None:
    """Checks a node selector term. As in Kubernetes, only a required term needs valid label values."""
    for index, expression in enumerate(term.matchExpressions):
        item_path = f"{path}.matchExpressions[{index}]"
        _validate_requirement(errors, expression, item_path)
        if is_required:
            for number, value in enumerate(expression.values):
                errors.check(f"{item_path}.values[{number}]", value, names.label_value)
    for index, field in enumerate(term.matchFields):
        item_path = f"{path}.matchFields[{index}]"
        if not _validate_requirement(errors, field, item_path):
            continue
        if field.key != "metadata.name":
            errors.invalid(f"{item_path}.key", field.key, "not a valid field selector key")
        if field.operator not in ("In", "NotIn"):
            errors.invalid(f"{item_path}.operator", field.operator, "not a valid selector operator")
        elif len(field.values) > 1:
            errors.required(f"{item_path}.values", "must be only one value for node field selector")
        for number, value in enumerate(field.values):
            errors.check(f"{item_path}.values[{number}]", value, names.dns_subdomain)


def _validate_requirement(errors: FieldErrors, requirement: core.NodeSelectorRequirement, path: str) -> bool:
    """Checks the key, and that the values suit the operator. Returns whether the requirement is valid."""
    before = len(errors.violations)
    operator = requirement.operator
    values = requirement.values
    errors.check(f"{path}.key", requirement.key, names.qualified_name)
    validate_operator(errors, operator, values, path, _NODE_OPERATORS)
    if operator in ("Gt", "Lt") and len(values) != 1:
        errors.required(f"{path}.values", "must be a single integer when `operator` is 'Lt' or 'Gt'")
    return len(errors.violations) == before


def _validate_pod_term(errors: FieldErrors, term: core.PodAffinityTerm, path: str) -> None:
    errors.check_required(
        f"{path}.topologyKey", term.topologyKey, names.qualified_name, detail="can not be empty"
    )
    validate_label_selector(errors, term.labelSelector, f"{path}.labelSelector")
    validate_label_selector(errors, term.namespaceSelector, f"{path}.namespaceSelector")
    for index, namespace in enumerate(term.namespaces):
        namespace_path = f"{path}.namespaces[{index}]"
        errors.with_kubernetes_path(namespace_path, f"{path}.namespace").check(
            namespace_path, namespace, names.dns_label
        )
    _validate_label_keys(errors, term, path, "matchLabelKeys")
    _validate_label_keys(errors, term, path, "mismatchLabelKeys")
    mismatch_keys = set(term.mismatchLabelKeys)
    for index, key in enumerate(term.matchLabelKeys):
        if key in mismatch_keys:
            why = "exists in both matchLabelKeys and mismatchLabelKeys"
            errors.invalid(f"{path}.matchLabelKeys[{index}]", key, why)


def _validate_label_keys(
    errors: FieldErrors, term: core.PodAffinityTerm | core.TopologySpreadConstraint, path: str, field: str
) -> None:
    """Checks `field`, which is matchLabelKeys or mismatchLabelKeys.

    A user must not put a key in both matchLabelKeys and labelSelector. But when the API server creates a pod,
    it merges matchLabelKeys into the selector before validation. So a key is an error only if the selector
    has it more than once.
    """
    keys = getattr(term, field)
    selector = term.labelSelector
    if keys and not term.HasField("labelSelector"):
        errors.forbidden(f"{path}.{field}", "must not be specified when labelSelector is not set")
        return
    selector_keys = Counter(each.key for each in selector.matchExpressions)
    selector_keys.update(list(selector.matchLabels))
    for index, key in enumerate(keys):
        errors.check(f"{path}.{field}[{index}]", key, names.qualified_name)
        if field == "matchLabelKeys" and selector_keys[key] > 1:
            errors.invalid(f"{path}.{field}[{index}]", key, "exists in both matchLabelKeys and labelSelector")


def validate_spread_constraints(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks the topologySpreadConstraints of the pod spec at `path`."""
    seen = set[tuple[str, str]]()
    for index, constraint in enumerate(spec.topologySpreadConstraints):
        item_path = f"{path}.topologySpreadConstraints[{index}]"
        if constraint.maxSkew <= 0:
            errors.invalid(f"{item_path}.maxSkew", constraint.maxSkew, "must be greater than zero")
        if not constraint.topologyKey:
            errors.required(f"{item_path}.topologyKey", "can not be empty")
        if constraint.whenUnsatisfiable not in _WHEN_UNSATISFIABLE_ACTIONS:
            errors.not_supported(
                f"{item_path}.whenUnsatisfiable", constraint.whenUnsatisfiable, _WHEN_UNSATISFIABLE_ACTIONS
            )
        for field in ("nodeAffinityPolicy", "nodeTaintsPolicy"):
            errors.one_of_if_set(item_path, constraint, field, ("Honor", "Ignore"))
        _validate_label_keys(errors, constraint, item_path, "matchLabelKeys")
        key = (constraint.topologyKey, constraint.whenUnsatisfiable)
        if key in seen:
            kubernetes_path = item_path + ".{topologyKey, whenUnsatisfiable}"
            errors.with_kubernetes_path(item_path, kubernetes_path).duplicate(
                item_path, f"{{{key[0]}, {key[1]}}}"
            )
        seen.add(key)
        if constraint.HasField("minDomains"):
            if constraint.minDomains <= 0:
                errors.invalid(f"{item_path}.minDomains", constraint.minDomains, "must be greater than zero")
            if constraint.whenUnsatisfiable != "DoNotSchedule":
                errors.invalid(
                    f"{item_path}.minDomains",
                    constraint.minDomains,
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule",
                )
        validate_label_selector(errors, constraint.labelSelector, f"{item_path}.labelSelector")
