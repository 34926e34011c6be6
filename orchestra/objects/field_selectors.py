"""Field selectors: `spec.nodeName=n1,status.phase!=Running`. Any field with one value can be selected."""

from collections.abc import Callable, Iterable
from dataclasses import field as dataclass_field
from functools import lru_cache
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest
from orchestra.base.records import dataclass
from orchestra.objects.codec.encode import value_to_json
from orchestra.objects.codec.schema import Field, Shape, schema_of
from orchestra.objects.codec.suggestions import nearest

SELECTOR_LENGTH_MAX: Final = 32_768
# A longer selector is not cached, because its requirements take much memory.
_CACHED_LENGTH_MAX: Final = 1024


class _Reader(NamedTuple):
    # Returns the texts which the field's value is equal to.
    read: Callable[[Any], tuple[str, ...]]
    # Whether the value is a string that the stored object contains as it is.
    is_stored: bool = False
    # The one field of the stored object on which the value depends, if there is such a field.
    steps: tuple[str, ...] = ()


# What Kubernetes selects by a name that is not the path of one value, by kind and name.
_DERIVED: Final = {
    ("Event", "source"): _Reader(lambda event: (event.source.component or event.reportingComponent,)),
    ("Job", "status.successful"): _Reader(lambda job: (str(job.status.succeeded),)),
    ("Pod", "spec.host"): _Reader(lambda pod: (pod.spec.nodeName,), True, ("spec", "nodeName")),
    # Kubernetes accepts this name, and gives it no value.
    ("Pod", "status.podIPs"): _Reader(lambda _: ("",)),
}


@dataclass(frozen=True, slots=True)
class FieldRequirement:
    """Requires that the field at `path` has, or does not have, this value."""

    path: str
    value: str
    negated: bool = False

    def matches(self, obj: Message) -> bool:
        """Whether the object meets the requirement.

        Raises: BadRequest for a path that its kind does not have.
        """
        kind: Any = type(obj)
        return (self.value in _reader(kind, self.path).read(obj)) is not self.negated

    def __str__(self) -> str:
        return f"{self.path}{'!=' if self.negated else '='}{_escaped(self.value)}"


@dataclass(frozen=True, slots=True)
class NameWindow(FieldRequirement):
    """Requires a name that contains `value`, and a key in a range. No selector's text has this form.

    A key is NAMESPACE/NAME, or the name alone. It counts as negated, because it gives the name no one value.
    """

    path: str = "metadata.name"
    value: str = ""
    negated: bool = True
    after: str = ""
    # "" stands for no end.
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

    An object can meet thousands of `!=` for one path, and a set tests them all at once.
    """
    others: list[FieldRequirement] = []
    excluded: dict[str, set[str]] = {}
    for one in dict.fromkeys(requirements):
        if one.negated and not isinstance(one, NameWindow):
            excluded.setdefault(one.path, set()).add(one.value)
        else:
            others.append(one)
    return others, excluded


@dataclass(frozen=True, slots=True)
class FieldSelector:
    """Matches objects that meet every requirement. str() is the canonical text."""

    requirements: tuple[FieldRequirement, ...] = ()
    # What `_group_exclusions` returns for them.
    grouped: tuple[list[FieldRequirement], dict[str, set[str]]] = dataclass_field(
        init=False, compare=False, repr=False
    )

    def __post_init__(self) -> None:
        object.__setattr__(self, "grouped", _group_exclusions(self.requirements))

    def matches(self, obj: Message) -> bool:
        """Whether the object meets every requirement.

        Raises: BadRequest for a path that its kind does not have.
        """
        kind: Any = type(obj)
        others, excluded = self.grouped
        for one in others:
            if not one.matches(obj):
                return False
        return all(values.isdisjoint(_reader(kind, path).read(obj)) for path, values in excluded.items())

    @property
    def everything(self) -> bool:
        """Whether it matches every object."""
        return not self.requirements

    def check(self, message_type: type[Message]) -> None:
        """Checks that the kind has the fields.

        Raises: BadRequest for a path that it does not have.
        """
        kind: Any = message_type
        for one in self.requirements:
            _reader(kind, one.path)

    def exact(self, path: str) -> str | None:
        """The value that a field must have, None if it can have several. Indexes are looked up by it."""
        for one in self.requirements:
            if one.path == path and not one.negated:
                return one.value
        return None

    def texts(self, message_type: type[Message]) -> list[str]:
        """Strings that every matching object has stored. Raises: BadRequest as check() does."""
        kind: Any = message_type
        return [
            one.value for one in self.requirements if _reader(kind, one.path).is_stored and not one.negated
        ]

    def stored_fields(self, message_type: type[Message]) -> list[tuple[str, ...]] | None:
        """The paths of the stored fields that decide a match, or None if something else does too."""
        kind: Any = message_type
        paths = [_reader(kind, one.path).steps for one in self.requirements]
        paths += [("metadata", "namespace") for one in self.requirements if isinstance(one, NameWindow)]
        return paths if all(paths) else None

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


def parse_field_selector(text: str, message_type: type[Message] | None = None) -> FieldSelector:
    """The selector of `metadata.name=web,status.phase!=Running`; "" matches everything.

    An unset field equals "" (a flag also false, a number also 0). In values \\\\, \\, and \\= stand for
    themselves. message_type: check() against it.
    Raises: BadRequest with what is wrong and where. Bound: 32768 characters.
    """
    if len(text) > SELECTOR_LENGTH_MAX:
        raise BadRequest(f"the field selector is longer than {SELECTOR_LENGTH_MAX} characters")
    parse: Callable[..., FieldSelector] = (
        _parse_cached if len(text) <= _CACHED_LENGTH_MAX else _parse_selector
    )
    return parse(text, message_type)


def _parse_selector(text: str, message_type: type[Message] | None) -> FieldSelector:
    selector = FieldSelector(tuple(_parse(term, text) for term in _split(text) if term.strip()))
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


def _parse(term: str, text: str) -> FieldRequirement:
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
def _reader(message_type: type[Message], path: str) -> _Reader:
    if derived := _DERIVED.get((message_type.DESCRIPTOR.name, path)):
        return derived
    schema = schema_of(message_type)
    steps: list[str] = []
    names = path.split(".")
    field: Field | None = None
    for name in names:
        if field is not None:
            if field.schema is None:
                raise _no_field(message_type, path, f'"{field.name}" has no fields')
            schema = field.schema
        found = schema.by_name.get(name)
        if found is None:
            meant = nearest(name, list(schema.by_name))
            hint = f', did you mean "{meant}"?' if meant else ""
            raise _no_field(message_type, path, f'there is no "{name[:64]}"{hint}')
        if found.many or found.mapping:
            raise _no_field(message_type, path, f'"{name}" is not a single value')
        field = found
        steps.extend((*field.via, name))
    if field is None or field.schema is not None or field.shape in (Shape.RAW, Shape.JSON_SCHEMA):
        raise _no_field(message_type, path, f'"{names[-1]}" is an object: name one of its fields')
    return _reading(tuple(steps), field)


def _reading(steps: tuple[str, ...], field: Field) -> _Reader:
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
        return (("true" if value else "false") if isinstance(value, bool) else str(value),)

    if steps == ("metadata", "resourceVersion"):
        return _Reader(read)
    return _Reader(read, shape is Shape.STRING, steps)


def _no_field(message_type: type[Message], path: str, why: str) -> BadRequest:
    return BadRequest(f'field selector: {message_type.DESCRIPTOR.name} has no field "{path[:200]}": {why}')
