"""Encodes and decodes whole manifests: an object's JSON with its apiVersion and kind.

Decoding finds the built-in kind by those two fields, and converts an object in a view to the stored version.
"""

from typing import Any

from google.protobuf.message import Message

from orchestra.base.errors import Violation
from orchestra.objects import kinds
from orchestra.objects.codec.decode import decode
from orchestra.objects.codec.encode import to_json
from orchestra.objects.codec.problems import (
    NOT_SUPPORTED,
    REQUIRED,
    TYPE_INVALID,
    FieldProblem,
    describe_value,
)
from orchestra.objects.codec.schema import schema_of
from orchestra.objects.codec.suggestions import nearest
from orchestra.objects.kinds.resources import VIEWS, view_for, view_of_message
from orchestra.pb import autoscaling, core, meta

# Types with an apiVersion and a kind that are not stored.
_NOT_STORED: dict[type[Message], tuple[str, str]] = {
    autoscaling.Scale: ("autoscaling/v1", "Scale"),
    core.Binding: ("v1", "Binding"),
    meta.DeleteOptions: ("v1", "DeleteOptions"),
}


def type_meta(message_type: type[Message]) -> tuple[str, str] | None:
    """Returns the apiVersion and kind of a message type, or None for a nested type such as PodSpec."""
    kind = kinds.kind_of_message(message_type) or view_of_message(message_type)
    return (kind.api_version, kind.kind) if kind is not None else _NOT_STORED.get(message_type)


def to_manifest(obj: Message, *, fill_required: bool = True) -> dict[str, Any]:
    """Returns an object's JSON, with apiVersion and kind first if the type has them.

    With `fill_required`, required fields that are unset are written with their zero values.
    """
    body = to_json(obj, fill_required=fill_required)
    # All custom resources share one protobuf type. So their apiVersion and kind are fields of the object, and
    # do not follow from its type.
    custom: Any = obj
    type_names = (custom.apiVersion, custom.kind) if schema_of(type(obj)).is_custom else type_meta(type(obj))
    if type_names is None:
        return body
    return {"apiVersion": type_names[0], "kind": type_names[1], **body}


def decode_manifest(
    data: Any, *, strict: bool = True
) -> tuple[kinds.ApiObject | None, tuple[FieldProblem, ...]]:
    """Decodes a manifest. Returns the object, or None if its kind is missing or unknown, and all problems.

    The manifest of a view yields an object of the stored kind. With `strict`, unknown fields are problems.
    """
    if not isinstance(data, dict):
        return None, (FieldProblem((), f"expected an object, got {describe_value(data)}", TYPE_INVALID),)
    api_version = data.get("apiVersion")
    kind_name = data.get("kind")
    problems = [
        problem
        for problem in (_check_type_field("apiVersion", api_version), _check_type_field("kind", kind_name))
        if problem is not None
    ]
    kind = view = None
    if isinstance(kind_name, str) and kind_name:
        kind = kinds.BY_NAME.get(kind_name)
        if kind is None:
            problems.append(FieldProblem(("kind",), _unknown_kind(kind_name), NOT_SUPPORTED))
        elif isinstance(api_version, str) and api_version and api_version != kind.api_version:
            view = view_for(api_version, kind_name)
            if view is None:
                versions = " or ".join(
                    (kind.api_version, *(each.api_version for each in VIEWS if each.stored is kind))
                )
                problems.append(FieldProblem(("apiVersion",), f"{kind.kind} is in {versions}", NOT_SUPPORTED))
    if kind is None:
        return None, tuple(problems)
    body = {key: value for key, value in data.items() if key not in ("apiVersion", "kind")}
    message_type = (view or kind).message
    decoded = decode(message_type, body, strict=strict)
    obj = view.to_stored(decoded.message) if view else decoded.message
    return obj, (*problems, *decoded.problems)


def from_manifest(data: Any, *, strict: bool = True) -> tuple[kinds.ApiObject | None, list[Violation]]:
    """Like decode_manifest(), but returns the problems as Violations."""
    obj, problems = decode_manifest(data, strict=strict)
    return obj, [problem.violation() for problem in problems]


def _check_type_field(field: str, value: Any) -> FieldProblem | None:
    if value is None or value == "":
        example = "apps/v1" if field == "apiVersion" else "Deployment"
        return FieldProblem((field,), f"is missing: every manifest names one, such as {example}", REQUIRED)
    if not isinstance(value, str):
        return FieldProblem((field,), f"expected a string, got {describe_value(value)}", TYPE_INVALID)
    return None


def _unknown_kind(name: str) -> str:
    unknown = f"unknown kind {describe_value(name).removesuffix(' (a string)')}"
    exact = kinds.kind_named(name)
    similar = exact.kind if exact is not None else nearest(name, list(kinds.BY_NAME))
    if similar is not None:
        return f'{unknown}, did you mean "{similar}"?'
    return f"{unknown} (see orchestra api-resources)"
