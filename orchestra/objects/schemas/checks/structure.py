"""Checks that a schema is structural: it gives every field a type outside of allOf, anyOf, oneOf and not."""

from collections.abc import Iterator
from functools import cache
from importlib.util import find_spec
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.codec.json_schema import DEPTH_MAX, TOO_DEEP
from orchestra.objects.schemas.checks.keywords import check_keyword, needs
from orchestra.objects.schemas.embedded import OWN_FIELDS
from orchestra.objects.schemas.nodes import Props
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.work_limit import Effort
from orchestra.objects.validation.field_checks import with_paths
from orchestra.objects.validation.violations import FieldErrors

# What only the schema of a field itself may say, and what it must be in an alternative.
_STRUCTURE: Final = {
    "type": "empty",
    "description": "empty",
    "title": "empty",
    "default": "undefined",
    "nullable": "false",
    "additionalProperties": "undefined",
    "x-kubernetes-preserve-unknown-fields": "false",
    "x-kubernetes-embedded-resource": "false",
    "x-kubernetes-int-or-string": "false",
    "x-kubernetes-list-map-keys": "empty",
    "x-kubernetes-list-type": "undefined",
    "x-kubernetes-map-type": "undefined",
    "x-kubernetes-validations": "empty",
}
# What the root cannot say if the status is written on its own, because it would tie the status to the rest.
_WHOLE: Final = (
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "allOf",
    "oneOf",
    "anyOf",
    "not",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-map-type",
)
_INT_OR_STRING: Final = [Props(type="integer"), Props(type="string")]
_STEPS_PER_SCHEMA: Final = 20
_BYTES_PER_STEP: Final = 20


