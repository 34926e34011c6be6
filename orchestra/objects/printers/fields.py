"""The generic output of `describe`, which lists every field of a protobuf message.

It is used for kinds that have no hand-written `describe` function, and for nested messages such as a volume's
source. As in kubectl, field names become titles: `holderIdentity` is shown as `Holder Identity:`.
"""

import re
from collections.abc import Mapping
from typing import Any

from google.protobuf.message import Message

from orchestra.objects.codec import Schema, schema_of, to_json
from orchestra.objects.codec.manifest import type_meta
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.description import Description

# One word of a camelCase name: an acronym with an optional plural "s", an ordinary word, or a single capital.
_WORDS = re.compile(r"[A-Z]{2,}s?(?![a-z])|[A-Z]?[a-z0-9]+|[A-Z]")
# Words that are always shown in capitals.
_ACRONYMS = ("API", "CEL", "GUID", "ID", "IP", "OSB", "UID", "URL")
# Fields of `metadata` that are not listed: the caller prints the first four, and managedFields is only noise.
_OMITTED_METADATA = ("name", "namespace", "labels", "annotations", "managedFields")


def field_title(name: str) -> str:
    """Converts a field name to a title: holderIdentity to `Holder Identity`, apiVersion to `API Version`."""
    return " ".join(map(_capitalize, _WORDS.findall(name))) or name


def _capitalize(word: str) -> str:
    if len(word) > 1 and word[:2].isupper():
        return word
    return word.upper() if word.upper() in _ACRONYMS else word.capitalize()


def describe_object(out: Description, obj: ApiObject) -> None:
    """Writes all fields of an object, except those in `_OMITTED_METADATA`."""
    # Required fields that are unset are left out, instead of being shown with their zero values.
    body = to_json(obj, fill_required=False)
    metadata = {key: value for key, value in body.pop("metadata", {}).items() if key not in _OMITTED_METADATA}
    api_version_and_kind = type_meta(type(obj)) or ()
    for name, value in zip(("API Version", "Kind"), api_version_and_kind, strict=False):
        out.field(name, value)
    describe_fields(out, {**body, "metadata": metadata}, schema_of(type(obj)))


def describe_message(out: Description, message: Message, level: int = 0) -> None:
    """Writes all fields of a message that is nested in an object."""
    describe_fields(out, to_json(message), schema_of(type(message)), level)


def describe_fields(
    out: Description, values: Mapping[str, Any], schema: Schema | None, level: int = 0
) -> None:
    """Writes the JSON form of a message, sorted by field name. Nested fields are indented by one more level.

    `schema` describes the message's fields. It is None if `values` is a map, whose keys are shown unchanged.
    """
    for name in sorted(values):
        field = schema.by_name.get(name) if schema is not None else None
        nested_schema = field.schema if field is not None and not field.is_map else None
        label = field_title(name) if schema is not None else name
        value = values[name]
        if isinstance(value, Mapping):
            out.line(f"{label}:", level)
            if field is not None and field.is_map and field.schema is not None:
                # A map whose values are messages.
                for key in sorted(value):
                    out.line(f"{key}:", level + 1)
                    describe_fields(out, value[key], field.schema, level + 2)
            else:
                describe_fields(out, value, nested_schema, level + 1)
        elif isinstance(value, list):
            out.line(f"{label}:", level)
            for item in value:
                if isinstance(item, Mapping):
                    describe_fields(out, item, nested_schema, level + 1)
                else:
                    out.line(_scalar_text(item), level + 1)
        else:
            out.field(label, _scalar_text(value), level)


def _scalar_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
