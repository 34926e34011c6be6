"""Turns encoded protobuf messages into JSON text without decoding them.

This is the REST API's fast path for lists and watches of many similar objects. The result has the same fields
and values as that of the normal encoder, `served_json`.

Most field values are the same in many pods. So each field has a cache from encoded values to their JSON, and
each message type caches its layout: where the fields begin in a message of a given length. One
`Struct.unpack` then splits a message into its fields, and each field costs one lookup. Messages of the same
length may differ in layout, so the tag and length at the start of each field are checked. Anything unusual
falls back to the normal encoder.

An object's metadata, spec and status are seldom identical to another's, so caching them does not help. But
among the pods of a workload they differ only in some strings and times. They are therefore written from a
template: a prepared JSON text with holes for those values.
"""

from collections.abc import Callable, Hashable
from functools import cache
from json.encoder import encode_basestring
from operator import getitem
from struct import Struct
from typing import Any, TypeAlias

from google.protobuf.message import DecodeError, Message

from orchestra.base.varint import read_varint, varint
from orchestra.objects.codec.encode import (
    FIELD_WITH_TYPE_META,
    compact,
    served_converter,
    served_json,
    served_zero,
)
from orchestra.objects.codec.json_templates import JsonTemplate, make_template
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.pb import meta

# When the caches together exceed this size, all of them are cleared.
MEMORY_BYTES_MAX = 4 << 20
# Longer encoded values are not cached.
VALUE_BYTES_MAX = 8 << 10
# The overhead of a cache entry: the object headers of its key and text, and a slot in a dict.
_ENTRY_BYTES = 150
# Nothing that contains this annotation is cached. It may hold the values of a Secret, even when only the
# Secret's metadata is sent.
_LAST_APPLIED = b"kubectl.kubernetes.io/last-applied-configuration"
# A "misfit" is a message that matches no template. Making a template costs as much as encoding several
# messages, so one is made only from the 8th, 16th, 32nd, ... misfit of each message type and length.
MISFITS_BEFORE_TEMPLATE = 8
# The most templates that are kept for one message type and length.
_TEMPLATES_MAX = 8


def json_of(message_type: type[Message], encoded: bytes) -> bytes:
    """Returns an encoded message as compact JSON on one line, without apiVersion and kind.

    A type that can hold secret values, such as Secret, always goes through the normal encoder, so that these
    values never stay in a cache. Raises: DecodeError.
    """
    schema = schema_of(message_type)
    if schema.is_custom:
        return _custom_json(message_type, encoded)
    writer = _top_level_writer(schema)
    try:
        # The members (the "name":value pairs) each have a comma in front. [1:] removes the first comma.
        text = "" if writer is None else f"{{{writer.top_level_members(encoded)[1:]}}}"
    except (_NeedsNormalEncoder, UnicodeDecodeError, RecursionError):
        text = ""
    # The JSON text in a RawExtension or FieldsV1 may hold an unpaired surrogate, which `backslashreplace`
    # writes as a valid JSON escape.
    return (text or compact(served_json(message_type.FromString(encoded)))).encode(errors="backslashreplace")


def _custom_json(message_type: Any, encoded: bytes) -> bytes:
    """Returns the JSON of a custom resource. One message type holds the custom resources of all kinds.

    Its `content` field is JSON text already: an object with all fields but apiVersion, kind and metadata.
    """
    # b"\n" is the tag of field 1, the metadata.
    size, start = read_varint(encoded, 1) if encoded[:1] == b"\n" else (0, 0)
    content = message_type.FromString(encoded[start + size :]).content
    metadata = json_of(meta.ObjectMeta, encoded[start : start + size])
    return b"".join((b'{"metadata":', metadata, b"," if content else b"}", content[1:]))


class _Mismatch(Exception):
    """The bytes do not match the cached layout, or are not the field that was expected."""


class _NeedsNormalEncoder(Exception):
    """A message needs the normal encoder: it is corrupt, or a field is unknown or split by another field."""


# What slicing a message by the wrong layout can raise.
_WRONG_LAYOUT_ERRORS = (_Mismatch, IndexError, DecodeError)


class _CacheBudget:
    """Accounts for the entries of all caches in this module, and keeps them below MEMORY_BYTES_MAX."""

    def __init__(self) -> None:
        # The estimated size of all entries, in bytes.
        self.size = 0
        # Counts the values that are unlikely to recur: those that were not found in a cache, and those that
        # were written from a template. `_FieldCache` does not cache a message that contains such a value.
        self.misses = 0
        # The caches that have entries.
        self._tables: list[dict[Any, Any]] = []

    def keep(self, table: dict[Any, Any], key: Any, value: Any, size: int) -> None:
        """Stores an entry of about `size` bytes in a cache. First clears all caches if they are full."""
        self.size += size + _ENTRY_BYTES
        if self.size > MEMORY_BYTES_MAX:
            for each in self._tables:
                each.clear()
            self._tables = []
            self.size = size + _ENTRY_BYTES
        # Threads share the caches without a lock. If the cache were added to `_tables` first, another thread
        # could reset `_tables` before the entry is stored, and this cache would never be cleared again.
        was_empty = not table
        table[key] = value
        if was_empty:
            self._tables.append(table)


