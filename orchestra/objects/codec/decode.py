"""Decodes parsed JSON or YAML into protobuf messages, according to Kubernetes' JSON form.

It does not stop at the first problem, but collects all of them, each with its path and often with a hint for
the user.
"""

from base64 import b64decode
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeAlias, TypeVar

from google.protobuf.message import Message

from orchestra.base import large_json
from orchestra.base.errors import BadRequest, Violation
from orchestra.objects import intstr
from orchestra.objects.codec.content import ENVELOPE, encoded_content
from orchestra.objects.codec.json_schema import SchemaReader
from orchestra.objects.codec.problems import (
    PROBLEMS_MAX,
    TYPE_INVALID,
    UNKNOWN,
    FieldProblem,
    MapKey,
    Path,
    describe_value,
    without_value,
)  # fmt: skip
from orchestra.objects.codec.schema import Field, Schema, Shape, schema_of
from orchestra.objects.codec.suggestions import unknown_field
from orchestra.objects.quantity import canonical
from orchestra.objects.times import parse_duration_ns, parse_rfc3339

M = TypeVar("M", bound=Message)

# After this many problems, unknown fields get no "did you mean": looking for similar names takes time.
SUGGESTIONS_MAX = 100

# Like json.dumps. But in a worker thread, it does not hold the GIL for the whole of a large value.
_dumps = large_json.encoder(allow_nan=False, check_circular=False)
# A table for str.translate that deletes line breaks.
_LINE_ENDS = dict.fromkeys(map(ord, "\r\n"))
# The zero values that a null stands for, by shape: as a value in a map, and as an item of a list.
_MAP_VALUE_ZEROS: dict[Shape, str] = {Shape.STRING: "", Shape.BYTES: "", Shape.QUANTITY: "0"}
_ITEM_ZEROS: dict[Shape, object] = {**_MAP_VALUE_ZEROS, Shape.INT32: 0, Shape.INT64: 0, Shape.OBJECT: {}}

# A path as a linked list, cheap to extend: the parent's path and the last step. None is the root.
_PathLink: TypeAlias = tuple[Any, str | int] | None


@dataclass(frozen=True, slots=True)
class Decoded(Generic[M]):
    """The message, with every field that could be decoded, and the problems of the other fields."""

    message: M
    problems: tuple[FieldProblem, ...]


def decode(message_type: type[M], data: Any, *, strict: bool = True, null_items: bool = False) -> Decoded[M]:
    """Decodes a JSON value. A null field is left unset. At most PROBLEMS_MAX problems are reported.

    strict: unknown fields are problems too.
    null_items: a null in a list is the zero value, as in Go. Otherwise it is a problem.
    """
    message = message_type()
    decoder = _Decoder(strict, null_items)
    if not isinstance(data, dict):
        decoder.report_wrong_type(path=None, expected="an object", value=data)
    else:
        schema = schema_of(message_type)
        if schema.is_custom:
            decoder.fill_custom(schema, message, data)
        else:
            decoder.fill(schema, message, data, path=None)
    return Decoded(message, tuple(decoder.problems))


def from_json(
    message_type: type[M], data: Any, *, path: str = "", strict: bool = True, null_items: bool = False
) -> tuple[M, list[Violation]]:
    """Like decode(), but returns Violations (Kubernetes' StatusCauses), with `path` put before each path."""
    decoded = decode(message_type, data, strict=strict, null_items=null_items)
    return decoded.message, [problem.violation(path) for problem in decoded.problems]


# Manifests often have `apiVersion` and `kind` in a StatefulSet's volumeClaimTemplates. They are ignored.
_CLAIM_TYPE_FIELDS = (("PersistentVolumeClaim", "apiVersion"), ("PersistentVolumeClaim", "kind"))


class _InvalidValue(Exception):
    """A value does not fit its field. str() is the message for the user."""


