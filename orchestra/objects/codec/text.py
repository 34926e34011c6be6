"""Turns encoded messages into JSON text without decoding them, for lists and watches of many similar objects.

Pods share most of their parts. So each field remembers the text of the encoded values that it has seen, and
each message type remembers where the fields begin in a message of a given length. A message then takes one
call to cut it and one look-up for each field. Both memories are guesses that are checked: a field refuses
bytes that are not wholly its own, and whatever is unusual goes to the plain encoder.

An object's metadata, spec and status are seldom seen twice. Those of a form that recurs get a stencil.
"""

from collections.abc import Callable
from functools import cache
from json.encoder import encode_basestring
from operator import getitem
from struct import Struct
from typing import Any, TypeAlias

from google.protobuf.message import DecodeError, Message

from orchestra.base.varint import read_varint, varint
from orchestra.objects.codec.encode import TYPED_FIELD, compact, served_converter, served_json, served_zero
from orchestra.objects.codec.json_templates import Stencil, stencil_of
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.pb import meta

# When more than this is remembered, all is forgotten. What is common comes back with the next object.
MEMORY_BYTES_MAX = 4 << 20
# Longer encoded values are not remembered.
VALUE_BYTES_MAX = 8 << 10
# What an entry costs beside its key and text: their headers, and a place in a dict.
_ENTRY_BYTES = 150
# This annotation may hold the values of a Secret, also where only the Secret's metadata is sent.
_LAST_APPLIED = b"kubectl.kubernetes.io/last-applied-configuration"
# A stencil costs as much as several messages. So the first one for a length is made after so many messages
# have fitted none, and each further one after twice as many.
STENCIL_AFTER = 8
_STENCILS_MAX = 8


def json_of(message_type: type[Message], encoded: bytes) -> bytes:
    """An encoded message as compact JSON on one line, without apiVersion and kind: what `served_json` gives.

    Nothing is remembered of a type that has a sensitive field, such as Secret. Raises: DecodeError.
    """
    schema = schema_of(message_type)
    if schema.is_custom:
        return _custom_json(message_type, encoded)
    writer = _writer_for(schema)
    try:
        text = "" if writer is None else f"{{{writer.whole(encoded)[1:]}}}"
    except (_Unusual, UnicodeDecodeError, RecursionError):
        text = ""
    # Raw JSON may hold half of a surrogate pair, which this writes as JSON's escape for it.
    return (text or compact(served_json(message_type.FromString(encoded)))).encode(errors="backslashreplace")


def _custom_json(message_type: Any, encoded: bytes) -> bytes:
    """Splices a custom object's content in as it is."""
    size, start = read_varint(encoded, 1) if encoded[:1] == b"\n" else (0, 0)
    content = message_type.FromString(encoded[start + size :]).content
    metadata = json_of(meta.ObjectMeta, encoded[start : start + size])
    return b"".join((b'{"metadata":', metadata, b"," if content else b"}", content[1:]))


class _Mismatch(Exception):
    """Bytes are not what a guess took them for."""


class _Unusual(Exception):
    """A message is damaged, has unknown fields, or has a field in several places."""


_WRONG_CUT = (_Mismatch, IndexError, DecodeError)


class _Memory:
    """Keeps all that is remembered below MEMORY_BYTES_MAX."""

    def __init__(self) -> None:
        self.size = 0
        # How many values were not remembered when they were needed.
        self.misses = 0
        self._tables: list[dict[Any, Any]] = []

    def keep(self, table: dict[Any, Any], key: Any, value: Any, size: int) -> None:
        self.size += size + _ENTRY_BYTES
        if self.size > MEMORY_BYTES_MAX:
            for each in self._tables:
                each.clear()
            self._tables = []
            self.size = size + _ENTRY_BYTES
        # Listing the table comes last, so that a thread that resets the list cannot leave it unlisted.
        was_empty = not table
        table[key] = value
        if was_empty:
            self._tables.append(table)


_memory = _Memory()


