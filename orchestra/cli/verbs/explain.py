"""`orchestra explain` prints the fields of a kind's message or schema, with their documentation."""

import difflib
import json
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.printing.schemas import explain_schema
from orchestra.cli.printing.tabs import printable
from orchestra.cli.resources.arguments import kind_word, with_custom_kinds
from orchestra.cli.session import Session
from orchestra.objects.codec import Field, Schema, schema_of
from orchestra.objects.generic.docs import choices, field_doc, message_doc
from orchestra.objects.kinds import Kind, kind_named
from orchestra.objects.kinds.served import CustomKind, served_named
from orchestra.pb import meta

_WIDTH = 80
_TYPES = {
    "QUANTITY": "Quantity",
    "INT_OR_STRING": "IntOrString",
    "BOOL": "boolean",
    "RAW": "Object",
    "STRINGS": "[]string",
    "JSON_SCHEMA": "JSONSchemaProps",
}
_INTEGERS = ("INT32", "INT64", "UINT32", "UINT64")


def _short(schema: Schema) -> str:
    return schema.name.rsplit(".", 1)[-1]


def _scalar(shape: str) -> str:
    return "integer" if shape in _INTEGERS else _TYPES.get(shape, "string")


def type_name(field: Field) -> str:
    """Returns a field's type as kubectl names it: `[]Container`, `map[string]string` or `integer`."""
    of = _short(field.schema) if field.schema is not None else _scalar(field.shape.name)
    return f"map[string]{of}" if field.mapping else f"[]{of}" if field.many else of


def _walk(kind: Kind, path: Sequence[str]) -> tuple[Schema, Field | None, Schema | None]:
    """The message that contains the last field of a path, that field, and the field's own message.

    Raises: OrchestraError for an unknown field.
    """
    holder: Schema = schema_of(kind.message)
    field = None
    inside = holder
    for step in path:
        if inside is None or step not in inside.by_name:
            near = difflib.get_close_matches(step, list(inside.by_name) if inside else [], 1, 0.6)
            hint = f', did you mean "{near[0]}"?' if near else ""
            raise OrchestraError(f'field "{step}" does not exist{hint}')
        holder = inside
        field = inside.by_name[step]
        inside = field.schema  # type: ignore[assignment]
    return holder, field, inside


def _paragraph(text: str, indent: int) -> str:
    return textwrap.fill(
        text, _WIDTH - 2, initial_indent=" " * indent, subsequent_indent=" " * indent, break_long_words=False
    )


def _top_fields() -> Iterator[tuple[str, str, bool]]:
    yield "apiVersion", "string", False
    yield "kind", "string", False


def _fields(schema: Schema, *, top: bool) -> list[tuple[str, str, bool]]:
    """Name, type and whether it is required, sorted by name."""
    rows = [(field.name, type_name(field), field.required) for field in schema]
    return sorted([*rows, *(_top_fields() if top else ())])


def _choices(schema: Schema, name: str) -> list[str]:
    field = schema.by_name.get(name)
    return [] if field is None or field.many else [each or '""' for each in choices(schema.name, name)]


def _heading(schema: Schema, name: str, of: str, required: bool, level: int) -> Iterator[str]:
    yield f"{'  ' * level}{name}\t<{of}>{' -required-' if required else ''}"
    if values := _choices(schema, name):
        yield f"{'  ' * level}enum: {', '.join(values[:4])}{', ....' * (len(values) > 4)}"


def _recursive(schema: Schema, *, top: bool, level: int, above: tuple[str, ...]) -> Iterator[str]:
    for name, of, required in _fields(schema, top=top):
        yield from _heading(schema, name, of, required, level)
        field = schema.by_name.get(name)
        inside = field.schema if field is not None else None
        if inside is not None and inside.name not in above:
            yield from _recursive(inside, top=False, level=level + 1, above=(*above, inside.name))


def _names(kind: Kind) -> list[str]:
    lines = [f"GROUP:      {kind.group}"] if kind.group else []
    return [*lines, f"KIND:       {kind.kind}", f"VERSION:    {kind.version}", ""]