class _Decoder:
    """The state of one decode() call."""

    __slots__ = ("null_items", "problems", "strict")

    def __init__(self, strict: bool, null_items: bool) -> None:
        self.strict = strict
        self.null_items = null_items
        self.problems: list[FieldProblem] = []

    def add(self, path: _PathLink, message: str, reason: str = TYPE_INVALID) -> None:
        if len(self.problems) < PROBLEMS_MAX:
            self.problems.append(FieldProblem(_full_path(path), message, reason))

    def report_wrong_type(self, path: _PathLink, expected: str, value: Any) -> None:
        self.add(path, f"expected {expected}, got {describe_value(value)}")

    def fill(self, schema: Schema, message: Any, data: dict[Any, Any], path: _PathLink) -> None:
        fields = schema.by_name
        scalars = schema.scalars
        for key, value in data.items():
            # The fast path: the value has that very type, and can be assigned as it is.
            if type(value) is scalars.get(key):
                try:
                    setattr(message, key, value)
                    continue
                except ValueError:
                    pass  # Out of range, or not valid Unicode. `fill_field` below reports which.
            field = fields.get(key)
            if field is None:
                if (schema.name, key) not in _CLAIM_TYPE_FIELDS or not isinstance(value, str):
                    self.report_unknown_field(schema, key, path)
            elif (
                field.schema is not None
                and type(value) is dict
                and not (field.is_list or field.is_map or field.inline_path or field.sensitive)
            ):
                # The fast path for a single nested object.
                inner = getattr(message, key)
                inner.SetInParent()
                self.fill(field.schema, inner, value, (path, key))
            elif value is not None:
                first_new_problem = len(self.problems)
                self.fill_field(
                    field, field.holder(message) if field.inline_path else message, value, (path, key)
                )
                if field.sensitive:
                    self.redact(first_new_problem, value)

    def fill_custom(self, schema: Schema, message: Any, data: dict[Any, Any]) -> None:
        """Fills a CustomObject, which keeps all fields except apiVersion, kind and metadata as JSON text."""
        envelope = {name: data[name] for name in ENVELOPE if name in data}
        self.fill(schema, message, envelope, path=None)
        try:
            message.content = encoded_content(data)
        except BadRequest as error:
            self.add(path=None, message=error.message)

    def redact(self, first: int, value: Any) -> None:
        """Removes secret values from `problems[first:]`. `value` is the value of the whole field."""
        for index in range(first, len(self.problems)):
            problem = self.problems[index]
            key = problem.path[-1]
            secret = value.get(key) if isinstance(key, MapKey) and isinstance(value, dict) else value
            # This shortens `got 5 (a number)` to `got a number`.
            message = without_value(problem.message, secret)
            self.problems[index] = FieldProblem(problem.path, message, problem.reason, sensitive=True)

    def report_unknown_field(self, schema: Schema, key: Any, path: _PathLink) -> None:
        if not isinstance(key, str):
            self.add(
                (path, MapKey(key)), f"expected a field's name, got {describe_value(key)}: put it in quotes"
            )
        elif self.strict:
            suggests = len(self.problems) < SUGGESTIONS_MAX
            self.add((path, key), unknown_field(schema, key) if suggests else "unknown field", UNKNOWN)

    def fill_field(self, field: Field, holder: Any, value: Any, path: _PathLink) -> None:
        """Decodes one field. `holder` is the message that has the field as an attribute."""
        name = field.name
        if field.is_list:
            if not isinstance(value, list):
                hint = ': begin each item with "- "' if isinstance(value, dict) else ""
                self.add(path, f"expected a list, got {describe_value(value)}{hint}")
            elif value:
                self.fill_list(field, getattr(holder, name), value, path)
        elif field.is_map:
            if not isinstance(value, dict):
                self.report_wrong_type(path, "an object", value)
            elif value:
                self.fill_map(field, getattr(holder, name), value, path)
        elif field.shape in _MESSAGE_SHAPES:
            self.fill_message(field, getattr(holder, name), value, path)
        else:
            try:
                setattr(holder, name, _SCALAR_READERS[field.shape](value, field))
            except _InvalidValue as problem:
                self.add(path, str(problem))
            except ValueError as error:
                self.add(path, _surrogate_problem(error))

    def fill_list(self, field: Field, values: Any, items: list[Any], path: _PathLink) -> None:
        if self.null_items and None in items:
            items = [_ITEM_ZEROS.get(field.shape) if item is None else item for item in items]
        if field.shape in _MESSAGE_SHAPES:
            for index, item in enumerate(items):
                self.fill_message(field, values.add(), item, (path, index))
            return
        read = _SCALAR_READERS[field.shape]
        for index, item in enumerate(items):
            try:
                values.append(read(item, field))
            except _InvalidValue as problem:
                self.add((path, index), str(problem))
            except ValueError as error:
                self.add((path, index), _surrogate_problem(error))

    def fill_map(self, field: Field, values: Any, items: dict[Any, Any], path: _PathLink) -> None:
        for key, item in items.items():
            if not isinstance(key, str):
                self.add(
                    (path, MapKey(key)),
                    f"expected a string as key, got {describe_value(key)}: put it in quotes",
                )
                continue
            item_path = (path, MapKey(key))
            if item is None:
                # As in Go, a null in a map is the zero value. So a YAML label without a value is "".
                item = _MAP_VALUE_ZEROS.get(field.shape)
            try:
                if field.shape in _MESSAGE_SHAPES:
                    self.fill_message(field, values[key], item, item_path)
                else:
                    values[key] = _SCALAR_READERS[field.shape](item, field)
            except _InvalidValue as problem:
                self.add(item_path, str(problem))
            except ValueError as error:
                self.add(item_path, _surrogate_problem(error))

    def fill_message(self, field: Field, message: Any, value: Any, path: _PathLink) -> None:
        if field.schema is not None:
            if isinstance(value, dict):
                message.SetInParent()
                self.fill(field.schema, message, value, path)
            else:
                hint = ': leave out the "- "' if isinstance(value, list) else ""
                self.add(path, f"expected an object, got {describe_value(value)}{hint}")
            return
        if field.shape is Shape.JSON_SCHEMA:
            # The value is an OpenAPI schema in a CustomResourceDefinition, which has its own decoder.
            SchemaReader(self.add, self.strict).fill(message, value, path)
            return
        try:
            _MESSAGE_FILLERS[field.shape](message, value)
        except _InvalidValue as problem:
            self.add(path, str(problem))
        except ValueError as error:
            self.add(path, _surrogate_problem(error))


