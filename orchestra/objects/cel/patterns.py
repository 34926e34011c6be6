"""Regular expressions with Go's syntax, matched in linear time by RE2.

RE2 is loaded by the first pattern. Its automata are limited in memory, and so is the cache of them.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from orchestra.objects.cel.schema_types import utf8

LENGTH_MAX: Final = 32 * 1024
# A third of it may be the program, which allows some 40,000 instructions. The rest is filled on demand.
_MEMORY_MAX: Final = 1024 * 1024
_CACHED_MAX: Final = 256


class PatternError(ValueError):
    """A pattern cannot be used. The text is Go's: error parsing regexp: missing closing ): `(a`."""


class Pattern:
    """A compiled pattern. Do not keep it: `compiled` does, within a bound on memory."""

    __slots__ = ("_regexp", "size")

    def __init__(self, regexp: Any) -> None:
        self._regexp = regexp
        # The number of instructions. At worst, a search takes a step for each of them at each byte.
        self.size: int = regexp.programsize

    def search(self, text: str) -> bool:
        """Whether the pattern matches anywhere in the text."""
        return self._regexp.search(utf8(text)) is not None

    def find_all(self, text: str) -> Iterator[str]:
        """The matches from left to right. As in Go, an empty one right after another is none."""
        data, last_end = utf8(text), -1
        for found in self._regexp.finditer(data):
            start, end = found.span()
            inside_character = start < len(data) and data[start] & 0xC0 == 0x80
            if end > last_end and not inside_character:
                yield data[start:end].decode(errors="replace")
            last_end = end


def compiled(pattern: str) -> Pattern:
    """Compiles a pattern, or finds it in the cache. Raises: PatternError."""
    if len(pattern) > LENGTH_MAX:
        raise PatternError(f"error parsing regexp: expression too large: more than {LENGTH_MAX} characters")
    found = _compiled(pattern)
    if isinstance(found, str):
        raise PatternError(found)
    return found


@lru_cache(_CACHED_MAX)
def _compiled(pattern: str) -> Pattern | str:
    try:
        import re2
    except ImportError as missing:
        return f"patterns need the package google-re2, which this master cannot load: {missing}"
    options = re2.Options()
    options.max_mem = _MEMORY_MAX
    options.log_errors = False
    options.never_capture = True
    try:
        return Pattern(re2.compile(utf8(pattern), options))
    except re2.error as error:
        (said,) = error.args
        problem, _, part = (said.decode(errors="replace") if isinstance(said, bytes) else said).partition(
            ": "
        )
        return f"error parsing regexp: {_GO_WORDS.get(problem, problem)}: `{(part or pattern)[:1024]}`"
    finally:
        # The library has a cache of its own.
        re2.purge()


_GO_WORDS: Final = {
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "bad repetition operator": "invalid nested repetition operator",
    "invalid repetition size": "invalid repeat count",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "invalid named capture group": "invalid named capture",
    "trailing \\": "trailing backslash at end of expression",
    "pattern too large - compile failed": "expression too large",
}
