"""Reads JSON documents that concern container images, such as manifests, configs and registry responses.

The documents are untrusted, so every size and type is checked. A member is a key of a JSON object with its
value, as in RFC 8259.
"""

import json
from collections.abc import Mapping
from typing import Any, TypeVar

from orchestra.images.oci.errors import FormatError

T = TypeVar("T")
_TYPE_NAMES = {str: "a string", int: "an integer", list: "a list", dict: "a map", bool: "true or false"}


def load_object(data: bytes, what: str, bytes_max: int) -> dict[str, Any]:
    """Parses a JSON object of at most `bytes_max` bytes. `what` names it in errors. Raises: FormatError."""
    if len(data) > bytes_max:
        raise FormatError(f"{what} is larger than {bytes_max} bytes")
    try:
        found = json.loads(data)
    except (ValueError, RecursionError) as error:
        raise FormatError(f"{what} is not JSON: {error}") from None
    if not isinstance(found, dict):
        raise FormatError(f"{what} is not a JSON object")
    return found


def member(document: Mapping[str, Any], key: str, kind: type[T]) -> T:
    """Returns a member of a JSON object, after checking its type.

    A member that is absent or null gives the type's empty value, such as "", 0 or [].

    Raises: FormatError.
    """
    value = document.get(key)
    if value is None:
        return kind()
    if type(value) is not kind:
        raise FormatError(f"{key!r:.100} has to be {_TYPE_NAMES[kind]}")
    return value


def members(document: Mapping[str, Any], key: str, kind: type[T]) -> tuple[T, ...]:
    """Returns the items of the list at `key`, which must all have the type `kind`. Raises: FormatError."""
    values = member(document, key, list)
    if any(type(value) is not kind for value in values):
        raise FormatError(f"each item of {key!r} has to be {_TYPE_NAMES[kind]}")
    return tuple(values)


def string_map(document: Mapping[str, Any], key: str) -> dict[str, str]:
    """Returns a member that maps strings to strings, such as labels or annotations. Raises: FormatError."""
    values = member(document, key, dict)
    return {name: member(values, name, str) for name in values}
