"""Checks the apiVersion, kind and metadata of a Kubernetes object that is embedded in a custom resource.

A schema marks such a value with `x-kubernetes-embedded-resource`, for example a template of a Pod.
"""

from typing import Any, Final

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.codec import FieldProblem, decode, to_json
from orchestra.objects.validation.field_checks import kind_name_problem
from orchestra.objects.validation.metadata import (
    validate_annotations,
    validate_finalizer_syntax,
    validate_labels,
    validate_owner_references,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import meta

# The fields that every Kubernetes object has, whether or not its schema lists them.
RESOURCE_META_FIELDS: Final = frozenset(("apiVersion", "kind", "metadata"))


def read_metadata(value: Any, *, strict: bool) -> tuple[dict[str, Any], tuple[FieldProblem, ...]]:
    """Returns metadata without its unknown and malformed fields, and the problems that were found.

    A malformed field is always a problem. An unknown field is one only with `strict`.
    """
    decoded = decode(meta.ObjectMeta, {} if value is None else value, strict=strict)
    return {key: item for key, item in to_json(decoded.message).items() if item is not None}, decoded.problems


def embedded_violations(value: dict[str, Any]) -> list[Violation]:
    """Validates the apiVersion, kind and metadata. The paths are relative to the embedded object."""
    errors = FieldErrors()
    for key, problem_of in (("apiVersion", _api_version_problem), ("kind", kind_name_problem)):
        if key not in value:
            errors.required(key)
        elif not isinstance(value[key], str):
            errors.invalid(key, value[key], "must be a string")
        elif not value[key]:
            errors.invalid(key, "", "must not be empty")
        else:
            errors.check(key, value[key], problem_of)
    if value.get("metadata"):
        decoded = decode(meta.ObjectMeta, value["metadata"], strict=False)
        errors.violations.extend(problem.violation(prefix="metadata") for problem in decoded.problems)
        _validate_metadata(errors, decoded.message)
    return errors.violations


def _api_version_problem(text: str) -> str | None:
    return f"unexpected GroupVersion string: {text[:128]}" if text.count("/") > 1 else None


def _validate_metadata(errors: FieldErrors, metadata: meta.ObjectMeta) -> None:
    errors.check("metadata.name", metadata.name, names.path_segment)
    # "." and ".." are invalid as names, but fine as prefixes, to which a random suffix is added.
    if metadata.generateName not in (".", ".."):
        errors.check("metadata.generateName", metadata.generateName, names.path_segment)
    if metadata.namespace:
        errors.check("metadata.namespace", metadata.namespace, names.dns_label)
    errors.at_least("metadata.generation", metadata.generation, 0)
    validate_labels(errors, metadata.labels, "metadata.labels")
    validate_annotations(errors, metadata.annotations, "metadata.annotations")
    validate_owner_references(errors, metadata, "metadata.ownerReferences")
    for index, finalizer in enumerate(metadata.finalizers):
        validate_finalizer_syntax(errors, finalizer, "metadata.finalizers", index)
