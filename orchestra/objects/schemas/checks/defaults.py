"""Checks that each default of a schema is pruned, and valid against the schema and its rules."""

from typing import Any

from orchestra.base.errors import Violation
from orchestra.objects.codec.problems import UNKNOWN, Path
from orchestra.objects.schemas.correlation import ABSENT, Comparison
from orchestra.objects.schemas.embedded import OWN_FIELDS, embedded_violations
from orchestra.objects.schemas.faults import violations_of
from orchestra.objects.schemas.nodes import Node
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.pruning import Pruner
from orchestra.objects.schemas.rules import RuleRunner
from orchestra.objects.schemas.validating import Validator
from orchestra.objects.schemas.values import normalized
from orchestra.objects.schemas.work_limit import Effort
from orchestra.objects.validation.violations import FieldErrors

_LINK = (None, "default")


def check_defaults(errors: FieldErrors, node: Node, path: str, effort: Effort, inside: Path = ()) -> None:
    """Checks the defaults of a node and below it. As in Kubernetes, those of a map's values are left out.

    inside: the way to the node from the embedded resource whose apiVersion, kind or metadata it is part of.
    """
    if node.default is not None:
        effort.spend(20 + 4 * node.default_weight)
        before = len(errors.violations)
        if inside:
            _in_metadata(errors, node.default, f"{path}.default", inside)
        else:
            _pruned(errors, node, path)
        if len(errors.violations) == before:
            errors.extend(path, _violations(node, effort))
    if not node.has_defaults:
        return
    if node.items is not None:
        check_defaults(errors, node.items, f"{path}.items", effort, inside and (*inside, 0))
    for name, child in node.defaulted:
        is_own = inside or (node.embedded and name in OWN_FIELDS)
        check_defaults(errors, child, property_path(path, name), effort, (*inside, name) if is_own else ())


def _in_metadata(errors: FieldErrors, default: Any, path: str, inside: Path) -> None:
    whole = default
    for step in reversed(inside):
        whole = [whole] if isinstance(step, int) else {step: whole}
    if wrong := embedded_violations({"apiVersion": "v1", "kind": "Any", **whole}):
        errors.invalid(path, default, f"must result in valid metadata: {wrong[0]}")


def _pruned(errors: FieldErrors, node: Node, path: str) -> None:
    pruner = Pruner(quiet=False)
    copy = normalized(node.default)
    if type(copy) is dict:
        pruner.fields(node, copy, _LINK, node.preserves, node.embedded)
    elif type(copy) is list:
        pruner.items(node, copy, _LINK, node.preserves)
    unknown = [
        one for one in pruner.problems if one.reason == UNKNOWN and not _is_in_metadata(node, one.path)
    ]
    if unknown:
        errors.invalid(
            f"{path}.default", node.default, f"must not have unknown fields ({unknown[0].violation()})"
        )


def _is_in_metadata(node: Node | None, path: Path) -> bool:
    """Whether a path in a default leads into the metadata of an embedded resource."""
    for step in path[1:]:
        if node is None or (node.embedded and step == "metadata"):
            return node is not None
        node = node.items if isinstance(step, int) else node.child(step)
    return False


def _violations(node: Node, effort: Effort) -> list[Violation]:
    """The faults of a default, as a new value and as an unchanged one. Their paths start with `default`."""
    walk = Validator(effort, Comparison())
    walk.check(node, node.default, _LINK)
    if walk.embedded or walk.faults or not node.has_rules:
        return walk.embedded or violations_of(walk.faults)
    runner = RuleRunner(effort, Comparison())
    for old in (node.default, ABSENT):
        runner.run(node, node.default, _LINK, old)
    return violations_of((*runner.faults, *runner.excused))
