"""Parses and evaluates field selectors, such as `spec.nodeName=n1,status.phase!=Running`.

Unlike in Kubernetes, any field with a single value can be selected here; the module `selectable_fields`
restricts the REST API to the fields that Kubernetes supports.

Objects are protobuf messages, but a selector names their fields as in JSON.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from dataclasses import field as dataclass_field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest
from orchestra.objects.codec.encode import value_to_json
from orchestra.objects.codec.schema import Field, Shape, schema_of
from orchestra.objects.codec.suggestions import nearest

SELECTOR_LENGTH_MAX: Final = 32_768
# A longer selector is not cached, because its requirements take much memory.
_CACHED_LENGTH_MAX: Final = 1024


class _FieldReader(NamedTuple):
    """How to read one selectable field from an object."""

    # Returns each text V for which `field=V` matches the object. For an unset number these are "" and "0".
    read: Callable[[Any], tuple[str, ...]]
    # Whether the value is a string that appears verbatim in the object's stored protobuf bytes.
    is_stored_verbatim: bool = False
    # The names of the nested protobuf fields that lead to the value, such as ("spec", "nodeName"). It is
    # empty if the value is computed, or is not in the stored bytes.
    steps: tuple[str, ...] = ()


# Kubernetes accepts a few names in selectors that are not the path of a single-valued field. For example,
# `spec.host` is an alias of `spec.nodeName`. This maps (kind, such a name) to its reader.
_DERIVED: Final = {
    ("Event", "source"): _FieldReader(lambda event: (event.source.component or event.reportingComponent,)),
    ("Job", "status.successful"): _FieldReader(lambda job: (str(job.status.succeeded),)),
    ("Pod", "spec.host"): _FieldReader(
        lambda pod: (pod.spec.nodeName,), is_stored_verbatim=True, steps=("spec", "nodeName")
    ),
    # As in Kubernetes, this name is accepted, but its value is always "".
    ("Pod", "status.podIPs"): _FieldReader(lambda _: ("",)),
}


@dataclass(frozen=True, slots=True)
class FieldRequirement:
    """Requires that the field at `path` has, or does not have, this value."""

    path: str
    value: str
    negated: bool = False

    def matches(self, obj: Message) -> bool:
        """Whether the object meets the requirement.

        Raises: BadRequest if the object's kind has no such field.
        """
        # `Any`, because mypy does not accept a message class as the key of a cache.
        object_type: Any = type(obj)
        return (self.value in _field_reader(object_type, self.path).read(obj)) is not self.negated

    def __str__(self) -> str:
        return f"{self.path}{'!=' if self.negated else '='}{_escaped(self.value)}"


@dataclass(frozen=True, slots=True)
class NameRangeRequirement(FieldRequirement):
    """Requires that the name contains `value`, and that the object's key is in a range.

    A key is NAMESPACE/NAME, or only the name for a cluster-scoped object. The selector syntax cannot express
    this requirement: it comes from Orchestra's own list parameters nameContains, keyAfter and keyUpTo.
    """

    path: str = "metadata.name"
    value: str = ""
    # Nothing is negated here, and `matches` ignores this. It is True because `FieldSelector.exact` reads any
    # requirement with False as `path=value`, and would conclude that the name must equal `value`.
    negated: bool = True
    # The exclusive start of the range of keys.
    after: str = ""
    # The inclusive end of the range, or "" for no end.
    up_to: str = ""

    def matches(self, obj: Any) -> bool:
        name = obj.metadata.name
        namespace = obj.metadata.namespace
        key = f"{namespace}/{name}" if namespace else name
        return self.value in name and self.after < key and (not self.up_to or key <= self.up_to)

    def __str__(self) -> str:
        return f"{self.path}~{self.value!r}({self.after!r}..{self.up_to!r}]"


def _group_exclusions(
    requirements: Iterable[FieldRequirement],
) -> tuple[list[FieldRequirement], dict[str, set[str]]]:
    """Returns the requirements other than `!=`, and the values that `!=` excludes for each path.

    A selector may have thousands of `!=` for one path, and a set tests them all at once.
    """
    others: list[FieldRequirement] = []
    excluded: dict[str, set[str]] = {}
    for requirement in dict.fromkeys(requirements):
        if requirement.negated and not isinstance(requirement, NameRangeRequirement):
            excluded.setdefault(requirement.path, set()).add(requirement.value)
        else:
            others.append(requirement)
    return others, excluded


@dataclass(frozen=True, slots=True)
class FieldSelector:
    """Matches objects that meet every requirement. str() is the canonical text."""

    requirements: tuple[FieldRequirement, ...] = ()
    # The requirements other than `!=`, and the values that `!=` excludes for each path.
    grouped: tuple[list[FieldRequirement], dict[str, set[str]]] = dataclass_field(
        init=False, compare=False, repr=False
    )

    def __post_init__(self) -> None:
        object.__setattr__(self, "grouped", _group_exclusions(self.requirements))

    def matches(self, obj: Message) -> bool:
        """Whether the object meets every requirement.

        Raises: BadRequest if the object's kind lacks one of the fields.
        """
        object_type: Any = type(obj)
        others, excluded = self.grouped
        for requirement in others:
            if not requirement.matches(obj):
                return False
        return all(
            values.isdisjoint(_field_reader(object_type, path).read(obj)) for path, values in excluded.items()
        )

    @property
    def everything(self) -> bool:
        """Whether the selector matches every object."""
        return not self.requirements

    def check(self, message_type: type[Message]) -> None:
        """Raises BadRequest if objects of this type lack one of the selected fields."""
        object_type: Any = message_type
        for requirement in self.requirements:
            _field_reader(object_type, requirement.path)

    def exact(self, path: str) -> str | None:
        """Returns the value that a field must equal, or None. Callers look that value up in an index."""
        for requirement in self.requirements:
            if requirement.path == path and not requirement.negated:
                return requirement.value
        return None

    def required_substrings(self, message_type: type[Message]) -> list[str]:
        """Returns strings that appear verbatim in the stored bytes of every matching object.

        A list request can skip objects that lack them without decoding. Raises: BadRequest as check() does.
        """
        object_type: Any = message_type
        return [
            requirement.value
            for requirement in self.requirements
            if _field_reader(object_type, requirement.path).is_stored_verbatim and not requirement.negated
        ]

    def stored_fields(self, message_type: type[Message]) -> list[tuple[str, ...]] | None:
        """Returns the paths of the protobuf fields that suffice to evaluate the selector.

        A list request can then decode only those fields. Returns None if a selected value is computed, or is
        not in the stored bytes.
        """
        object_type: Any = message_type
        paths = [_field_reader(object_type, requirement.path).steps for requirement in self.requirements]
        # A NameRangeRequirement compares NAMESPACE/NAME, but its `path` covers only the name.
        paths += [
            ("metadata", "namespace")
            for requirement in self.requirements
            if isinstance(requirement, NameRangeRequirement)
        ]
        return paths if all(paths) else None

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


def parse_field_selector(text: str, message_type: type[Message] | None = None) -> FieldSelector:
    """Parses a selector such as `metadata.name=web,status.phase!=Running`. "" matches everything.

    An unset field equals "". An unset boolean also equals false, and an unset number 0. In a value, a
    backslash escapes a backslash, a comma or an equals sign. With `message_type`, the fields must exist in
    that type.

    Raises: BadRequest if the text is invalid, or is longer than SELECTOR_LENGTH_MAX characters.
    """
    if len(text) > SELECTOR_LENGTH_MAX:
        raise BadRequest(f"the field selector is longer than {SELECTOR_LENGTH_MAX} characters")
    parse: Callable[..., FieldSelector] = (
        _parse_cached if len(text) <= _CACHED_LENGTH_MAX else _parse_selector
    )
    return parse(text, message_type)


def _parse_selector(text: str, message_type: type[Message] | None) -> FieldSelector:
    selector = FieldSelector(tuple(_parse_requirement(term, text) for term in _split(text) if term.strip()))
    if message_type is not None:
        selector.check(message_type)
    return selector


_parse_cached = lru_cache(maxsize=512)(_parse_selector)


def _split(text: str) -> Iterable[str]:
    """Splits at commas that are not escaped."""
    term = ""
    escaped = False
    for character in text:
        if character == "," and not escaped:
            yield term
            term = ""
            continue
        term += character
        escaped = character == "\\" and not escaped
    yield term


def _parse_requirement(term: str, text: str) -> FieldRequirement:
    """Parses one requirement. `text` is the whole selector, for error messages."""
    path, equals, value = term.partition("=")
    negated = path.endswith("!")
    path = path.removesuffix("!").strip()
    if not equals or not path:
        raise BadRequest(
            f'field selector "{text[:200]}": "{term.strip()[:64]}" is not a requirement: '
            "write path=value or path!=value, for instance status.phase=Running"
        )
    return FieldRequirement(path, _unescaped(value.removeprefix("=").strip(), text), negated)


def _unescaped(value: str, text: str) -> str:
    """Resolves the backslash escapes in a value. `text` is the whole selector, for error messages."""
    if "\\" not in value and "=" not in value:
        return value
    plain = ""
    escaped = False
    for character in value:
        if escaped and character not in "\\,=":
            raise BadRequest(
                f'field selector "{text[:200]}": \\{character} is no escape sequence: write \\\\, \\, or \\='
            )
        if not escaped and character == "=":
            raise BadRequest(f'field selector "{text[:200]}": write \\= for an "=" in a value')
        if escaped or character != "\\":
            plain += character
        escaped = character == "\\" and not escaped
    if escaped:
        raise BadRequest(f'field selector "{text[:200]}": a value ends in a single \\: write \\\\')
    return plain


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace(",", "\\,").replace("=", "\\=")


@lru_cache(maxsize=1024)
def _field_reader(message_type: type[Message], path: str) -> _FieldReader:
    """Returns the reader of the field at a JSON path. Raises: BadRequest unless that is a single value."""
    if derived := _DERIVED.get((message_type.DESCRIPTOR.name, path)):
        return derived
    schema = schema_of(message_type)
    steps: list[str] = []
    names = path.split(".")
    field: Field | None = None
    for name in names:
        if field is not None:
            if field.schema is None:
                raise _no_such_field(message_type, path, f'"{field.name}" has no fields')
            schema = field.schema
        found = schema.by_name.get(name)
        if found is None:
            suggestion = nearest(name, list(schema.by_name))
            hint = f', did you mean "{suggestion}"?' if suggestion else ""
            raise _no_such_field(message_type, path, f'there is no "{name[:64]}"{hint}')
        if found.is_list or found.is_map:
            raise _no_such_field(message_type, path, f'"{name}" is not a single value')
        field = found
        steps.extend((*field.inline_path, name))
    if field is None or field.schema is not None or field.shape in (Shape.RAW, Shape.JSON_SCHEMA):
        raise _no_such_field(message_type, path, f'"{names[-1]}" is an object: name one of its fields')
    return _new_field_reader(tuple(steps), field)


def _new_field_reader(steps: tuple[str, ...], field: Field) -> _FieldReader:
    """Builds the reader of `field`, to which the protobuf fields `steps` lead."""
    *parents, last = steps
    unset: tuple[str, ...] = ("",)
    if field.shape is Shape.BOOL:
        unset = ("", "false")
    elif field.shape in (Shape.INT32, Shape.INT64):
        unset = ("", "0")
    shape = field.shape

    def read(obj: Any) -> tuple[str, ...]:
        for step in parents:
            obj = getattr(obj, step)
        if not obj.HasField(last):
            return unset
        value = getattr(obj, last)
        if isinstance(value, str):
            return (value,)
        value = value_to_json(shape, value)
        if value is None:
            return unset
        if isinstance(value, bool):
            return ("true" if value else "false",)
        return (str(value),)

    if steps == ("metadata", "resourceVersion"):
        # The resourceVersion is the revision at which the store last wrote the object. The store keeps it
        # outside the object's stored bytes.
        return _FieldReader(read)
    return _FieldReader(read, is_stored_verbatim=shape is Shape.STRING, steps=steps)


def _no_such_field(message_type: type[Message], path: str, why: str) -> BadRequest:
    return BadRequest(f'field selector: {message_type.DESCRIPTOR.name} has no field "{path[:200]}": {why}')
