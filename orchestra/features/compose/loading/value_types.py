"""The types of values in a Compose file, of which `schema` is built.

A type is a function that checks a node and returns its value for the model. For an invalid node it raises
ValueError with a message for the user. Numbers and booleans may be written as strings, because interpolation
yields only strings.
"""

import math
import re
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TypeAlias

from orchestra.features.compose.loading.commands import split_command
from orchestra.features.compose.loading.context import LoadContext, suggestion
from orchestra.features.compose.loading.scalars import Timestamp, as_boolean, as_text
from orchestra.features.compose.loading.selection import RESOURCE_KINDS
from orchestra.features.compose.project import KeyPath
from orchestra.features.compose.units import parse_duration, parse_size
from orchestra.objects.syntax import invisible
from orchestra.objects.syntax.tree import Location, TreeNode
from orchestra.objects.times import format_duration

_INT64_MAX = 2**63 - 1
_INTEGER = re.compile(r"[-+]?[0-9]{1,20}")
_DECIMAL = re.compile(r"[-+]?([0-9]++\.?[0-9]*+|\.[0-9]++)([eE][-+]?[0-9]++)?")
_FLOAT32_MAX = 3.4e38
# Splitting a command counts as one value for this many characters.
_CHARACTERS_PER_VALUE = 8
_RESOURCE_NAME = re.compile(r"[a-zA-Z0-9._-]+")


@dataclass(frozen=True, slots=True)
class Decoding:
    """One conversion of a tree into the model."""

    context: LoadContext
    # Where each converted value was written.
    locations: dict[KeyPath, Location] = field(default_factory=dict)

    def convert(self, value_type: "ValueType", node: TreeNode, path: KeyPath) -> object:
        """Returns a node's value for the model. It reports an invalid node, and returns None for it."""
        self.locations[path] = node.location
        try:
            return value_type(self, node, path)
        except ValueError as error:
            self.context.error(node.location, str(error), path)
            return None


ValueType: TypeAlias = Callable[[Decoding, TreeNode, KeyPath], object]


def _wrong_type(expected: str, node: TreeNode) -> ValueError:
    if node.value is None:
        return ValueError(f"is empty, but must be {expected}")
    if isinstance(node.value, dict | list):
        return ValueError(f"must be {expected}, not a {'mapping' if node.is_mapping else 'list'}")
    if isinstance(node.value, str):
        return ValueError(f'must be {expected}, not "{node.value}"')
    return ValueError(f"must be {expected}, not {as_text(node.value)}")