class _Texts(dict[bytes, str]):
    """The text `,"name":value` of one field, by all its bytes in a message, with tags and lengths."""

    __slots__ = ("_field", "_head", "_holder", "_is_annotations", "_omits_zero", "_tag", "_write")

    def __init__(self, holder: Schema, field: Field) -> None:
        self._holder = holder
        self._field = field
        self._tag = varint(field.number << 3 | 2)
        self._head = f',"{field.name}":'
        self._is_annotations = field.name == "annotations"
        self._omits_zero = field.plain and not field.written
        self._write: Callable[[bytes], str] = self._any
        if field.schema is not None and not field.mapping and field.name != TYPED_FIELD:
            is_part = "metadata" in holder.by_name and not field.inline
            self._write = self._messages if field.many else self._part if is_part else self._message
        elif field.shape is Shape.STRING and not field.many and not field.mapping:
            self._write = self._string

    def __missing__(self, data: bytes) -> str:
        misses = _memory.misses = _memory.misses + 1
        text = self._write(data)
        # A value with a new part, such as a name, is seldom seen again, and would push out those that are.
        is_worth = _memory.misses == misses and len(data) <= VALUE_BYTES_MAX
        if is_worth and not (self._is_annotations and _LAST_APPLIED in data):
            _memory.keep(self, data, text, len(data) + len(text))
        return text

    def _value(self, data: bytes) -> bytes:
        """The content of a field that is there once."""
        at = len(self._tag)
        size, at = (data[at], at + 1) if data[at] < 0x80 else read_varint(data, at)
        if at + size != len(data) or not data.startswith(self._tag):
            raise _Mismatch
        return data[at:]

    def _string(self, data: bytes) -> str:
        # Most strings have a tag and a length of one byte each.
        is_short = data[1] == len(data) - 2 < 0x80 and data[:1] == self._tag
        value = data[2:] if is_short else self._value(data)
        return self._head + encode_basestring(value.decode()) if value or not self._omits_zero else ""

    def _message(self, data: bytes) -> str:
        members = _writer_of(self._field.schema).members(self._value(data))
        return members if self._field.inline else f"{self._head}{{{members[1:]}}}"

    def _part(self, data: bytes) -> str:
        return f"{self._head}{{{_writer_of(self._field.schema).stenciled(self._value(data))[1:]}}}"

    def _messages(self, data: bytes) -> str:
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

    def _any(self, data: bytes) -> str:
        field = self._field
        found = self._holder.message_type.FromString(data).ListFields()
        if len(found) != 1 or found[0][0].number != field.number:
            raise _Mismatch
        value = found[0][1]
        if self._omits_zero and not value:
            return ""
        value = served_converter(field)(value)
        return self._head + compact(value) if value is not None or field.written else ""


# What cuts a message into its fields, their texts, and the text of the unset fields that JSON has.
_Layout: TypeAlias = tuple[Callable[[bytes], tuple[bytes, ...]], tuple[_Texts, ...], str]


class _Stencils(list[Stencil]):
    """The stencils for one length, and how many messages have fitted none."""

    unfit = 0


class _Writer:
    """Writes the messages of one type."""

    __slots__ = ("_layouts", "_schema", "_stencils", "_texts", "_unset", "whole")

    def __init__(self, schema: Schema) -> None:
        self._schema = schema
        self._stencils: dict[int, _Stencils] = {}
        # Writes a message that is no part of another.
        self.whole = self.stenciled if schema.message_type is meta.ObjectMeta else self.members
        self._texts = {number: _Texts(schema, field) for number, field in schema.direct.items()}
        self._unset = {number: text for number, field in schema.direct.items() if (text := _unset(field))}
        self._layouts: dict[int, _Layout] = {}

    def members(self, data: bytes) -> str:
        """The fields of a message, each with a comma in front."""
        layout = self._layouts.get(len(data))
        if layout is not None:
            cut, texts, unset = layout
            try:
                return "".join(map(getitem, texts, cut(data))) + unset
            except _WRONG_CUT:
                pass  # Another message of this length had other fields.
        try:
            cut, texts, unset = layout = self._layout_of(data)
            _memory.keep(self._layouts, len(data), layout, 300 + 50 * len(texts) + len(unset))
            return "".join(map(getitem, texts, cut(data))) + unset
        except _WRONG_CUT:
            raise _Unusual from None

    def stenciled(self, data: bytes) -> str:
        """The same as `members`, by a stencil if one fits."""
        if (stencils := self._stencils.get(len(data))) is None:
            _memory.keep(self._stencils, len(data), stencils := _Stencils(), 200)
        for stencil in stencils:
            if (text := stencil.fill(data)) is not None:
                # The message has new parts, so it is not worth remembering.
                _memory.misses += 1
                return text
        text = self.members(data)
        unfit = stencils.unfit = stencils.unfit + 1
        is_due = unfit >= STENCIL_AFTER and unfit.bit_count() == 1 and len(data) <= VALUE_BYTES_MAX
        if is_due and _LAST_APPLIED not in data and (made := stencil_of(self._schema, data, self.members)):
            stencils[:] = made, *stencils[: _STENCILS_MAX - 1]
            _memory.keep(self._stencils, len(data), stencils, made.size)
        return text

    def _layout_of(self, data: bytes) -> _Layout:
        sizes: dict[int, int] = {}
        at = last = 0
        while at < len(data):
            tag, end = read_varint(data, at)
            value, end = read_varint(data, end)
            number = tag >> 3
            wire_type = tag & 7
            if wire_type not in (0, 2) or number not in self._texts or (number != last and number in sizes):
                raise _Mismatch
            end += value if wire_type else 0
            sizes[number] = sizes.get(number, 0) + end - at
            at = end
            last = number
        if at != len(data):
            raise _Mismatch
        return (
            Struct("".join([f"{size}s" for size in sizes.values()])).unpack,
            tuple([self._texts[number] for number in sizes]),
            "".join([text for number, text in self._unset.items() if number not in sizes]),
        )


def _unset(field: Field) -> str:
    """The text of a field that a message does not have."""
    if field.inline:
        return _writer_of(field.schema).members(b"")
    return f',"{field.name}":{compact(served_zero(field))}' if field.written else ""


_writer_of = cache(_Writer)


@cache
def _writer_for(schema: Schema) -> _Writer | None:
    """The writer of a whole message; None if it may hold a secret."""
    return None if any(field.sensitive for part in schema.parts() for field in part) else _writer_of(schema)
