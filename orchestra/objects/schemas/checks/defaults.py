"""Checks the `default` values in the schema of a CustomResourceDefinition, when that is created or updated.

A default must have no unknown fields, and must satisfy its own schema and CEL rules.
"""

from typing import Any

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import UNKNOWN, Path
from orchestra.objects.schemas.correlation import ABSENT, ChangeDetector
from orchestra.objects.schemas.embedded import RESOURCE_META_FIELDS, embedded_violations
from orchestra.objects.schemas.faults import violations_of
from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.pruning import Pruner
from orchestra.objects.schemas.rules import RuleRunner
from orchestra.objects.schemas.validating import Validator
from orchestra.objects.schemas.values import normalized
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.objects.validation.violations import FieldErrors

# The field path `default`, as the linked list (parent's path, last key) that validation and pruning take as
# their starting point. None is the empty path. The type `Path`, in contrast, is a flat tuple of keys.
_DEFAULT_PATH = (None, "default")


def check_defaults(
    errors: FieldErrors, node: SchemaNode, path: str, budget: ValidationBudget, metadata_path: Path = ()
) -> None:
    """Checks the defaults of a node and its descendants. As in Kubernetes, it skips additionalProperties.

    If the node is in the apiVersion, kind or metadata of an embedded resource, `metadata_path` is its path
    from that resource. Otherwise it is empty.
    """
    if node.default is not None:
        # A rough cost of the checks below.
        budget.spend(steps=20 + 4 * node.default_weight)
        errors_before = len(errors.violations)
        if metadata_path:
            _check_metadata_default(errors, node.default, f"{path}.default", metadata_path)
        else:
            _check_no_unknown_fields(errors, node, path)
        if len(errors.violations) == errors_before:
            errors.extend(path, _validate_default(node, budget))
    if not node.has_defaults:
        return
    if node.items is not None:
        check_defaults(
            errors, node.items, f"{path}.items", budget, (*metadata_path, 0) if metadata_path else ()
        )
    for name, child in node.properties_with_defaults:
        is_in_metadata = metadata_path or (node.is_embedded_resource and name in RESOURCE_META_FIELDS)
        check_defaults(
            errors, child, property_path(path, name), budget, (*metadata_path, name) if is_in_metadata else ()
        )


def _check_metadata_default(errors: FieldErrors, default: Any, path: str, metadata_path: Path) -> None:
    """Checks a default in an embedded resource's metadata, by validating a minimal resource that has it."""
    resource = default
    for key in reversed(metadata_path):
        resource = [resource] if isinstance(key, int) else {key: resource}
    if violations := embedded_violations({"apiVersion": "v1", "kind": "Any", **resource}):
        errors.invalid(path, default, f"must result in valid metadata: {violations[0]}")


def _check_no_unknown_fields(errors: FieldErrors, node: SchemaNode, path: str) -> None:
    pruner = Pruner(quiet=False)
    # `normalized` returns a deep copy, so that pruning leaves the default itself unchanged.
    copy = normalized(node.default)
    keep_unknown = node.preserves_unknown  # x-kubernetes-preserve-unknown-fields
    if type(copy) is dict:
        pruner.prune_object(node, copy, _DEFAULT_PATH, keep_unknown, is_resource=node.is_embedded_resource)
    elif type(copy) is list:
        pruner.prune_list(node, copy, _DEFAULT_PATH, keep_unknown)
    unknown = [
        problem
        for problem in pruner.problems
        if problem.reason == UNKNOWN and not _is_in_metadata(node, problem.path)
    ]
    if unknown:
        errors.invalid(
            f"{path}.default", node.default, f"must not have unknown fields ({unknown[0].violation()})"
        )


def _is_in_metadata(node: SchemaNode | None, path: Path) -> bool:
    """Whether a path in a default leads into the metadata of an embedded resource.

    `path` is a flat tuple of keys and list indexes, of which the first is "default".
    """
    for key in path[1:]:
        if node is None or (node.is_embedded_resource and key == "metadata"):
            return node is not None
        node = node.items if isinstance(key, int) else node.child(key)
    return False


def _validate_default(node: SchemaNode, budget: ValidationBudget) -> list[Violation]:
    """Validates a default, both as a new value and as an unchanged one. The paths start with `default`."""
    validator = Validator(budget, ChangeDetector())
    validator.check(node, node.default, _DEFAULT_PATH)
    if validator.embedded_errors or validator.faults or not node.has_rules:
        return validator.embedded_errors or violations_of(validator.faults)
    runner = RuleRunner(budget, ChangeDetector())
    # The old value is first the default itself, and then missing, as in a create.
    for old in (node.default, ABSENT):
        runner.run(node, node.default, _DEFAULT_PATH, old)
    # A failure in `ratcheted` is tolerated in an update, but not in a default.
    return violations_of((*runner.faults, *runner.ratcheted))