def string(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    if isinstance(node.value, int | float | Timestamp):
        raise ValueError("must be a string: put it in quotes")
    if node.text is None:
        raise _wrong_type("a string", node)
    return node.text


def string_or_integer(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    return str(node.value) if type(node.value) is int else string(decoding, node, path)


def scalar_as_string(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    """Accepts any scalar, such as the value of a label. Null becomes the empty string."""
    if isinstance(node.value, dict | list):
        raise _wrong_type("a string, a number or a boolean", node)
    text = as_text(node.value)
    if isinstance(node.value, Timestamp):
        message = f'an unquoted date becomes "{text}": put it in quotes to keep it as it is'
        decoding.context.warn(node.location, message, path)
    return text


def boolean(decoding: Decoding, node: TreeNode, path: KeyPath) -> bool:
    value = as_boolean(node.value)
    if value is None:
        raise _wrong_type("true or false", node)
    return value


def integer(minimum: int = -_INT64_MAX, maximum: int = _INT64_MAX) -> ValueType:
    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> int:
        value = node.value
        is_number = isinstance(value, int | float) and not isinstance(value, bool)
        if not is_number and not (isinstance(value, str) and _INTEGER.fullmatch(value)):
            raise _wrong_type("a whole number", node)
        assert isinstance(value, str | int | float)
        if isinstance(value, float) and not value.is_integer():
            raise _wrong_type("a whole number", node)
        if int(value) < minimum:
            raise ValueError(f"must be at least {minimum}")
        if int(value) > maximum:
            raise ValueError(f"must be at most {maximum}")
        return int(value)

    return convert


def fraction(decoding: Decoding, node: TreeNode, path: KeyPath) -> float:
    """Accepts a number such as `cpus: 0.5`. Docker Compose keeps it with the precision of 32 bits."""
    text = "" if isinstance(node.value, dict | list) else as_text(node.value)
    if not _DECIMAL.fullmatch(text) or math.fabs(float(text)) > _FLOAT32_MAX:
        raise _wrong_type("a number", node)
    packed = struct.pack("f", float(text))
    (rounded,) = struct.unpack("f", packed)
    # Go prints the shortest decimal that gives the same 32 bits. Nine digits always suffice.
    candidates = (float(f"{rounded:.{digits}g}") for digits in range(1, 10))
    return next(
        each for each in candidates if math.fabs(each) <= _FLOAT32_MAX and struct.pack("f", each) == packed
    )


def duration(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    if node.text is None:
        raise _wrong_type("a duration with a unit, such as 30s", node)
    return format_duration(parse_duration(node.text))


def size(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    if node.value is None or isinstance(node.value, dict | list | bool):
        raise _wrong_type("a size such as 512m", node)
    return str(parse_size(as_text(node.value)))


def file_mode(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
    if node.text is not None and re.fullmatch("[0-7]{1,20}", node.text):
        return f"0{int(node.text, 8):o}"
    if type(node.value) is not int or node.value < 0:
        raise _wrong_type("an octal number such as 0440", node)
    return f"0{node.value:o}"


def command(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    """Accepts a list of words, or a string that is split into words."""
    if node.is_list:
        return list_of(string)(decoding, node, path)
    if node.value is None:
        return None
    text = string(decoding, node, path)
    decoding.context.count_against_limits(node.location, values=len(text) // _CHARACTERS_PER_VALUE)
    words, operator = split_command(text)
    if operator:
        message = (
            f"no shell runs this command, so everything from \"{operator}\" on is ignored: use sh -c '...'"
        )
        decoding.context.warn(node.location, message, path)
    return words


def one_of(*choices: str) -> ValueType:
    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
        if node.text is None or node.text not in choices:
            raise _wrong_type(f"{', '.join(choices[:-1])} or {choices[-1]}", node)
        return node.text

    return convert


def matching(is_valid: Callable[[str], object], expected: str) -> ValueType:
    """Returns the type of the strings that pass a test. `expected` describes them."""

    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> str:
        text = string(decoding, node, path)
        if not is_valid(text):
            raise _wrong_type(expected, node)
        return text

    return convert


def nullable(value_type: ValueType) -> ValueType:
    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
        return None if node.value is None else value_type(decoding, node, path)

    return convert


def list_of(item_type: ValueType, *, unique: bool = False) -> ValueType:
    """Returns the type of a list. With `unique`, a repeated string is an error."""

    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> list[object]:
        if not node.is_list:
            raise _wrong_type('a list whose entries begin with "- "', node)
        if unique:
            _check_unique(decoding, node, path)
        return [decoding.convert(item_type, item, (*path, index)) for index, item in enumerate(node.items)]

    return convert


def _check_unique(decoding: Decoding, node: TreeNode, path: KeyPath) -> None:
    seen = set[str]()
    for index, item in enumerate(node.items):
        if item.text in seen:
            decoding.context.error(item.location, f'"{item.text}" is listed twice', (*path, index))
        elif item.text is not None:
            seen.add(item.text)


def mapping_of(value_type: ValueType, *, checks_names: bool = False) -> ValueType:
    """Returns the type of a mapping whose keys the user chooses, such as `services` or `labels`."""

    def convert(decoding: Decoding, node: TreeNode, path: KeyPath) -> dict[str, object]:
        if not node.is_mapping:
            raise _wrong_type("a mapping", node)
        values = {}
        for key, member in node.members.items():
            if checks_names and not _RESOURCE_NAME.fullmatch(key):
                message = 'a name may contain only letters, digits, ".", "_" and "-"'
                decoding.context.error(member.location, message, (*path, key))
            values[key] = decoding.convert(value_type, member, (*path, key))
        return values

    return convert


@dataclass(frozen=True, slots=True)
class Section:
    """The type of a mapping with fixed keys, such as a service. It omits empty and zero values."""

    keys: Mapping[str, ValueType]
    required: tuple[str, ...] = ()
    # The keys that stay in the model even if their value is empty, false or zero.
    kept: tuple[str, ...] = ()
    # For each key that the model has even if the file lacks it: a function that creates its default.
    always: Mapping[str, Callable[[], object]] = field(default_factory=dict)
    # Checks a rule about several keys, and raises ValueError if the mapping breaks it.
    rule: Callable[[TreeNode], None] | None = None

    def __call__(self, decoding: Decoding, node: TreeNode, path: KeyPath) -> dict[str, object]:
        if not node.is_mapping:
            raise _wrong_type("a mapping", node)
        values = {key: create() for key, create in self.always.items()}
        for key, member in node.members.items():
            if key in self.keys:
                value = decoding.convert(self.keys[key], member, (*path, key))
                if value is not None and not self._is_omitted(key, value):
                    values[key] = value
            elif key.startswith("x-"):
                values[key] = decoding.convert(_extension, member, (*path, key))
            else:
                decoding.context.error(member.location, self._unknown_key(key, member, path), (*path, key))
        for key in self.required:
            if key not in node.members:
                decoding.context.error(node.location, f'lacks the key "{key}"', path)
        if self.rule is not None:
            self.rule(node)
        return values

    def _is_omitted(self, key: str, value: object) -> bool:
        value_type = self.keys[key]
        if key in self.kept or isinstance(value_type, Section):
            return False
        return not value or (value_type, value) in ((size, "0"), (duration, "0s"))

    def _unknown_key(self, key: str, member: TreeNode, path: KeyPath) -> str:
        """Returns the message for a key of the mapping at `path`, with advice for the common causes."""
        character = invisible.first_anywhere(key)
        if character:
            return invisible.error_message(character)
        if not path and key in ("apiVersion", "kind"):
            return "is a key of Kubernetes manifests, not of Compose files: use `orchestra apply` for those"
        if not path and member.members.keys() & {"image", "build"}:
            return 'unknown key: a service must be indented under the key "services"'
        if len(path) == 2 and path[0] == "services" and path[1] in RESOURCE_KINDS:
            return f'unknown key: "{path[1]}" is indented like a service, but belongs at the top level'
        return "unknown key" + suggestion(key, {**self.keys, "x-orchestra": None})


def _extension(decoding: Decoding, node: TreeNode, path: KeyPath) -> object:
    """Accepts anything, as the value of a key that begins with `x-`."""
    if node.is_mapping:
        return mapping_of(_extension)(decoding, node, path)
    if node.is_list:
        return list_of(_extension)(decoding, node, path)
    return str(node.value) if isinstance(node.value, Timestamp) else node.value