def check_structure(errors: FieldErrors, root: Props, path: str, effort: Effort, *, has_status: bool) -> bool:
    """Checks all of a version's schema but its defaults and rules. Returns whether it is sound."""
    effort.spend(root.ByteSize() // _BYTES_PER_STEP)
    own = FieldErrors()
    if has_status and (whole := [word for word in _keywords(root) if word in _WHOLE]):
        own.invalid(
            path, whole[0], "is not allowed at the root of the schema if the status subresource is enabled"
        )
    if root.nullable:
        own.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    if root.HasField("additionalProperties"):
        own.forbidden(f"{path}.additionalProperties", "must not be used at the root")
    if root.type not in ("", "object"):
        own.invalid(f"{path}.type", root.type, "must be object at the root")
    _whole_object(own, root, path)
    if "metadata" in root.properties:
        metadata = root.properties["metadata"]
        words = _keywords(metadata).keys() - {"type", "properties", "default", "example", "externalDocs"}
        if words or {*metadata.properties} - {"name", "generateName"}:
            detail = "must not specify anything other than name and generateName"
            own.forbidden(f"{path}.properties[metadata]", f"{detail}, but metadata is implicitly specified")
    _Walk(own, effort).field(root, path, "at the root", 1)
    if not own.violations:
        _complete(own, root, path, root, path)
    errors.extend("", own.violations)
    return not own.violations


@cache
def is_installed(library: str) -> bool:
    """Whether a library is there. Without it a command line leaves some checks to the master."""
    return find_spec(library) is not None


def _keywords(schema: Props) -> dict[str, Any]:
    return {field.json_name: value for field, value in schema.ListFields()}


class _Walk:
    """One walk over a schema. A depth is counted in protobuf's messages."""

    def __init__(self, errors: FieldErrors, effort: Effort) -> None:
        self._errors = errors
        self._effort = effort
        self._patterns: dict[str, str] = {}

    def field(
        self, schema: Props, path: str, where: str, depth: int, *, in_own: bool = False, no_default: str = ""
    ) -> None:
        """Checks the schema of a field, and all below it.

        in_own: it is part of an object's apiVersion, kind or metadata.
        no_default: why it cannot have a default.
        """
        found = self._errors
        words = self._any_schema(schema, path, depth)
        if words is None:
            return
        _typed(found, schema, words, path, where)
        is_embedded = "x-kubernetes-embedded-resource" in words
        if is_embedded and in_own:
            found.forbidden(
                f"{path}.x-kubernetes-embedded-resource", "must not be used inside of resource meta"
            )
        if no_default and "default" in words:
            found.forbidden(f"{path}.default", f"must not be set {no_default}")
        if "items" in words and schema.items.HasField("schema"):
            at = f"{path}.items"
            where = "for specified array items"
            self.field(schema.items.schema, at, where, depth + 2, in_own=in_own, no_default=no_default)
        where = "for specified object fields"
        for name in sorted(words.get("properties", ())):
            is_own = (depth == 1 or is_embedded) and name in OWN_FIELDS
            why = f"in top-level {name}" if is_own and depth == 1 else no_default
            at = property_path(path, name)
            self.field(schema.properties[name], at, where, depth + 2, in_own=in_own or is_own, no_default=why)
        if "additionalProperties" in words and schema.additionalProperties.HasField("schema"):
            why = "inside additionalProperties applying to object metadata" if in_own else no_default
            at = f"{path}.additionalProperties"
            self.field(
                schema.additionalProperties.schema, at, where, depth + 2, in_own=in_own, no_default=why
            )
        for at, alternative in _alternatives(words, path, may_name_types=True):
            self._alternative(alternative, at, depth + 1)

    def _alternative(self, schema: Props, path: str, depth: int) -> None:
        """Checks a schema that only restricts the values of a field."""
        words = self._any_schema(schema, path, depth)
        if words is None:
            return
        more = schema.additionalProperties
        for word in words:
            if word in _STRUCTURE and (
                word != "additionalProperties" or more.allows or more.HasField("schema")
            ):
                self._errors.forbidden(f"{path}.{word}", f"must be {_STRUCTURE[word]} to be structural")
        if "metadata" in schema.properties:
            self._errors.forbidden(
                f"{path}.properties[metadata]", "must not be specified in a nested context"
            )
        if schema.items.HasField("schema"):
            self._alternative(schema.items.schema, f"{path}.items", depth + 2)
        for name in sorted(schema.properties):
            self._alternative(schema.properties[name], property_path(path, name), depth + 2)
        for at, alternative in _alternatives(words, path, may_name_types=False):
            self._alternative(alternative, at, depth + 1)

    def _any_schema(self, schema: Props, path: str, depth: int) -> dict[str, Any] | None:
        """Checks the keywords of one schema, and returns them. None: it is too deep to go on."""
        if depth > DEPTH_MAX:
            self._errors.forbidden(path, TOO_DEEP)
            return None
        words = _keywords(schema)
        listed = len(words.get("enum", ())) + len(words.get("x-kubernetes-validations", ()))
        self._effort.spend(_STEPS_PER_SCHEMA + 8 * listed)
        for word, value in words.items():
            check_keyword(self._errors, schema, path, word, value)
        if "pattern" in words and is_installed("re2") and (problem := self._pattern_problem(schema.pattern)):
            detail = f"must be a valid regular expression, but isn't: {problem}"
            self._errors.invalid(f"{path}.pattern", schema.pattern, detail)
        return words

    def _pattern_problem(self, pattern: str) -> str:
        if pattern not in self._patterns:
            try:
                patterns.compiled(pattern, self._effort.compile)
                self._patterns[pattern] = ""
            except patterns.PatternError as problem:
                self._patterns[pattern] = str(problem)
        return self._patterns[pattern]


def _alternatives(words: dict[str, Any], path: str, *, may_name_types: bool) -> Iterator[tuple[str, Props]]:
    """The schemas under allOf, anyOf, oneOf and not, without the anyOf that says `an integer or a string`."""
    for word in ("allOf", "anyOf", "oneOf"):
        items = list(words.get(word, ()))
        if not items or (may_name_types and word == "anyOf" and items == _INT_OR_STRING):
            continue
        if may_name_types and word == "allOf" and list(items[0].anyOf) == _INT_OR_STRING:
            first, items[0] = items[0], Props()
            items[0].CopyFrom(first)
            items[0].ClearField("anyOf")
        yield from with_paths(f"{path}.{word}", items)
    if "not" in words:
        yield f"{path}.not", words["not"]


def _typed(errors: FieldErrors, schema: Props, words: dict[str, Any], path: str, where: str) -> None:
    """Checks that a field has one type."""
    preserves = schema.xKubernetesPreserveUnknownFields
    is_either = "x-kubernetes-int-or-string" in words
    if "x-kubernetes-embedded-resource" in words:
        _embedded(errors, schema, path)
    elif not ("type" in words or is_either or preserves):
        errors.required(f"{path}.type", f"must not be empty {where}")
    for word in (
        ("x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource") if is_either else ()
    ):
        if words.get(word):
            errors.invalid(f"{path}.{word}", True, "must be false if x-kubernetes-int-or-string is true")
    if schema.type == "array" and not (schema.items.HasField("schema") or schema.items.jSONSchemas):
        errors.required(f"{path}.items", "must be specified")


def _complete(errors: FieldErrors, schema: Props, path: str, alternative: Props, at: str) -> None:
    """Checks that a schema has the fields that its alternatives name. Kubernetes asks it of the root."""
    for inner_at, inner in _alternatives(_keywords(alternative), at, may_name_types=False):
        _complete(errors, schema, path, inner, inner_at)
    if alternative is schema:
        return
    if alternative.items.HasField("schema"):
        if schema.items.HasField("schema"):
            _complete(errors, schema.items.schema, f"{path}.items", alternative.items.schema, f"{at}.items")
        else:
            errors.required(f"{path}.items", f"because it is defined in {at}.items")
    for name in sorted(alternative.properties):
        below = property_path(path, name)
        inner_at = property_path(at, name)
        if name in schema.properties:
            _complete(errors, schema.properties[name], below, alternative.properties[name], inner_at)
        else:
            errors.required(below, f"because it is defined in {inner_at}")


def _embedded(errors: FieldErrors, schema: Props, path: str) -> None:
    when = "x-kubernetes-embedded-resource is true"
    needs(errors, f"{path}.type", schema.type, "object", when)
    if schema.HasField("additionalProperties"):
        errors.forbidden(
            f"{path}.additionalProperties", "must not be used if x-kubernetes-embedded-resource is set"
        )
    if not schema.properties and not schema.xKubernetesPreserveUnknownFields:
        errors.required(
            f"{path}.properties", f"must not be empty if {when} without x-kubernetes-preserve-unknown-fields"
        )
    _whole_object(errors, schema, path)


def _whole_object(errors: FieldErrors, schema: Props, path: str) -> None:
    for name, wanted in (("apiVersion", "string"), ("kind", "string"), ("metadata", "object")):
        if name in schema.properties and (given := schema.properties[name].type) != wanted:
            errors.invalid(f"{path}.properties[{name}].type", given, f"must be {wanted}")
