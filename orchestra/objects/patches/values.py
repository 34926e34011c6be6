"""Helpers for all kinds of patches: parses a patch, limits its size, and copies and compares JSON values."""

from collections.abc import Hashable
from typing import Any, Final

from orchestra.base.errors import BadRequest, TooLarge
from orchestra.objects.syntax.json_values import load_json
from orchestra.objects.syntax.tree import TreePath

PATCH_BYTES_MAX: Final = 3 * 1024 * 1024
DEPTH_MAX: Final = 64


def load_patch(data: bytes, duplicate_paths: list[TreePath] | None = None) -> Any:
    """Parses a patch, and appends the paths of duplicate keys in its JSON objects to `duplicate_paths`.

    Raises: TooLarge beyond PATCH_BYTES_MAX. BadRequest if the patch is not JSON, or exceeds the parser's
    limits on the nesting depth and on the total number of JSON values.
    """
    if len(data) > PATCH_BYTES_MAX:
        raise TooLarge(f"the patch has {len(data)} bytes; at most {PATCH_BYTES_MAX} are accepted")
    patch, paths = load_json(data, subject="the patch")
    if duplicate_paths is not None:
        duplicate_paths += paths
    return patch


def check_size(patch: Any) -> None:
    """Raises BadRequest for a value that is too large or nested too deeply."""
    json_size(patch, PATCH_BYTES_MAX)


def exceeds_size(value: Any, size: int) -> bool:
    """Whether `json_size` rejects the value with the limit `size`. It stops counting at that limit."""
    try:
        json_size(value, size)
    except BadRequest:
        return True
    return False


def json_size(value: Any, limit: int) -> int:
    """Returns the approximate size of the value as JSON, in bytes.

    Raises: BadRequest beyond `limit`, for nesting beyond DEPTH_MAX, and for keys that are not strings.
    """
    total = 0
    level = [value]
    for _ in range(DEPTH_MAX):
        below: list[Any] = []
        for one in level:
            # Quotes, brackets or separators.
            total += 2
            if isinstance(one, dict):
                for key in one:
                    if not isinstance(key, str):
                        raise BadRequest(f"the patch has {str(key)[:64]} as a key: keys are strings")
                    total += len(key)
                below.extend(one.values())
            elif isinstance(one, list):
                below.extend(one)
            elif isinstance(one, str):
                total += len(one)
            if total > limit:
                raise BadRequest(f"the patch is too large: at most {limit} bytes are accepted")
        if not below:
            return total
        level = below
    raise BadRequest(f"the patch is nested too deeply: at most {DEPTH_MAX} levels are accepted")


def clone(value: Any) -> Any:
    """Returns a deep copy of a JSON value."""
    if isinstance(value, dict):
        return {key: clone(item) for key, item in value.items()}
    if isinstance(value, list):
        return [clone(item) for item in value]
    return value


def json_equal(one: Any, other: Any) -> bool:
    """Whether two JSON values are equal: true is not 1, but 1 is 1.0."""
    if isinstance(one, dict):
        return (
            isinstance(other, dict)
            and one.keys() == other.keys()
            and all(json_equal(value, other[key]) for key, value in one.items())
        )
    if isinstance(one, list):
        return isinstance(other, list) and len(one) == len(other) and all(map(json_equal, one, other))
    if isinstance(one, bool) or isinstance(other, bool):
        return one is other
    return bool(one == other)


def identity(value: Any) -> Hashable:
    """Returns a hashable key for a JSON value. Two keys are equal exactly if their values are json_equal."""
    if isinstance(value, bool):
        return "bool", value
    if isinstance(value, list):
        return "list", *map(identity, value)
    if isinstance(value, dict):
        return "object", frozenset((key, identity(item)) for key, item in value.items())
    hashable: Hashable = value
    return hashable
