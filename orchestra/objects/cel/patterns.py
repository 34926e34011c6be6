"""Regular expressions with Go's syntax, matched in linear time by RE2.

RE2 is loaded by the first pattern. Its automata are limited in memory, and so is the cache of them.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

from orchestra.objects.cel.values import shown, utf8

LENGTH_MAX: Final = 32 * 1024
# The memory of a pattern, which RE2 fills on demand. A megabyte allows some 80,000 instructions. Few
# patterns need more, such as `\pL{1,253}`, and only a few of those are kept.
_USUAL_BYTES: Final = 1 << 20
_USUAL_KEPT: Final = 192
_LARGE_BYTES: Final = 8 << 20
_LARGE_KEPT: Final = 8
_BYTES_PER_INSTRUCTION: Final = 12
_STEPS_PER_WORK: Final = 256

_TOO_LARGE: Final = "pattern too large - compile failed"
_GO_WORDS: Final = {
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "bad repetition operator": "invalid nested repetition operator",
    "invalid repetition size": "invalid repeat count",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "invalid named capture group": "invalid named capture",
    "trailing \\": "trailing backslash at end of expression",
    _TOO_LARGE: "expression too large",
}


class PatternError(ValueError):
    """A pattern cannot be used. The text is Go's: error parsing regexp: missing closing ): `(a`."""

    def __init__(self, message: str, size: int = 0) -> None:
        super().__init__(message)
        # How many instructions were compiled in vain.
        self.size = size


class Pattern:
    """A compiled pattern. Do not keep it: `compiled` does, within a bound on memory."""

    __slots__ = ("_regexp", "size")

    def __init__(self, regexp: Any) -> None:
        self._regexp = regexp
        # The number of instructions. At worst, a search takes a step for each of them at each byte.
        self.size: int = regexp.programsize

    def work(self, text: str) -> int:
        """The most that a search can take, in a budget's units of work. `search` itself has no bound."""
        return self.size * len(text) // _STEPS_PER_WORK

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
    """Compiles a pattern, or finds it in the cache. Raises: PatternError.

    Compiling takes about 0.3 microseconds an instruction: bound the sum of `size` over many patterns.
    """
    if len(pattern) > LENGTH_MAX:
        raise PatternError(f"error parsing regexp: expression too large: more than {LENGTH_MAX} characters")
    try:
        found = _usual(pattern)
    except ImportError as missing:
        raise PatternError(
            "this master cannot match patterns: the package google-re2 is for x86-64 and 64-bit Arm with "
            f"glibc 2.27 ({missing})"
        ) from None
    if found == _TOO_LARGE:
        found = _large(pattern)
    if isinstance(found, Pattern):
        return found
    problem, _, part = found.partition(": ")
    size = _LARGE_BYTES // _BYTES_PER_INSTRUCTION if found == _TOO_LARGE else len(pattern) + 100
    raise PatternError(
        f"error parsing regexp: {_GO_WORDS.get(problem, problem)}: `{shown(part or pattern)}`", size
    )


@lru_cache(_USUAL_KEPT)
def _usual(pattern: str) -> Pattern | str:
    return _compile(pattern, _USUAL_BYTES)


@lru_cache(_LARGE_KEPT)
def _large(pattern: str) -> Pattern | str:
    return _compile(pattern, _LARGE_BYTES)


def _compile(pattern: str, memory: int) -> Pattern | str:
    """A pattern, or what RE2 finds wrong with it."""
    import re2

    options = re2.Options()
    options.max_mem = memory
    options.log_errors = False
    options.never_capture = True
    try:
        return Pattern(re2.compile(utf8(pattern), options))
    except re2.error as error:
        return str(error.args[0], "utf-8", "replace")
    finally:
        # The library has a cache of its own.
        re2.purge()
