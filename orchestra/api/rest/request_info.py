"""Reads the path and the query of a request as Kubernetes does. Pure."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple
from urllib.parse import parse_qs, unquote

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import parse_duration_ns

_PARAMETERS_MAX: Final = 10_000
_CACHED_CHARS_MAX: Final = 512
# After a namespace's name, these are parts of the Namespace, and no resources within it.
_OF_NAMESPACES: Final = ("status", "finalize")
_VERBS: Final = {
    "GET": "get",
    "HEAD": "get",
    "POST": "create",
    "PUT": "update",
    "PATCH": "patch",
    "DELETE": "delete",
}


class Query:
    """The parameters of a request."""

    __slots__ = ("_values", "raw")

    def __init__(self, raw: str) -> None:
        """Parses the part after the "?". Raises: BadRequest."""
        self.raw = raw
        try:
            self._values: Mapping[str, Sequence[str]] = parse_qs(
                raw, keep_blank_values=True, max_num_fields=_PARAMETERS_MAX
            )
        except ValueError:
            raise BadRequest(f"the request has more than {_PARAMETERS_MAX} parameters") from None

    def __contains__(self, name: str) -> bool:
        return name in self._values

    def all(self, name: str) -> Sequence[str]:
        """Returns every value of a parameter."""
        return self._values.get(name, ())

    def text(self, name: str) -> str:
        """Returns the first value of a parameter, or "" if there is none."""
        values = self._values.get(name)
        return values[0] if values else ""

    def flag(self, name: str) -> bool:
        """Whether a parameter is there with any value but 0 and false."""
        return name in self._values and self.text(name).lower() not in ("0", "false")

    def number(self, name: str) -> int | None:
        """Returns a parameter that is a whole number, or None if there is none. Raises: BadRequest."""
        if not (text := self.text(name)):
            return None
        if not re.fullmatch("[-+]?[0-9]{1,18}", text):
            raise BadRequest(f'the parameter {name} has to be a whole number, and is "{text[:32]}"')
        return int(text)

    def seconds(self, name: str) -> float:
        """Returns a parameter that is a duration such as 1m30s, or 0 if there is none. Raises: BadRequest."""
        text = self.text(name)
        if not text:
            return 0
        if len(text) <= _CACHED_CHARS_MAX:
            with suppress(ValueError):
                return parse_duration_ns(text) / NS_PER_SECOND
        raise BadRequest(
            f'invalid {name} specified in the request URL - time: invalid duration "{text[:32]}"'
        )


_usual_query = lru_cache(256)(Query)


class Target(NamedTuple):
    """What a request is about. Without a `plural`, it is about its path alone, such as /version."""

    # Kubernetes' verb: get, list, watch, create and so on. For a path alone, the method in lower case.
    verb: str
    path: str
    query: Query
    group: str = ""
    version: str = ""
    namespace: str = ""
    plural: str = ""
    name: str = ""
    subresource: str = ""
    # What follows the subresource, still percent-encoded and with its first slash: the path of a proxy.
    rest: str = ""


def parse_target(method: str, target: str) -> Target:
    """Finds what a request is about. Raises: BadRequest."""
    path, _, text = target.partition("?")
    query = _usual_query(text) if len(text) <= _CACHED_CHARS_MAX else Query(text)
    parts = path.split("/")
    root = parts[1] if len(parts) > 3 and not parts[0] else ""
    if root == "api":
        group = ""
        at = 3
    elif root == "apis" and parts[2]:
        group = parts[2]
        at = 4
    else:
        group = ""
        at = len(parts)
    if at >= len(parts) or not parts[at]:
        return Target("get" if method == "HEAD" else method.lower(), unquote(path), query)
    version = parts[at - 1]
    verb = _VERBS.get(method) or method.lower()
    if is_old_watch := parts[at] == "watch" and verb == "get" and len(parts) > at + 1:
        at += 1
    namespace = ""
    if parts[at] == "namespaces" and len(parts) > at + 2 and parts[at + 2] not in ("", *_OF_NAMESPACES):
        namespace, at = _name(parts[at + 1]), at + 2
    plural, name, subresource = (*parts[at : at + 3], "", "")[:3]
    rest = "/" + "/".join(parts[at + 3 :]) if len(parts) > at + 3 else ""
    if name or subresource:
        name = _name(name)
    elif verb == "get":
        verb = "watch" if query.flag("watch") else "list"
    elif verb == "delete":
        verb = "deletecollection"
    verb = "watch" if is_old_watch else verb
    return Target(verb, path, query, group, version, namespace, plural, name, subresource, rest)


def _name(segment: str) -> str:
    name = unquote(segment)
    if name in ("", ".", "..") or "/" in name or "%" in name:
        raise BadRequest(
            f'"{name[:253]}" is no name: it may not be empty, "." or "..", nor contain "/" or "%"'
        )
    return name