_cache_budget = _CacheBudget()


class _FieldCache(dict[bytes, str]):
    """The cache of one field: maps its encoded bytes, with tags and lengths, to the text `,"name":value`.

    A lookup of unknown bytes computes the text. `holder` is the schema of the message that has the field.
    """

    __slots__ = ("_field", "_head", "_holder", "_is_annotations", "_omits_zero", "_tag", "_write")

    def __init__(self, holder: Schema, field: Field) -> None:
        self._holder = holder
        self._field = field
        # 2 is protobuf's wire type for length-delimited fields.
        self._tag = varint(field.number << 3 | 2)
        self._head = f',"{field.name}":'
        self._is_annotations = field.name == "annotations"
        # `plain` fields are not pointers in Kubernetes' Go types, so `omitempty` drops their zero values.
        self._omits_zero = field.plain and not field.always_written
        self._write: Callable[[bytes], str] = self._write_by_decoding
        # `_write_by_decoding` adds an apiVersion and a kind to each item of FIELD_WITH_TYPE_META, as
        # Kubernetes does.
        if field.schema is not None and not field.is_map and field.name != FIELD_WITH_TYPE_META:
            if field.is_list:
                self._write = self._write_message_list
            elif "metadata" in holder.by_name and not field.inline:
                self._write = self._write_object_part
            else:
                self._write = self._write_message
        elif field.shape is Shape.STRING and not field.is_list and not field.is_map:
            self._write = self._write_string

    def __missing__(self, data: bytes) -> str:
        misses = _cache_budget.misses = _cache_budget.misses + 1
        text = self._write(data)
        # `_write` looks up nested fields in their own caches. A miss there, such as for a unique name, means
        # that this whole value is unlikely to recur. Caching it would only waste memory.
        is_worth_caching = _cache_budget.misses == misses and len(data) <= VALUE_BYTES_MAX
        if is_worth_caching and not (self._is_annotations and _LAST_APPLIED in data):
            _cache_budget.keep(self, data, text, len(data) + len(text))
        return text

    def _payload(self, data: bytes) -> bytes:
        """Returns the payload of a field that occurs exactly once in `data`. Raises: _Mismatch."""
        at = len(self._tag)
        size, at = (data[at], at + 1) if data[at] < 0x80 else read_varint(data, at)
        if at + size != len(data) or not data.startswith(self._tag):
            raise _Mismatch
        return data[at:]

    def _write_string(self, data: bytes) -> str:
        # Most strings have a tag and a length of one byte each.
        is_short = data[1] == len(data) - 2 < 0x80 and data[:1] == self._tag
        value = data[2:] if is_short else self._payload(data)
        return self._head + encode_basestring(value.decode()) if value or not self._omits_zero else ""

    def _write_message(self, data: bytes) -> str:
        members = _writer_of(self._field.schema).members(self._payload(data))
        return members if self._field.inline else f"{self._head}{{{members[1:]}}}"

    def _write_object_part(self, data: bytes) -> str:
        """Writes a top-level part of an object, such as its metadata, spec or status."""
        return (
            f"{self._head}{{{_writer_of(self._field.schema).members_by_template(self._payload(data))[1:]}}}"
        )

    def _write_message_list(self, data: bytes) -> str:
        members = _writer_of(self._field.schema).members
        tag = self._tag
        items = []
        at = 0
        while at < len(data):
            if not data.startswith(tag, at):
                raise _Mismatch
            size, start = read_varint(data, at + len(tag))
            at = start + size
            if at > len(data):
                raise _Mismatch
            items.append(members(data[start:at])[1:])
        return f"{self._head}[{{{'},{'.join(items)}}}]"

    def _write_by_decoding(self, data: bytes) -> str:
        """Writes any other field, by decoding it."""
        field = self._field
        found = self._holder.message_type.FromString(data).ListFields()
        if len(found) != 1 or found[0][0].number != field.number:
            raise _Mismatch
        value = found[0][1]
        if self._omits_zero and not value:
            return ""
        value = served_converter(field)(value)
        return self._head + compact(value) if value is not None or field.always_written else ""


# The layout of a message: a function that slices it into its fields, the cache of each of these fields, and
# the text of the unset fields that the JSON has nevertheless.
_Layout: TypeAlias = tuple[Callable[[bytes], tuple[bytes, ...]], tuple[_FieldCache, ...], str]


class _Templates(list[JsonTemplate]):
    """The templates for one message length, newest first. It also counts the messages that fitted none."""

    misfit_count = 0


