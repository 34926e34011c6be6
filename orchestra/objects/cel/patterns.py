"""Regular expressions with Go's syntax, matched in linear time by RE2.

RE2 is loaded by the first pattern. Its automata are limited in memory, and so is the cache of them.
Compiling stops all threads, so a master leaves the patterns that are slow to compile to a worker process.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import lru_cache
from typing import Any, Final

from orchestra.base.errors import BadRequest
from orchestra.base.offloading import YIELD_HOOK, yield_to_loop_thread
from orchestra.objects.cel.values import shown, utf8
from orchestra.objects.pattern_worker_hook import PatternWorker

LENGTH_MAX: Final = 32 * 1024
# Parsing a class such as `\pL` takes as long as compiling some hundred instructions.
CLASSES_MAX: Final = 256
_INSTRUCTIONS_PER_CLASS: Final = 256
# The memory of a pattern, which RE2 fills on demand. A megabyte allows some 80,000 instructions. Few
# patterns need more, such as `\pL{1,253}`, and only a few of those are kept.
_USUAL_BYTES: Final = 1 << 20
_USUAL_KEPT: Final = 192
_LARGE_BYTES: Final = 8 << 20
_LARGE_KEPT: Final = 8
_BYTES_PER_INSTRUCTION: Final = 12
_STEPS_PER_WORK: Final = 256
# A pattern of this length that fits into this memory compiles within ten milliseconds.
_QUICK_LENGTH: Final = 512
_QUICK_CLASSES: Final = 8
_QUICK_BYTES: Final = 32 << 10
# Any other one is compiled in this process only if the worker has needed less than this.
_QUICK_SECONDS: Final = 0.01
# No budget allows more matches of one pattern.
_MATCHES_MAX: Final = 250_000

_TOO_LARGE: Final = "pattern too large - compile failed"
_TOO_SLOW: Final = "expression takes too long to compile"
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

    def _spans(self, data: bytes) -> Iterable[tuple[int, int]]:
        return (found.span() for found in self._regexp.finditer(data))

    def find_all(self, text: str) -> Iterator[str]:
        """The matches from left to right. As in Go, an empty one right after another is none."""
        data = utf8(text)
        last_end = -1
        for start, end in self._spans(data):
            inside_character = start < len(data) and data[start] & 0xC0 == 0x80
            if end > last_end and not inside_character:
                yield data[start:end].decode(errors="replace")
            last_end = end


class _WorkerPattern(Pattern):
    """A pattern that only the worker process has compiled. Each search blocks until that has answered."""

    __slots__ = ("_memory", "_source")

    def __init__(self, source: str, memory: int, size: int) -> None:
        self._source = source
        self._memory = memory
        self.size = size

    def search(self, text: str) -> bool:
        return bool(self._ask(utf8(text), 1))

    def _spans(self, data: bytes) -> Iterable[tuple[int, int]]:
        return self._ask(data, _MATCHES_MAX)

    def _ask(self, data: bytes, matches_max: int) -> list[tuple[int, int]]:
        assert PatternWorker.ask is not None
        answer = PatternWorker.ask(utf8(self._source), self._memory, data, matches_max)
        if answer is None:
            raise BadRequest(f"matching the pattern `{shown(self._source)}` takes too long")
        return answer.spans


class _NeedsThread(Exception):
    """The event loop has met a pattern that the worker has to see first."""


# Is told a number of instructions, and raises if they are too many.
Spend = Callable[[int], None]

_SPEND: Final[ContextVar[Spend]] = ContextVar("spend", default=lambda _: None)


@contextmanager
def charged_to(spend: Spend) -> Iterator[None]:
    """Sets what `compiled` charges by default, as for the literal patterns of expressions."""
    token = _SPEND.set(spend)
    try:
        yield
    finally:
        _SPEND.reset(token)


def compiled(pattern: str, spend: Spend | None = None, *, is_searched: bool = True) -> Pattern:
    """Compiles a pattern, or finds it in the cache. Raises: PatternError, and what `spend` raises.

    An instruction takes half a microsecond or more. So `spend` is charged for the usual attempt before the
    large one begins, and before the event loop would wait for the worker: the loop's small budget ends there.
    is_searched: False for a caller that only checks the pattern, and so never waits for a cached one.
    """
    spend = spend or _SPEND.get()
    if (classes := pattern.count("\\p") + pattern.count("\\P")) > CLASSES_MAX:
        raise PatternError(
            f"error parsing regexp: expression too large: more than {CLASSES_MAX} Unicode classes"
        )
    if len(pattern) > LENGTH_MAX:
        raise PatternError(f"error parsing regexp: expression too large: more than {LENGTH_MAX} characters")
    spend(len(pattern) + classes * _INSTRUCTIONS_PER_CLASS)
    try:
        found = _usual(pattern)
        if is_searched and isinstance(found, _WorkerPattern) and YIELD_HOOK.get() is None:
            spend(_USUAL_BYTES // _BYTES_PER_INSTRUCTION)
    except _NeedsThread:
        if is_searched:
            spend(_USUAL_BYTES // _BYTES_PER_INSTRUCTION)
        found = _compile(pattern, _USUAL_BYTES)
    except ImportError as missing:
        raise PatternError(
            "this master cannot match patterns: the package google-re2 is for x86-64 and 64-bit Arm with "
            f"glibc 2.27 ({missing})"
        ) from None
    if found == _TOO_LARGE:
        spend(_USUAL_BYTES // _BYTES_PER_INSTRUCTION)
        found = _large(pattern)
    if isinstance(found, Pattern):
        spend(found.size)
        return found
    problem, _, part = found.partition(": ")
    spend(_LARGE_BYTES // _BYTES_PER_INSTRUCTION if found in (_TOO_LARGE, _TOO_SLOW) else 100)
    raise PatternError(f"error parsing regexp: {_GO_WORDS.get(problem, problem)}: `{shown(part or pattern)}`")


@lru_cache(_USUAL_KEPT)
def _usual(pattern: str) -> Pattern | str:
    """Raises _NeedsThread, which is not cached."""
    if PatternWorker.ask is None or _is_quick(pattern):
        return _compile(pattern, _USUAL_BYTES)
    if YIELD_HOOK.get() is None:
        raise _NeedsThread
    return _compile_in_worker(pattern, _USUAL_BYTES)


@lru_cache(_LARGE_KEPT)
def _large(pattern: str) -> Pattern | str:
    if PatternWorker.ask is None:
        return _compile(pattern, _LARGE_BYTES)
    return _compile_in_worker(pattern, _LARGE_BYTES)


def _is_quick(pattern: str) -> bool:
    if len(pattern) > _QUICK_LENGTH or pattern.lower().count("\\p") > _QUICK_CLASSES:
        return False
    return _compile(pattern, _QUICK_BYTES) != _TOO_LARGE


def _compile_in_worker(pattern: str, memory: int) -> Pattern | str:
    assert PatternWorker.ask is not None
    answer = PatternWorker.ask(utf8(pattern), memory, b"", 0)
    if answer is None:
        return _TOO_SLOW
    if answer.problem:
        return answer.problem
    if answer.compile_seconds < _QUICK_SECONDS:
        return _compile(pattern, memory)
    return _WorkerPattern(pattern, memory, answer.instructions)


def _compile(pattern: str, memory: int) -> Pattern | str:
    found = compile_with_re2(utf8(pattern), memory)
    yield_to_loop_thread()
    return found if isinstance(found, str) else Pattern(found)


def compile_with_re2(pattern: bytes, memory: int) -> Any:
    """Returns RE2's compiled pattern, or as a string what RE2 finds wrong with it."""
    import re2

    options = re2.Options()
    options.max_mem = memory
    options.log_errors = False
    options.never_capture = True
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        return str(error.args[0], "utf-8", "replace")
    finally:
        # The library has a cache of its own.
        re2.purge()