def explain_text(kind: Kind, path: Sequence[str], *, recursive: bool = False) -> str:
    """The output of explain.

    Raises: OrchestraError for an unknown field.
    """
    lines = _names(kind)
    if len(path) == 1 and path[0] in ("apiVersion", "kind"):
        doc = field_doc(kind, kind.kind, path[0])
        lines += [f"FIELD: {path[0]} <string>", "", "", "DESCRIPTION:", _paragraph(doc, 4), ""]
        return "\n".join(lines) + "\n"
    holder, field, inside = _walk(kind, path)
    doc = message_doc(kind, _short(inside)) if inside is not None else ""
    if field is not None:
        listed = [f"    {each}" for each in _choices(holder, field.name)]
        lines += [f"FIELD: {field.name} <{type_name(field)}>", "ENUM:" if listed else "", *listed, ""]
        own = field_doc(kind, _short(holder), field.name)
        doc = own if not doc or own == doc else f"{own} {doc}".strip()
    lines += ["DESCRIPTION:", _paragraph(doc or "<no description>", 4), "    "]
    if inside is not None:
        lines.append("FIELDS:")
        top = not path
        if recursive:
            lines += _recursive(inside, top=top, level=1, above=(inside.name,))
        else:
            for name, of, required in _fields(inside, top=top):
                doc = field_doc(kind, _short(inside), name)
                lines += _heading(inside, name, of, required, 1)
                lines += [_paragraph(doc or "<no description>", 4), ""]
    return "\n".join(lines) + "\n"


def _as_schema(message: Schema) -> dict[str, Any]:
    """A built-in message as `explain_schema` takes it."""
    fields = {
        field.name: {
            **(_as_schema(field.schema) if field.schema is not None else {}),
            "$name": type_name(field),
            "description": field_doc(None, _short(message), field.name),
        }
        for field in message
    }
    return {"properties": fields, "required": [field.name for field in message if field.required]}


async def _explain_custom(session: Session, kind: CustomKind, path: Sequence[str]) -> str:
    served = await session.client.kind(kind.served.resource, with_schema=True)
    every_object = {
        name: {"type": "string", "description": field_doc(None, "", name)}
        for name in ("apiVersion", "kind", "metadata")
    }
    every_object["metadata"] |= {**_as_schema(schema_of(meta.ObjectMeta)), "$name": "ObjectMeta"}
    schema = json.loads(served.schema or "{}")
    recursive = session.options.recursive
    lines = [*_names(kind), *explain_schema(schema, every_object, path, recursive=recursive)]
    return "".join(printable(line) + "\n" for line in lines)


def _kind_and_path(
    words: Sequence[str], api_version: str, custom: Sequence[Kind]
) -> tuple[Kind, Sequence[str]]:
    """Splits `widgets.example.com.spec`, or `deploy.spec`. Raises: UnknownType, OrchestraError."""
    name, *path = words

    def after(prefix: str) -> list[str] | None:
        steps = prefix.split(".")
        return path[len(steps) :] if path[: len(steps)] == steps else None

    # A custom kind may have the name of a built-in one, so its group or its version decides first.
    fitting = [
        each for each in custom if api_version in ("", each.api_version) and served_named([each], name)
    ]
    for kind in fitting:
        for prefix in (f"{kind.version}.{kind.group}", kind.group):
            if (rest := after(prefix)) is not None:
                return kind, rest
    kind = fitting[0] if api_version and fitting else kind_word(name, custom)
    if api_version and api_version != kind.api_version:
        versions = [each.api_version for each in custom if each.resource == kind.resource]
        served = " or ".join(versions) or kind.api_version
        raise OrchestraError(f"couldn't find resource for {api_version}, {kind.plural}: it is in {served}")
    rest = after(kind.group)
    return kind, path if rest is None else rest


def _may_be_namesake(words: Sequence[str], api_version: str) -> bool:
    """Whether a built-in kind's name goes with another group, as in `services.serving.knative.dev`."""
    kind = kind_named(words[0])
    if kind is None:
        return False
    if api_version:
        return api_version != kind.api_version and "." in api_version
    own = ("apiVersion", "kind", kind.group.partition(".")[0], *schema_of(kind.message).by_name)
    return len(words) > 2 and words[1] not in own


async def _explain(session: Session) -> int:
    if len(session.words) != 1:
        raise UsageError("you must specify the type of resource to explain: TYPE or TYPE.FIELD.FIELD")
    words = session.words[0].strip(".").split(".")
    look_up = partial(_kind_and_path, words, session.options.api_version)
    custom: Sequence[Kind] = ()
    if _may_be_namesake(words, session.options.api_version):
        with suppress(OrchestraError):
            custom = await session.custom_kinds()
    kind, path = look_up(custom) if custom else await with_custom_kinds(session, look_up)
    if isinstance(kind, CustomKind):
        session.write(await _explain_custom(session, kind, path))
    else:
        session.write(explain_text(kind, path, recursive=session.options.recursive))
    return 0


COMMANDS = (
    Command(
        "explain",
        "Get documentation for a resource and its fields.",
        "TYPE[.FIELD...] [--recursive] [options]",
        (
            Flag("api-version", "The API version of the resource."),
            Flag("recursive", "Print the names of all nested fields.", shape="bool"),
        ),
        """
        orchestra explain pods
        orchestra explain pod.spec.containers
        orchestra explain deploy --recursive
        orchestra explain widgets.spec --api-version=example.com/v1
        """,
        _explain,
    ),
)
