"""Reads the values that users write for Traefik: the fields of custom resources, and annotations.

A CustomResourceDefinition without a schema admits any content, so `Fields` checks the type of each value.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final, TypeVar

from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.traefik.names import PREFIX, is_own_key
from orchestra.features.ingress.model.route_scripts import INTERNAL_HEADER_PREFIX
from orchestra.objects.times import parse_duration_ns

T = TypeVar("T")

_TEXT_BYTES_MAX: Final = 4000
_ITEMS_MAX: Final = 64
_HEADER_NAME: Final = re.compile(r"[-.\w]{1,100}", re.ASCII)
_FRAMING_HEADERS: Final = ("content-length", "transfer-encoding")
_DURATION_MS_MAX: Final = 2**31 - 1


class Unusable(Exception):
    """A custom resource cannot be applied, so the Ingress is refused.

    The message says why, and completes "The Middleware NAME cannot be used: ...".
    """


class Fields:
    """One JSON object of a custom resource. Its methods raise Unusable.

    `path` is the object's place below `spec`, such as "forwardAuth.tls". A null counts as unset.
    """

    def __init__(self, content: object, path: str = "") -> None:
        self._path = path
        if not isinstance(content, dict):
            raise Unusable(f"{path or 'its spec'} has to be an object")
        if not all(map(str.isprintable, content)):
            raise Unusable(f"{path or 'its spec'} has a field whose name is not printable")
        self._content: dict[str, object] = {key: value for key, value in content.items() if value is not None}
        # The names that have been asked for, and the nested objects that have been returned.
        self._known: set[str] = set()
        self._children: list[Fields] = []

    def names(self) -> list[str]:
        """Returns the names of the fields that are present."""
        return sorted(self._content)

    def path_of(self, name: str) -> str:
        """Returns a field's name for a message."""
        return f"{self._path}.{name[:64]}" if self._path else name[:64]

    def invalid(self, name: str, expectation: str) -> Unusable:
        """Returns the error for a field whose value is not what `expectation` describes."""
        return Unusable(f"{self.path_of(name)} has to be {expectation}")

    def is_set(self, name: str) -> bool:
        """Whether a field has a value other than false, 0 or an empty one."""
        return bool(self._get(name, None))

    def accept(self, *names: str) -> None:
        """Marks fields as known although they have no effect."""
        self._known.update(names)

    def check_all_known(self) -> None:
        """Rejects any field that has a value and was not read, since it might restrict access."""
        for name in self.names():
            if name not in self._known and self._content[name]:
                raise Unusable(f"Orchestra does not support the field {self.path_of(name)}")
        for child in self._children:
            child.check_all_known()

    def flag(self, name: str) -> bool:
        """Returns a Boolean field, or False."""
        value = self._get(name, False)
        if not isinstance(value, bool):
            raise self.invalid(name, "true or false")
        return value

    def integer(self, name: str, default: int = 0, *, lowest: int = 0, highest: int = 2**31 - 1) -> int:
        """Returns a whole number."""
        value = self._get(name, default)
        if type(value) is not int or not lowest <= value <= highest:
            raise self.invalid(name, f"a whole number from {lowest} to {highest}")
        return value

    def text(self, name: str, *, is_required: bool = False) -> str:
        """Returns a text of one line, or "". A number counts as its digits."""
        text = self._one_line(name, self._get(name, ""))
        if is_required and not text:
            raise self.invalid(name, "set")
        return text

    def texts(self, name: str, items_max: int = _ITEMS_MAX) -> list[str]:
        """Returns a list of texts."""
        return [self._one_line(name, each) for each in self._items(name, items_max)]

    def milliseconds(self, name: str) -> int:
        """Returns a duration such as "1m30s", or 0. A plain number counts seconds."""
        text = self.text(name) or "0"
        try:
            nanoseconds = parse_duration_ns(f"{text}s" if text.isdecimal() else text)
        except ValueError:
            nanoseconds = -1
        milliseconds = -(-nanoseconds // 1_000_000)
        if nanoseconds < 0 or milliseconds > _DURATION_MS_MAX:
            raise self.invalid(name, 'a duration of at most 24 days, such as "30s"')
        return milliseconds

    def header_name(self, name: str, value: str) -> str:
        """Returns `value`, which is from the field `name`, if it names a header that the proxy may change."""
        is_reserved = value.lower() in _FRAMING_HEADERS or value.lower().startswith(INTERNAL_HEADER_PREFIX)
        if is_reserved or not _HEADER_NAME.fullmatch(value):
            raise Unusable(f"{self.path_of(name)} cannot have the header {value[:64]!r}")
        return value

    def headers(self, name: str) -> dict[str, str]:
        """Returns a map from the names of headers to their values."""
        nested = self.nested(name)
        if len(nested.names()) > _ITEMS_MAX:
            raise self.invalid(name, f"a map of at most {_ITEMS_MAX} headers")
        return {self.header_name(name, each): nested.text(each) for each in nested.names()}

    def nested(self, name: str) -> "Fields":
        """Returns a nested object, which is empty if the field is not set."""
        self._children.append(Fields(self._get(name, {}), self.path_of(name)))
        return self._children[-1]

    def nested_list(self, name: str) -> list["Fields"]:
        """Returns a list of nested objects."""
        items = [Fields(each, self.path_of(name)) for each in self._items(name, _ITEMS_MAX)]
        self._children += items
        return items

    def _get(self, name: str, default: object) -> object:
        self._known.add(name)
        return self._content.get(name, default)

    def _items(self, name: str, items_max: int) -> list[object]:
        items = self._get(name, [])
        if not isinstance(items, list) or len(items) > items_max:
            raise self.invalid(name, f"a list of at most {items_max} items")
        return items

    def _one_line(self, name: str, value: object) -> str:
        if type(value) not in (str, int):
            raise self.invalid(name, "a text")
        # A long header is often written as a block of YAML. Traefik sends its line breaks as spaces.
        text = re.sub(r"[\r\n\t]", " ", str(value)).strip()
        if not text.isprintable() or len(text.encode()) > _TEXT_BYTES_MAX:
            raise self.invalid(name, f"a text of at most {_TEXT_BYTES_MAX} bytes, without control characters")
        return text


class Annotations:
    """Traefik's annotations of an Ingress or a Service, by their names in lower case and without the prefix.

    Problems go to the reader of the Ingress. `owner` follows an annotation's key in messages.
    """

    def __init__(self, reader: AnnotationReader, annotations: Mapping[str, str], owner: str = "") -> None:
        self._reader = reader
        self._annotations = annotations
        self._owner = owner
        # The full key of each annotation, by its name.
        self.keys: dict[str, str] = {}
        for key in sorted(filter(is_own_key, annotations)):
            name = key.removeprefix(PREFIX).lower()
            first = self.keys.setdefault(name, key)
            if annotations[first] != annotations[key]:
                self.refuse(name, f"has another value than {key}, which is the same name for Traefik")

    def text(self, name: str) -> str:
        """Returns an annotation without surrounding white space, or "" if it is not set."""
        return self._annotations[self.keys[name]].strip() if name in self.keys else ""

    def parse(self, name: str, parser: Callable[[str], T], default: T, *, is_essential: bool = False) -> T:
        """Like `AnnotationReader.parse`."""
        try:
            return parser(self.text(name)) if self.text(name) else default
        except ValueError as expectation:
            if is_essential:
                self.refuse(name, f"has to be {expectation}")
            else:
                self.ignore(name, f"It has to be {expectation}")
            return default

    def enables(self, name: str) -> bool:
        """Whether a group of options such as "router.tls" is on. Setting any of its options turns it on."""
        if name in self.keys:
            return self.text(name).lower() in ("", "true")
        return any(each.startswith(f"{name}.") for each in self.keys)

    def subject(self, name: str) -> str:
        """Names an annotation within a message."""
        return f"annotation {self.keys[name]}{self._owner}"

    def refuse(self, name: str, predicate: str) -> None:
        """Refuses the Ingress. `predicate` completes "The annotation KEY ..."."""
        self._reader.refusals.append(f"The {self.subject(name)} {predicate}")

    def warn(self, name: str, predicate: str) -> None:
        """Adds a warning. `predicate` completes "The annotation KEY ..."."""
        self._reader.warnings.append(f"The {self.subject(name)} {predicate}")

    def ignore(self, name: str, why: str = "") -> None:
        """Warns that an annotation is ignored. `why` is a sentence without its full stop."""
        self._reader.warnings.append(
            f"Orchestra ignores the {self.subject(name)}" + (f". {why}" if why else "")
        )