def _surrogate_problem(error: ValueError) -> str:
    """Returns the problem of a string that protobuf has refused. It raises any other error again."""
    # protobuf's pure-Python implementation wraps the error.
    if not isinstance(error, UnicodeEncodeError) and not isinstance(error.__context__, UnicodeEncodeError):
        raise error
    return "expected a string of Unicode characters, got half of a surrogate pair"


def _full_path(path: _PathLink) -> Path:
    steps: list[str | int] = []
    while path is not None:
        path, step = path
        steps.append(step)
    return tuple(reversed(steps))


def _read_string(value: Any, _field: Field) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, list | dict):
        hint = ""
    elif value is None:
        hint = ': write ""'
    else:
        hint = ": put it in quotes"
    raise _InvalidValue(f"expected a string, got {describe_value(value)}{hint}")


def _to_int(value: Any) -> Any:
    """Converts a whole float to an integer, and returns others as they are. Helm renders 1000000 as 1e+06."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _integer_reader(minimum: int, maximum: int) -> Callable[[Any, Field], int]:
    def read(value: Any, _field: Field) -> int:
        value = _to_int(value)
        if type(value) is not int:
            raise _InvalidValue(f"expected a whole number, got {describe_value(value)}{_quotes_hint(value)}")
        if not minimum <= value <= maximum:
            raise _InvalidValue(f"expected a number from {minimum} to {maximum}, got {describe_value(value)}")
        return value

    return read


def _quotes_hint(value: Any) -> str:
    if not isinstance(value, str) or len(value) > 20:
        return ""
    try:
        int(value)
    except ValueError:
        return ""
    return ": remove the quotes"


def _read_bool(value: Any, _field: Field) -> bool:
    if isinstance(value, bool):
        return value
    hint = ""
    if isinstance(value, str):
        word = value.lower()
        if word in ("true", "false"):
            hint = ": remove the quotes"
        elif word in ("yes", "on", "y"):
            hint = ": write true"
        elif word in ("no", "off", "n"):
            hint = ": write false"
    raise _InvalidValue(f"expected true or false, got {describe_value(value)}{hint}")


def _read_bytes(value: Any, field: Field) -> bytes:
    if isinstance(value, str):
        # The `base64` command wraps its output.
        value = value.translate(_LINE_ENDS)
    try:
        return b64decode(value, validate=True)
    except (TypeError, ValueError):
        # The only sensitive field of type bytes is a Secret's `data`.
        hint = ": plain text goes under stringData" if field.sensitive else ""
        raise _InvalidValue(f"expected a string in base64, got {describe_value(value)}{hint}") from None


def _read_enum(value: Any, field: Field) -> int:
    """Converts the name of a protobuf enum value to its number. Kubernetes' own types have no such fields."""
    if field.enum is not None and isinstance(value, str) and value in field.enum.values_by_name:
        return int(field.enum.values_by_name[value].number)
    names = ", ".join(field.enum.values_by_name) if field.enum is not None else ""
    raise _InvalidValue(f"expected one of {names}, got {describe_value(value)}")


