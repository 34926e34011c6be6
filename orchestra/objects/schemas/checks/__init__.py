"""Checks the schemas of a CustomResourceDefinition when it is written."""

import re
from collections.abc import Iterable
from typing import Final, TypeAlias

from orchestra.base.offloading import yield_to_loop_thread
from orchestra.objects.schemas.checks.costs import check_rules
from orchestra.objects.schemas.checks.defaults import check_defaults
from orchestra.objects.schemas.checks.structure import check_structure, is_installed
from orchestra.objects.schemas.embedded import embedded_violations
from orchestra.objects.schemas.field_paths import follow
from orchestra.objects.schemas.formats import format_check
from orchestra.objects.schemas.nodes import Node, compile_node, digest
from orchestra.objects.schemas.work_limit import Effort, TooManySteps
from orchestra.objects.validation.field_checks import check_not_empty, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import apiextensions

Version: TypeAlias = apiextensions.CustomResourceDefinitionVersion

# For all schemas of a definition. The largest ones of well-known charts take a twentieth of it.
STEPS_MAX: Final = 4_000_000
_SELECTABLE_MAX: Final = 8
_FORMATS_NAMED_MAX: Final = 20
# In a serialized schema: the type `string`, and the length of the format, which is the next field.
_FORMAT_OF_STRING: Final = re.compile(rb"\x2a\x06string\x32([\x01-\x7f])")


def check_schemas(errors: FieldErrors, versions: Iterable[Version], stored: Iterable[Version] = ()) -> None:
    """Checks the schema and the selectable fields of each version, unless a stored version has the same."""
    effort = Effort(STEPS_MAX)
    accepted = set(map(_essence, stored))
    # Holding the nodes lets later versions share their compiled rules.
    roots: list[Node] = []
    for path, version in with_paths("spec.versions", versions):
        at = f"{path}.schema.openAPIV3Schema"
        before = len(errors.violations)
        essence = _essence(version)
        if not check_not_empty(errors, at, version.schema.HasField("openAPIV3Schema")) or essence in accepted:
            continue
        props = version.schema.openAPIV3Schema
        try:
            if check_structure(errors, props, at, effort, has_status=version.subresources.HasField("status")):
                roots.append(root := compile_node(props))
                if not root.has_rules or (errors.compiles and is_installed("cel_expr_python")):
                    _values(errors, root, at, effort)
                _selectable_fields(errors, version, root, f"{path}.selectableFields")
        except TooManySteps:
            detail = f"checking the schemas takes more than {STEPS_MAX} steps"
            errors.forbidden(at, f"{detail}: use fewer or shorter rules, patterns and defaults")
            return
        if len(errors.violations) == before:
            accepted.add(essence)


def _values(errors: FieldErrors, root: Node, path: str, effort: Effort) -> None:
    before = len(errors.violations)
    if type(root.default) is dict:
        errors.extend(f"{path}.default", embedded_violations(root.default))
    if is_installed("re2"):
        check_defaults(errors, root, path, effort)
    if len(errors.violations) == before:
        check_rules(errors, root, path, effort)


def _essence(version: Version) -> tuple[object, ...]:
    """All of a version that its check depends on."""
    # Encoding a large schema keeps the interpreter's lock, and an update encodes several in a row.
    yield_to_loop_thread()
    selectable = (field.jsonPath for field in version.selectableFields)
    return digest(version.schema.openAPIV3Schema), version.subresources.HasField("status"), *selectable


def _selectable_fields(errors: FieldErrors, version: Version, root: Node, path: str) -> None:
    seen = set[str]()
    for item_path, selectable in with_paths(path, version.selectableFields):
        text = selectable.jsonPath
        at = f"{item_path}.jsonPath"
        if not check_not_empty(errors, at, text):
            continue
        try:
            steps, node = follow(root, text, brackets=False)
        except ValueError as problem:
            errors.invalid(at, text, f"is an invalid path: {problem}")
            continue
        if steps[0] == "metadata":
            errors.invalid(at, text, "must not point to fields in metadata")
        if node.type not in ("string", "boolean", "integer"):
            allowed = "Enum string fields and strings with formats are allowed."
            errors.invalid(at, text, f"must point to a field of type string, boolean or integer. {allowed}")
        errors.unique(at, text, seen)
    errors.max_items(path, len(seen), _SELECTABLE_MAX)


def unknown_formats(versions: Iterable[Version]) -> list[str]:
    """The formats of strings that nothing checks. It searches bytes, which is far quicker than a walk."""
    names: set[bytes] = set()
    for version in versions:
        data = version.schema.SerializeToString()
        names.update(data[at.end() : at.end() + at[1][0]] for at in _FORMAT_OF_STRING.finditer(data))
    texts = (name.decode(errors="replace") for name in names)
    return sorted(text for text in texts if format_check(text) is None)[:_FORMATS_NAMED_MAX]
