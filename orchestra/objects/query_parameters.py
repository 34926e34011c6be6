"""Parses an HTTP request's query as Kubernetes does."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import parse_qs

from orchestra.base.errors import BadRequest
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import parse_duration_ns

_PARAMETERS_MAX: Final = 10_000
_DURATION_CHARS_MAX: Final = 512


class Query:
    """The parsed query parameters of a request. Instances are cached and shared, so they are immutable."""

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
        """Whether a parameter is present with any value except 0 and false."""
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
        if len(text) <= _DURATION_CHARS_MAX:
            with suppress(ValueError):
                return parse_duration_ns(text) / NS_PER_SECOND
        raise BadRequest(
            f'invalid {name} specified in the request URL - time: invalid duration "{text[:32]}"'
        )