class _Writer:
    """Writes the JSON of the encoded messages of one type."""

    __slots__ = ("_field_caches", "_layouts", "_schema", "_templates", "_unset", "top_level_members")

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        # The templates are cached by message length, and so are the layouts of nested messages.
        self._templates: dict[int, _Templates] = {}
        self._layouts: dict[Hashable, _Layout] = {}
        # Writes a message that is not nested in another. Metadata that is sent alone also uses templates.
        self.top_level_members = (
            self.members_by_template if schema.message_type is meta.ObjectMeta else self._object_members
        )
        # By field number: the field's cache, and the text to write if the field is unset.
        self._field_caches = {number: _FieldCache(schema, field) for number, field in schema.direct.items()}
        self._unset = {
            number: text for number, field in schema.direct.items() if (text := _unset_text(field))
        }

    def _object_members(self, data: bytes) -> str:
        """Like `members`. Objects of one length often differ in the lengths of their metadata and spec."""
        try:
            metadata_size, start = read_varint(data, 1)
        except IndexError:
            return self.members(data)
        spec_start = start + metadata_size
        # The spec's first three bytes are its tag and its length.
        return self.members(data, (len(data), spec_start, data[spec_start : spec_start + 3]))

    def members(self, data: bytes, layout_key: Hashable = None) -> str:
        """Returns the members of a message's JSON object, each with a comma in front, without braces."""
        layout_key = layout_key or len(data)
        layout = self._layouts.get(layout_key)
        if layout is not None:
            slice_fields, field_caches, unset = layout
            try:
                return "".join(map(getitem, field_caches, slice_fields(data))) + unset
            except _WRONG_LAYOUT_ERRORS:
                pass  # Another message of this length had other fields.
        try:
            slice_fields, field_caches, unset = layout = self._layout_of(data)
            # The numbers estimate the layout's memory in bytes.
            _cache_budget.keep(self._layouts, layout_key, layout, 300 + 50 * len(field_caches) + len(unset))
            return "".join(map(getitem, field_caches, slice_fields(data))) + unset
        except _WRONG_LAYOUT_ERRORS:
            raise _NeedsNormalEncoder from None

    def members_by_template(self, data: bytes) -> str:
        """Returns the same text as `members`, from a template if one fits."""
        if (templates := self._templates.get(len(data))) is None:
            templates = _Templates()
            _cache_budget.keep(self._templates, len(data), templates, size=200)
        for template in templates:
            if (text := template.fill(data)) is not None:
                # Count a miss, so that no enclosing field caches its text: this message seldom recurs.
                _cache_budget.misses += 1
                return text
        text = self.members(data)
        misfit_count = templates.misfit_count = templates.misfit_count + 1
        is_due = (
            misfit_count >= MISFITS_BEFORE_TEMPLATE
            and misfit_count.bit_count() == 1
            and len(data) <= VALUE_BYTES_MAX
        )
        if is_due and _LAST_APPLIED not in data:
            new_template = make_template(self._schema, data, self.members)
            if new_template is not None:
                templates[:] = new_template, *templates[: _TEMPLATES_MAX - 1]
                _cache_budget.keep(self._templates, len(data), templates, new_template.size)
        return text

    def _layout_of(self, data: bytes) -> _Layout:
        """Scans a message for its layout. Raises: _Mismatch if a field is unknown, or split by another."""
        # The bytes that each field takes, by field number, in the order of the message.
        sizes: dict[int, int] = {}
        at = last = 0
        while at < len(data):
            tag, end = read_varint(data, at)
            value, end = read_varint(data, end)
            number = tag >> 3
            wire_type = tag & 7
            # Only varints (0) and length-delimited fields (2) occur. In the latter, `value` is the length.
            if (
                wire_type not in (0, 2)
                or number not in self._field_caches
                or (number != last and number in sizes)
            ):
                raise _Mismatch
            end += value if wire_type else 0
            sizes[number] = sizes.get(number, 0) + end - at
            at = end
            last = number
        if at != len(data):
            raise _Mismatch
        return (
            Struct("".join([f"{size}s" for size in sizes.values()])).unpack,
            tuple([self._field_caches[number] for number in sizes]),
            "".join([text for number, text in self._unset.items() if number not in sizes]),
        )


def _unset_text(field: Field) -> str:
    """Returns the text to write for a field that is unset. It is "" for most fields."""
    if field.inline:
        return _writer_of(field.schema).members(b"")
    return f',"{field.name}":{compact(served_zero(field))}' if field.always_written else ""


_writer_of = cache(_Writer)


@cache
def _top_level_writer(schema: Schema) -> _Writer | None:
    """Returns the writer of a top-level message type, or None if the type may hold a secret."""
    return None if any(field.sensitive for part in schema.parts() for field in part) else _writer_of(schema)
