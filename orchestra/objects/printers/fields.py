"""Lists every field of a message for `describe`: `holderIdentity` as `Holder Identity:`, and so on."""

import re
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from orchestra.objects.codec import Schema, schema_of, to_json
from orchestra.objects.codec.manifest import type_meta
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.description import Description

_WORDS = re.compile(r"[A-Z]{2,}s?(?![a-z])|[A-Z]?[a-z0-9]+|[A-Z]")
_AS_THEY_ARE = ("API", "CEL", "GUID", "ID", "IP", "OSB", "UID", "URL")
# Shown above the fields, or of no use to people.
_LEFT_OUT = ("name", "namespace", "labels", "annotations", "managedFields")


def words(name: str) -> str:
    """`Holder Identity` for holderIdentity, `API Version` for apiVersion."""
    return " ".join(map(_word, _WORDS.findall(name))) or name


def _word(word: str) -> str:
    if len(word) > 1 and word[:2].isupper():
        return word
    return word.upper() if word.upper() in _AS_THEY_ARE else word.capitalize()


def describe_object(out: Description, obj: ApiObject) -> None:
    """All fields of an object but its labels and annotations."""
    body = to_json(obj, fill_required=False)
    metadata = {key: value for key, value in body.pop("metadata", {}).items() if key not in _LEFT_OUT}
    for name, value in zip(("API Version", "Kind"), type_meta(type(obj)) or (), strict=False):
        out.field(name, value)
    describe_fields(out, {**body, "metadata": metadata}, schema_of(type(obj)))


def describe_message(out: Description, message: Message, level: int = 0) -> None:
    """All fields of a part of an object."""
    describe_fields(out, to_json(message), schema_of(type(message)), level)


def describe_fields(
    out: Description, values: Mapping[str, Any], schema: Schema | None, level: int = 0
) -> None:
    """Fields by name, with nested fields one level in. schema: None for maps, whose keys stay as is."""
    for name in sorted(values):
        field = schema.by_name.get(name) if schema is not None else None
        inside = field.schema if field is not None and not field.mapping else None
        label = words(name) if schema is not None else name
        value = values[name]
        if isinstance(value, Mapping):
            out.line(f"{label}:", level)
            if field is not None and field.mapping and field.schema is not None:
                for key in sorted(value):
                    out.line(f"{key}:", level + 1)
                    describe_fields(out, value[key], field.schema, level + 2)
            else:
                describe_fields(out, value, inside, level + 1)
        elif isinstance(value, list):
            out.line(f"{label}:", level)
            for item in value:
                if isinstance(item, Mapping):
                    describe_fields(out, item, inside, level + 1)
                else:
                    out.line(_text(item), level + 1)
        else:
            out.field(label, _text(value), level)


def _text(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
