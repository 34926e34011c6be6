"""Validates the schemas of a CustomResourceDefinition when it is written.

Start at `check_schemas`. The work is limited by a budget of steps.
"""

import re
from collections.abc import Iterable
from typing import Final, TypeAlias

from orchestra.base.offloading import yield_to_loop_thread
from orchestra.objects.schemas.checks.costs import check_rules
from orchestra.objects.schemas.checks.defaults import check_defaults
from orchestra.objects.schemas.checks.structure import check_structure, is_installed
from orchestra.objects.schemas.embedded import embedded_violations
from orchestra.objects.schemas.field_paths import resolve_field_path
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import SchemaNode, compile_node, digest
from orchestra.objects.schemas.work_limit import TooManySteps, ValidationBudget
from orchestra.objects.validation.field_checks import check_not_empty, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apiextensions

Version: TypeAlias = apiextensions.CustomResourceDefinitionVersion

# The budget for all schemas of one definition. The largest ones in well-known Helm charts use 5% of it.
STEPS_MAX: Final = 4_000_000
_SELECTABLE_MAX: Final = 8
_FORMATS_REPORTED_MAX: Final = 20
# Matches two adjacent fields in the protobuf encoding of a JSONSchemaProps: `type` (tag 0x2a) with the value
# "string", and the start of `format` (tag 0x32). The group captures the length byte of the format's name.
_FORMAT_OF_STRING: Final = re.compile(rb"\x2a\x06string\x32([\x01-\x7f])")


def check_schemas(errors: FieldErrors, versions: Iterable[Version], stored: Iterable[Version] = ()) -> None:
    """Checks the schema and the selectable fields of each version, unless they equal a `stored` version's.

    For an update, `stored` has the versions of the old definition.
    """
    budget = ValidationBudget(STEPS_MAX)
    valid_fingerprints = set(map(_fingerprint, stored))
    # `compile_node` caches nodes by weak references. This list keeps them alive, so that later versions share
    # them and their compiled rules.
    roots: list[SchemaNode] = []
    for path, version in with_paths("spec.versions", versions):
        schema_path = f"{path}.schema.openAPIV3Schema"
        errors_before = len(errors.violations)
        fingerprint = _fingerprint(version)
        has_schema = check_not_empty(errors, schema_path, version.schema.HasField("openAPIV3Schema"))
        if not has_schema or fingerprint in valid_fingerprints:
            continue
        props = version.schema.openAPIV3Schema
        try:
            is_structural = check_structure(
                errors, props, schema_path, budget, has_status=version.subresources.HasField("status")
            )
            if is_structural:
                root = compile_node(props)
                roots.append(root)
                # The CLI also runs this code, to check a manifest before sending it. It leaves CEL rules to
                # the server (`errors.compiles` is false), and patterns too unless it has RE2.
                if errors.compiles or not root.has_rules:
                    _check_defaults_and_rules(errors, root, schema_path, budget)
                _check_selectable_fields(errors, version, root, f"{path}.selectableFields")
        except TooManySteps:
            detail = f"checking the schemas takes more than {STEPS_MAX} steps"
            errors.forbidden(schema_path, f"{detail}: use fewer or shorter rules, patterns and defaults")
            return
        if len(errors.violations) == errors_before:
            valid_fingerprints.add(fingerprint)


def _check_defaults_and_rules(
    errors: FieldErrors, root: SchemaNode, path: str, budget: ValidationBudget
) -> None:
    errors_before = len(errors.violations)
    if type(root.default) is dict:
        # The default of the root is a whole object, so its apiVersion, kind and metadata must be valid.
        errors.extend(f"{path}.default", embedded_violations(root.default))
    if errors.compiles or is_installed("re2"):
        check_defaults(errors, root, path, budget)
    if len(errors.violations) == errors_before:
        check_rules(errors, root, path, budget)


def _fingerprint(version: Version) -> tuple[object, ...]:
    """Returns everything in a version that affects the result of its check."""
    # Serializing a large schema holds the GIL, and an update serializes several in a row. So a worker thread
    # pauses here to let the event loop's thread run.
    yield_to_loop_thread()
    selectable = (field.jsonPath for field in version.selectableFields)
    return digest(version.schema.openAPIV3Schema), version.subresources.HasField("status"), *selectable


def _check_selectable_fields(errors: FieldErrors, version: Version, root: SchemaNode, path: str) -> None:
    seen = set[str]()
    for item_path, selectable in with_paths(path, version.selectableFields):
        text = selectable.jsonPath
        json_path_field = f"{item_path}.jsonPath"
        if not check_not_empty(errors, json_path_field, text):
            continue
        try:
            # The syntax `['name']` is not allowed here.
            field_names, node = resolve_field_path(root, text, brackets=False)
        except ValueError as problem:
            errors.invalid(json_path_field, text, f"is an invalid path: {problem}")
            continue
        if field_names[0] == "metadata":
            errors.invalid(json_path_field, text, "must not point to fields in metadata")
        if node.type not in ("string", "boolean", "integer"):
            allowed = "Enum string fields and strings with formats are allowed."
            errors.invalid(
                json_path_field, text, f"must point to a field of type string, boolean or integer. {allowed}"
            )
        errors.unique(json_path_field, text, seen)
    errors.max_items(path, len(seen), _SELECTABLE_MAX)


def unknown_formats(versions: Iterable[Version]) -> list[str]:
    """Returns the string formats that the schemas use but that are not validated, for a warning.

    It searches the serialized schemas, which is much faster than walking them.
    """
    names: set[bytes] = set()
    for version in versions:
        data = version.schema.SerializeToString()
        for match in _FORMAT_OF_STRING.finditer(data):
            length = match[1][0]
            names.add(data[match.end() : match.end() + length])
    texts = (name.decode(errors="replace") for name in names)
    return sorted(text for text in texts if format_check(text) is None)[:_FORMATS_REPORTED_MAX]
