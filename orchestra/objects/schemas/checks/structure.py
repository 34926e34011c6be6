"""Checks that the schema of a CustomResourceDefinition is structural, with Kubernetes' messages.

A structural schema declares every field and its type outside of allOf, anyOf, oneOf and not. The subschemas
under those four keywords, called "alternatives" here, may only restrict values.

So that a huge schema cannot stall the server, the checks spend their estimated work from a budget.

Source: https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/
"""

from collections.abc import Iterator
from functools import cache
from importlib.util import find_spec
from typing import Any, Final

from orchestra.objects.cel import patterns
from orchestra.objects.codec.json_schema import DEPTH_MAX, TOO_DEEP
from orchestra.objects.schemas.checks.keywords import check_keyword, require_value
from orchestra.objects.schemas.embedded import RESOURCE_META_FIELDS
from orchestra.objects.schemas.nodes import Props
from orchestra.objects.schemas.paths import property_path
from orchestra.objects.schemas.work_limit import ValidationBudget
from orchestra.objects.validation.violations import FieldErrors

# The keywords that are forbidden in an alternative. Each value completes an error message, as in "must be
# empty to be structural".
_FORBIDDEN_IN_ALTERNATIVES: Final = {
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
# The keywords that are forbidden at the root if the status subresource is enabled. They would make the
# validity of the status depend on the rest of the object.
_FORBIDDEN_AT_ROOT_WITH_STATUS: Final = (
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
# The estimated work: for each subschema, for each enum value or CEL rule, and for the schema's encoded size.
_STEPS_PER_SCHEMA: Final = 20
_STEPS_PER_ENUM_VALUE_OR_RULE: Final = 8
_BYTES_PER_STEP: Final = 20


def check_structure(
    errors: FieldErrors, root: Props, path: str, budget: ValidationBudget, *, has_status: bool
) -> bool:
    """Checks a version's schema, except its defaults and CEL rules. Returns whether it found no errors."""
    budget.spend(root.ByteSize() // _BYTES_PER_STEP)
    new_errors = FieldErrors()
    forbidden = [keyword for keyword in _keywords(root) if keyword in _FORBIDDEN_AT_ROOT_WITH_STATUS]
    if has_status and forbidden:
        detail = "is not allowed at the root of the schema if the status subresource is enabled"
        new_errors.invalid(path, forbidden[0], detail)
    if root.nullable:
        new_errors.forbidden(f"{path}.nullable", "nullable cannot be true at the root")
    if root.HasField("additionalProperties"):
        new_errors.forbidden(f"{path}.additionalProperties", "must not be used at the root")
    if root.type not in ("", "object"):
        new_errors.invalid(f"{path}.type", root.type, "must be object at the root")
    _check_resource_meta_types(new_errors, root, path)
    if "metadata" in root.properties:
        metadata = root.properties["metadata"]
        keywords = _keywords(metadata).keys() - {"type", "properties", "default", "example", "externalDocs"}
        if keywords or {*metadata.properties} - {"name", "generateName"}:
            detail = "must not specify anything other than name and generateName"
            new_errors.forbidden(
                f"{path}.properties[metadata]", f"{detail}, but metadata is implicitly specified"
            )
    _StructureChecker(new_errors, budget).check_field(root, path, "at the root", depth=1)
    if not new_errors.violations:
        _check_completeness(new_errors, root, path, root, path)
    # The violations have their full paths already, so no path is put in front of them.
    errors.extend(path="", violations=new_errors.violations)
    return not new_errors.violations


@cache
def is_installed(library: str) -> bool:
    """Whether a Python package is installed. The CLI also runs these checks, and may lack some packages."""
    return find_spec(library) is not None


def _keywords(schema: Props) -> dict[str, Any]:
    """Returns the keywords that are set in a schema, by their JSON names."""
    return {field.json_name: value for field, value in schema.ListFields()}


class _StructureChecker:
    """Checks all subschemas of one schema.

    `depth` counts nested protobuf messages. It grows by 2 for a property or for `items`, because a map entry
    or a wrapper message lies between such a subschema and its parent.
    """

    def __init__(self, errors: FieldErrors, budget: ValidationBudget) -> None:
        self._errors = errors
        self._budget = budget
        # The error message of each regular expression that has been checked, or "" if it is valid.
        self._patterns: dict[str, str] = {}

    def check_field(
        self,
        schema: Props,
        path: str,
        where: str,
        depth: int,
        *,
        in_resource_meta: bool = False,
        no_default_reason: str = "",
    ) -> None:
        """Checks the schema of a field, and its subschemas.

        - `where`: the end of the error message for a missing type, such as "at the root".
        - `in_resource_meta`: the field is, or is inside, the apiVersion, kind or metadata of the root or of
          an embedded resource.
        - `no_default_reason`: if the field must not have a default, the end of the error message for that.
        """
        errors = self._errors
        keywords = self._check_keywords(schema, path, depth)
        if keywords is None:
            return
        _check_type_declared(errors, schema, keywords, path, where)
        is_embedded = "x-kubernetes-embedded-resource" in keywords
        if is_embedded and in_resource_meta:
            errors.forbidden(
                f"{path}.x-kubernetes-embedded-resource", "must not be used inside of resource meta"
            )
        if no_default_reason and "default" in keywords:
            errors.forbidden(f"{path}.default", f"must not be set {no_default_reason}")
        if "items" in keywords and schema.items.HasField("schema"):
            self.check_field(
                schema.items.schema,
                f"{path}.items",
                "for specified array items",
                depth + 2,
                in_resource_meta=in_resource_meta,
                no_default_reason=no_default_reason,
            )
        where = "for specified object fields"
        for name in sorted(keywords.get("properties", ())):
            is_meta_field = (depth == 1 or is_embedded) and name in RESOURCE_META_FIELDS
            reason = f"in top-level {name}" if is_meta_field and depth == 1 else no_default_reason
            self.check_field(
                schema.properties[name],
                property_path(path, name),
                where,
                depth + 2,
                in_resource_meta=in_resource_meta or is_meta_field,
                no_default_reason=reason,
            )
        if "additionalProperties" in keywords and schema.additionalProperties.HasField("schema"):
            reason = no_default_reason
            if in_resource_meta:
                reason = "inside additionalProperties applying to object metadata"
            self.check_field(
                schema.additionalProperties.schema,
                f"{path}.additionalProperties",
                where,
                depth + 2,
                in_resource_meta=in_resource_meta,
                no_default_reason=reason,
            )
        for alternative_path, alternative in _alternatives(keywords, path, skip_int_or_string=True):
            self._check_alternative(alternative, alternative_path, depth + 1)

    def _check_alternative(self, schema: Props, path: str, depth: int) -> None:
        """Checks a subschema under allOf, anyOf, oneOf or not."""
        keywords = self._check_keywords(schema, path, depth)
        if keywords is None:
            return
        additional = schema.additionalProperties
        # `allows` is the boolean form of additionalProperties. An alternative may set that to false.
        for keyword in keywords:
            if keyword in _FORBIDDEN_IN_ALTERNATIVES and (
                keyword != "additionalProperties" or additional.allows or additional.HasField("schema")
            ):
                self._errors.forbidden(
                    f"{path}.{keyword}", f"must be {_FORBIDDEN_IN_ALTERNATIVES[keyword]} to be structural"
                )
        if "metadata" in schema.properties:
            self._errors.forbidden(
                f"{path}.properties[metadata]", "must not be specified in a nested context"
            )
        if schema.items.HasField("schema"):
            self._check_alternative(schema.items.schema, f"{path}.items", depth + 2)
        for name in sorted(schema.properties):
            self._check_alternative(schema.properties[name], property_path(path, name), depth + 2)
        for nested_path, alternative in _alternatives(keywords, path, skip_int_or_string=False):
            self._check_alternative(alternative, nested_path, depth + 1)

    def _check_keywords(self, schema: Props, path: str, depth: int) -> dict[str, Any] | None:
        """Checks the keywords of one schema, and returns them. Returns None if it is nested too deeply."""
        if depth > DEPTH_MAX:
            self._errors.forbidden(path, TOO_DEEP)
            return None
        keywords = _keywords(schema)
        values_and_rules = len(keywords.get("enum", ())) + len(keywords.get("x-kubernetes-validations", ()))
        self._budget.spend(_STEPS_PER_SCHEMA + _STEPS_PER_ENUM_VALUE_OR_RULE * values_and_rules)
        for keyword, value in keywords.items():
            check_keyword(self._errors, schema, path, keyword, value)
        if "pattern" in keywords and (self._errors.compiles or is_installed("re2")):
            problem = self._pattern_problem(schema.pattern)
            if problem:
                detail = f"must be a valid regular expression, but isn't: {problem}"
                self._errors.invalid(f"{path}.pattern", schema.pattern, detail)
        return keywords

    def _pattern_problem(self, pattern: str) -> str:
        if pattern not in self._patterns:
            try:
                patterns.compile_pattern(pattern, self._budget.spend_on_pattern)
                self._patterns[pattern] = ""
            except patterns.PatternError as problem:
                self._patterns[pattern] = str(problem)
        return self._patterns[pattern]


def _alternatives(
    keywords: dict[str, Any], path: str, *, skip_int_or_string: bool
) -> Iterator[tuple[str, Props]]:
    """Yields the path and the schema of each alternative under allOf, anyOf, oneOf and not.

    With `skip_int_or_string`, it skips `anyOf: [{type: integer}, {type: string}]`, also inside the first item
    of allOf. These are the only alternatives that may declare types, because they are the OpenAPI form of
    x-kubernetes-int-or-string.
    """
    for keyword in ("allOf", "anyOf", "oneOf"):
        items = list(keywords.get(keyword, ()))
        if not items or (skip_int_or_string and keyword == "anyOf" and items == _INT_OR_STRING):
            continue
        if skip_int_or_string and keyword == "allOf" and list(items[0].anyOf) == _INT_OR_STRING:
            without_any_of = Props()
            without_any_of.CopyFrom(items[0])
            without_any_of.ClearField("anyOf")
            items[0] = without_any_of
        for index, item in enumerate(items):
            yield f"{path}.{keyword}[{index}]", item
    if "not" in keywords:
        yield f"{path}.not", keywords["not"]


def _check_type_declared(
    errors: FieldErrors, schema: Props, keywords: dict[str, Any], path: str, where: str
) -> None:
    """Checks that a field declares its type, and that the keywords for its type do not conflict."""
    preserves = schema.xKubernetesPreserveUnknownFields
    is_int_or_string = "x-kubernetes-int-or-string" in keywords
    if "x-kubernetes-embedded-resource" in keywords:
        _check_embedded_resource(errors, schema, path)
    elif not ("type" in keywords or is_int_or_string or preserves):
        errors.required(f"{path}.type", f"must not be empty {where}")
    if is_int_or_string:
        for keyword in ("x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"):
            if keywords.get(keyword):
                errors.invalid(
                    f"{path}.{keyword}", True, "must be false if x-kubernetes-int-or-string is true"
                )
    # `items` holds either one schema, or a list of them (`jSONSchemas`).
    if schema.type == "array" and not (schema.items.HasField("schema") or schema.items.jSONSchemas):
        errors.required(f"{path}.items", "must be specified")


def _check_completeness(
    errors: FieldErrors, schema: Props, path: str, alternative: Props, alternative_path: str
) -> None:
    """Checks that a schema declares every field that `alternative` and its nested alternatives mention.

    In the first call, `schema` and `alternative` are both the root schema, and only the root's allOf, anyOf,
    oneOf and not are visited. As in Kubernetes, the alternatives of other declared fields are not checked.
    """
    for inner_path, inner in _alternatives(
        _keywords(alternative), alternative_path, skip_int_or_string=False
    ):
        _check_completeness(errors, schema, path, inner, inner_path)
    if alternative is schema:
        return
    if alternative.items.HasField("schema"):
        if schema.items.HasField("schema"):
            _check_completeness(
                errors,
                schema.items.schema,
                f"{path}.items",
                alternative.items.schema,
                f"{alternative_path}.items",
            )
        else:
            errors.required(f"{path}.items", f"because it is defined in {alternative_path}.items")
    for name in sorted(alternative.properties):
        child_path = property_path(path, name)
        inner_path = property_path(alternative_path, name)
        if name in schema.properties:
            _check_completeness(
                errors, schema.properties[name], child_path, alternative.properties[name], inner_path
            )
        else:
            errors.required(child_path, f"because it is defined in {inner_path}")


def _check_embedded_resource(errors: FieldErrors, schema: Props, path: str) -> None:
    when = "x-kubernetes-embedded-resource is true"
    require_value(errors, f"{path}.type", schema.type, "object", when)
    if schema.HasField("additionalProperties"):
        errors.forbidden(
            f"{path}.additionalProperties", "must not be used if x-kubernetes-embedded-resource is set"
        )
    if not schema.properties and not schema.xKubernetesPreserveUnknownFields:
        errors.required(
            f"{path}.properties", f"must not be empty if {when} without x-kubernetes-preserve-unknown-fields"
        )
    _check_resource_meta_types(errors, schema, path)


def _check_resource_meta_types(errors: FieldErrors, schema: Props, path: str) -> None:
    for name, wanted in (("apiVersion", "string"), ("kind", "string"), ("metadata", "object")):
        if name in schema.properties and schema.properties[name].type != wanted:
            errors.invalid(
                f"{path}.properties[{name}].type", schema.properties[name].type, f"must be {wanted}"
            )
