"""Checks a policy's expressions against the schemas of the kinds that its rules name.

A mistake is only a warning in the policy's status: at run time, objects have no static type.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any, Final, cast

from orchestra.objects.cel import DYN, Type, type_of_schema
from orchestra.objects.codec.json_schema import schema_to_json
from orchestra.objects.codec.schema import Field, Shape, schema_of
from orchestra.objects.expressions.compiling import compile_one, compile_variables, policy_source
from orchestra.objects.expressions.variables import AUTHORIZERS, declared
from orchestra.objects.kinds.registry import Registry
from orchestra.objects.kinds.resources import Resource
from orchestra.pb import admissionregistration as admission
from orchestra.pb import meta

Json = Mapping[str, Any]

_KINDS_MAX: Final = 10
# The warnings of one policy together, so that its status can be stored.
_CHARACTERS_MAX: Final = 256 << 10
# In a schema, this key has the message type whose fields are the properties.
_MESSAGE: Final = "$message"
_TEXT: Final = {"type": "string"}
_TIME: Final = {"type": "string", "format": "date-time"}
_ANY: Final = {"x-kubernetes-int-or-string": True}
_SHAPES: Final[Mapping[Shape, Json]] = {
    **dict.fromkeys((Shape.STRING, Shape.ENUM, Shape.DURATION), _TEXT),
    **dict.fromkeys((Shape.INT32, Shape.INT64), {"type": "integer"}),  # noqa: RUF024 - nothing changes it
    **dict.fromkeys((Shape.TIME, Shape.MICRO_TIME), _TIME),
    Shape.BOOL: {"type": "boolean"},
    Shape.BYTES: {"type": "string", "format": "byte"},
    Shape.STRINGS: {"type": "array", "items": _TEXT},
}


def forms_to_check(spec: Any, kinds: Registry) -> tuple[list[Resource], Resource | None]:
    """Returns ten of the forms that a policy's rules name without wildcards, and that of its parameters."""
    found: dict[Resource, None] = {}
    for named in spec.matchConstraints.resourceRules:
        rule = named.ruleWithOperations.rule
        groups, versions, resources = map(set, (rule.apiGroups, rule.apiVersions, rule.resources))
        found.update(
            (form, None)
            for form in kinds.resources()
            if form.plural in resources and form.group in groups and form.version in versions
        )
        if len(found) >= _KINDS_MAX:
            break
    forms = sorted(islice(found, _KINDS_MAX), key=lambda form: (form.group, form.version, form.kind))
    return forms, kinds.named(spec.paramKind.apiVersion, spec.paramKind.kind)


def type_check(spec: Any, forms: Sequence[Resource], params: Resource | None) -> admission.TypeChecking:
    """Returns the warnings of a policy's validations. With large schemas this takes long."""
    source = policy_source(spec)
    params_type = _type_of(params) if params else DYN if source.has_params else None
    environments = []
    for form in forms:
        known = declared(params_type, _type_of(form))
        list(compile_variables(source.variables, known))
        environments.append((f"{form.group}/{form.version}, Kind={form.kind}", known | AUTHORIZERS))
    checking = admission.TypeChecking()
    room = _CHARACTERS_MAX
    for index, texts in enumerate(zip(source.validations, source.messages, strict=True)):
        for field, text in zip(("expression", "messageExpression"), texts, strict=True):
            problems = ((name, compile_one(text, known).problem) for name, known in environments)
            warning = "\n".join(
                f"{name}: {problem.removeprefix('compilation failed: ')}\n"
                for name, problem in problems
                if problem
            )
            if warning:
                path = f"spec.validations[{index}].{field}"
                checking.expressionWarnings.add(fieldRef=path, warning=warning[:room])
                if (room := room - len(warning)) <= 0:
                    return checking
    return checking


def _type_of(form: Resource) -> Type:
    # The form of a custom kind is a Version of `objects.custom`.
    is_built_in = form.stored.is_built_in
    schema = _resolved({_MESSAGE: form.message}) if is_built_in else schema_to_json(cast("Any", form).props())
    properties = {
        **schema.get("properties", {}),
        "apiVersion": _TEXT,
        "kind": _TEXT,
        "metadata": {_MESSAGE: meta.ObjectMeta},
    }
    whole = {"type": "object", "properties": properties}
    return type_of_schema(whole, name=form.kind, resolve=_resolved) or DYN


def _resolved(schema: Json) -> Json:
    if _MESSAGE not in schema:
        return schema
    return {
        "type": "object",
        "properties": {each.name: _schema(each) for each in schema_of(schema[_MESSAGE])},
    }


def _schema(field: Field) -> Json:
    value = _SHAPES.get(field.shape, _ANY) if field.schema is None else {_MESSAGE: field.schema.message_type}
    if field.is_map:
        return {"type": "object", "additionalProperties": value}
    return {"type": "array", "items": value} if field.is_list else value