# For protobuf's scalar types: functions that check a JSON value and return the field's value.
_SCALAR_READERS: dict[Shape, Callable[[Any, Field], Any]] = {
    Shape.STRING: _read_string,
    Shape.INT32: _integer_reader(-(2**31), 2**31 - 1),
    Shape.INT64: _integer_reader(-(2**63), 2**63 - 1),
    Shape.BOOL: _read_bool,
    Shape.BYTES: _read_bytes,
    Shape.ENUM: _read_enum,
}


def _parsed_time(value: Any) -> tuple[int, int]:
    if not isinstance(value, str):
        raise _InvalidValue(
            f"expected a time such as 2026-01-31T12:00:00Z, got {describe_value(value)}"
            + ("" if value is None or isinstance(value, list | dict) else ": put it in quotes")
        )
    try:
        return parse_rfc3339(value)
    except ValueError as problem:
        raise _InvalidValue(str(problem)) from None


def _write_time(message: Any, value: Any) -> None:
    # A null stands for Go's zero time, and leaves the message empty.
    if value is not None:
        message.seconds = _parsed_time(value)[0]


def _write_micro_time(message: Any, value: Any) -> None:
    seconds, nanos = _parsed_time(value)
    message.seconds = seconds
    message.nanos = nanos // 1000 * 1000


def _write_quantity(message: Any, value: Any) -> None:
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        raise _InvalidValue(f"expected a quantity such as 500m or 128Mi, got {describe_value(value)}")
    try:
        # The quantity is stored in Kubernetes' canonical form, such as 500m for 0.5.
        message.string = canonical(value if isinstance(value, str) else repr(value))
    except ValueError as problem:
        raise _InvalidValue(str(problem)) from None


def _write_int_or_string(message: Any, value: Any) -> None:
    value = _to_int(value)
    if isinstance(value, str):
        message.type = intstr.STRING
        message.strVal = value
    elif type(value) is not int:
        raise _InvalidValue(f"expected a whole number or a string, got {describe_value(value)}")
    elif not -(2**31) <= value < 2**31:
        raise _InvalidValue(f"expected a number from {-(2**31)} to {2**31 - 1}, got {describe_value(value)}")
    else:
        message.type = intstr.INT
        message.intVal = value


def _write_duration(message: Any, value: Any) -> None:
    if not isinstance(value, str):
        raise _InvalidValue(f"expected a duration such as 90s, got {describe_value(value)}")
    try:
        message.duration = parse_duration_ns(value)
    except ValueError as problem:
        raise _InvalidValue(str(problem)) from None


def _write_strings(message: Any, value: Any) -> None:
    """Fills a message that only wraps a list of strings in its field `items`, and whose JSON is that list."""
    if not isinstance(value, list | None) or not all(isinstance(item, str) for item in value or ()):
        raise _InvalidValue(f"expected a list of strings, got {describe_value(value)}")
    message.items.extend(value or ())


def _write_raw(message: Any, value: Any) -> None:
    if not isinstance(value, dict):
        raise _InvalidValue(f"expected an object, got {describe_value(value)}")
    try:
        encoded = _dumps(value).encode()
    except (TypeError, ValueError, RecursionError) as problem:
        raise _InvalidValue(f"expected an object that is JSON: {problem}") from None
    # FieldsV1 and RawExtension have one field, which holds the JSON.
    setattr(message, message.DESCRIPTOR.fields[0].name, encoded)


# For messages whose JSON is not an object of their fields: functions that fill the message from a JSON value.
_MESSAGE_FILLERS: dict[Shape, Callable[[Any, Any], None]] = {
    Shape.TIME: _write_time,
    Shape.MICRO_TIME: _write_micro_time,
    Shape.QUANTITY: _write_quantity,
    Shape.INT_OR_STRING: _write_int_or_string,
    Shape.DURATION: _write_duration,
    Shape.STRINGS: _write_strings,
    Shape.RAW: _write_raw,
}
# The shapes that are messages in protobuf, and so are filled in place rather than assigned.
_MESSAGE_SHAPES = frozenset((Shape.OBJECT, Shape.JSON_SCHEMA, *_MESSAGE_FILLERS))
