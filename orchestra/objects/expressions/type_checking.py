"""Type-checks the CEL expressions of a ValidatingAdmissionPolicy against the kinds that it matches.

The result goes into the policy's `status.typeChecking`. A type error is only a warning, because at run time
`object` has no static type.

The CEL types are derived from JSON schemas. For a built-in kind, this module builds the schema from the
kind's protobuf class.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any, Final, cast

from orchestra.objects.cel import DYN, CelType, type_of_schema
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.codec.schema import Field, Shape, schema_of
from orchestra.objects.expressions.compiling import compile_one, compile_variables, policy_texts
from orchestra.objects.expressions.variables import AUTHORIZER_VARIABLES, declare_variables
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import admissionregistration as admission
from orchestra.pb import meta

Json = Mapping[str, Any]

_KINDS_MAX: Final = 10
# The total length of one policy's warnings, so that its status stays small enough to store.
_CHARACTERS_MAX: Final = 256 << 10
# Built-in kinds have protobuf messages instead of schemas. `{_MESSAGE: message_class}` is a placeholder for
# the schema of a message, which `_expand_message` builds when an expression needs it.
_MESSAGE: Final = "$message"
_STRING: Final = {"type": "string"}
_TIME: Final = {"type": "string", "format": "date-time"}
# The schema for a shape that the table below lacks. Int-or-string is used only because CEL gives it the type
# `dyn`, which allows any value.
_DYN_SCHEMA: Final = {"x-kubernetes-int-or-string": True}
_SCHEMA_BY_SHAPE: Final[Mapping[Shape, Json]] = {
    **dict.fromkeys((Shape.STRING, Shape.ENUM, Shape.DURATION), _STRING),
    **dict.fromkeys((Shape.INT32, Shape.INT64), {"type": "integer"}),  # noqa: RUF024 - nothing changes it
    **dict.fromkeys((Shape.TIME, Shape.MICRO_TIME), _TIME),
    Shape.BOOL: {"type": "boolean"},
    Shape.BYTES: {"type": "string", "format": "byte"},
    Shape.STRINGS: {"type": "array", "items": _STRING},
}


def resources_to_check(
    spec: admission.ValidatingAdmissionPolicySpec, kinds: Registry
) -> tuple[list[Resource], Resource | None]:
    """Returns up to ten resources that a policy's rules name without wildcards, and that of its paramKind."""
    matched: dict[Resource, None] = {}
    for named_rule in spec.matchConstraints.resourceRules:
        rule = named_rule.ruleWithOperations.rule
        groups, versions, plurals = map(set, (rule.apiGroups, rule.apiVersions, rule.resources))
        matched.update(
            (resource, None)
            for resource in kinds.resources()
            if resource.plural in plurals and resource.group in groups and resource.version in versions
        )
        if len(matched) >= _KINDS_MAX:
            break
    resources = sorted(
        islice(matched, _KINDS_MAX), key=lambda resource: (resource.group, resource.version, resource.kind)
    )
    return resources, kinds.named(spec.paramKind.apiVersion, spec.paramKind.kind)


def type_check(
    spec: admission.ValidatingAdmissionPolicySpec, resources: Sequence[Resource], params: Resource | None
) -> admission.TypeChecking:
    """Returns the type warnings for a policy's validations. This is slow if the schemas are large."""
    source = policy_texts(spec)
    params_type = DYN if source.has_params else None
    if params is not None:
        params_type = _type_of(params)
    # For each resource: its name in warnings, and the types of the CEL variables.
    environments = []
    for resource in resources:
        declarations = declare_variables(params_type, _type_of(resource))
        # This generator adds the types of the policy's spec.variables to `declarations` as it is consumed.
        list(compile_variables(source.variables, declarations))
        environments.append(
            (
                f"{resource.group}/{resource.version}, Kind={resource.kind}",
                declarations | AUTHORIZER_VARIABLES,
            )
        )
    checking = admission.TypeChecking()
    characters_left = _CHARACTERS_MAX
    for index, texts in enumerate(zip(source.validations, source.messages, strict=True)):
        for field, text in zip(("expression", "messageExpression"), texts, strict=True):
            problems = (
                (name, compile_one(text, declarations).problem) for name, declarations in environments
            )
            warning = "\n".join(
                f"{name}: {problem.removeprefix('compilation failed: ')}\n"
                for name, problem in problems
                if problem
            )
            if warning:
                path = f"spec.validations[{index}].{field}"
                checking.expressionWarnings.add(fieldRef=path, warning=warning[:characters_left])
                if (characters_left := characters_left - len(warning)) <= 0:
                    return checking
    return checking


def _type_of(resource: Resource) -> CelType:
    is_built_in = resource.stored.is_built_in
    schema = (
        _expand_message({_MESSAGE: resource.message})
        if is_built_in
        else schema_to_json(cast("Any", resource).props())
    )
    properties = {
        **schema.get("properties", {}),
        "apiVersion": _STRING,
        "kind": _STRING,
        "metadata": {_MESSAGE: meta.ObjectMeta},
    }
    whole = {"type": "object", "properties": properties}
    return type_of_schema(whole, name=resource.kind, resolve=_expand_message) or DYN


def _expand_message(schema: Json) -> Json:
    if _MESSAGE not in schema:
        return schema
    return {
        "type": "object",
        "properties": {each.name: _field_schema(each) for each in schema_of(schema[_MESSAGE])},
    }


def _field_schema(field: Field) -> Json:
    """Returns the JSON schema of a protobuf field."""
    value = (
        _SCHEMA_BY_SHAPE.get(field.shape, _DYN_SCHEMA)
        if field.schema is None
        else {_MESSAGE: field.schema.message_type}
    )
    if field.is_map:
        return {"type": "object", "additionalProperties": value}
    return {"type": "array", "items": value} if field.is_list else value
