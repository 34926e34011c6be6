"""Regular expressions ("patterns") with Go's syntax, matched in linear time by the RE2 library.

RE2 is imported on first use. Each compiled pattern has a memory limit, and only a limited number are cached.
A pattern's size is the number of "instructions" in RE2's compiled program. Where RE2 is not installed,
the slower `automata` stands in for it.

RE2 holds the GIL while it compiles, which stops all threads. So a master sends patterns that may be slow to
compile to "the worker", a child process, by calling `PatternWorker.ask`. In programs other than a master,
`ask` is None. Waiting for the worker blocks, so it should happen in a thread, and not on the event loop.

A CEL evaluation or a schema validation limits its CPU time with a "budget", to which it charges compiling and
searching. It first tries with a small budget on the event loop. If that runs out, it starts again with a
large one in a thread.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final

from orchestra.base.errors import BadRequest
from orchestra.base.offloading import YIELD_HOOK, yield_to_loop_thread
from orchestra.objects.cel.text import shorten_for_error, utf8
from orchestra.objects.pattern_worker_hook import PatternWorker

if TYPE_CHECKING:
    from orchestra.objects.cel.automata.program import Instruction, Match

LENGTH_MAX: Final = 32 * 1024
# The most Unicode classes such as `\pL` in a pattern. Parsing one takes as long as compiling a few hundred
# instructions.
CLASSES_MAX: Final = 256
_INSTRUCTIONS_PER_CLASS: Final = 256
# RE2's memory limit for one pattern, and the number of patterns that are cached with this limit. RE2 uses the
# memory on demand. A megabyte allows about 80,000 instructions. The few patterns that need more, such as
# `\pL{1,253}`, are compiled again with the large limit.
_USUAL_BYTES: Final = 1 << 20
_USUAL_CACHE_SIZE: Final = 192
_LARGE_BYTES: Final = 8 << 20
_LARGE_CACHE_SIZE: Final = 8
_BYTES_PER_INSTRUCTION: Final = 12
# About 87,000, which is more than any caller's budget on the event loop allows.
_USUAL_INSTRUCTIONS_MAX: Final = _USUAL_BYTES // _BYTES_PER_INSTRUCTION
# The charge for a pattern with a syntax error, in instructions.
_SYNTAX_ERROR_COST: Final = 100
# One unit of work pays for compiling one instruction, or for this many steps of a search.
STEPS_PER_WORK: Final = 256
# A step of a search in Python takes as long as this many of RE2's.
_PYTHON_SLOWDOWN: Final = 200
# A pattern within these three limits compiles within _QUICK_SECONDS, and so need not go to the worker.
_QUICK_LENGTH: Final = 512
_QUICK_CLASSES: Final = 8
_QUICK_BYTES: Final = 32 << 10
# Any other pattern goes to the worker first. If it compiles there within this time, this process compiles it
# too, and searches with it. Otherwise the worker also does the searches.
_QUICK_SECONDS: Final = 0.01
# The most matches to request from the worker. A caller's budget would run out before it had used them all.
_MATCHES_MAX: Final = 250_000

# RE2's error for a pattern that exceeds its memory limit, and ours for one that exceeds the worker's time.
_TOO_LARGE: Final = "pattern too large - compile failed"
_TOO_SLOW: Final = "expression takes too long to compile"
# Translates RE2's error messages to Go's.
_GO_MESSAGES: Final = {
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


# Charges instructions or steps to the caller's budget, and raises an exception if that is exceeded.
Spend = Callable[[int], None]


def _spend_nothing(_: int) -> None:
    """Stands for a budget without a limit."""


class PatternError(ValueError):
    """A pattern is invalid. The message is Go's: error parsing regexp: missing closing ): `(a`."""


class Pattern:
    """A compiled pattern. Do not store it for long: `compile_pattern` caches it within a memory limit."""

    __slots__ = ("_regexp", "size")

    def __init__(self, regexp: Any) -> None:
        self._regexp = regexp
        # The number of instructions. At worst, a search takes one step per instruction and byte of text.
        self.size: int = regexp.programsize

    def search(self, text: str, spend: Spend = _spend_nothing) -> bool:
        """Whether the pattern matches anywhere in the text. `spend` is charged the search, in RE2's steps."""
        spend(self.size * len(text))
        return self._has_match(utf8(text))

    def _has_match(self, data: bytes) -> bool:
        return self._regexp.search(data) is not None

    def _spans(self, data: bytes) -> Iterable[tuple[int, int]]:
        """Returns the start and end of each match, as byte offsets."""
        return (match.span() for match in self._regexp.finditer(data))

    def find_all(self, text: str, spend: Spend = _spend_nothing) -> Iterator[str]:
        """Yields the matches from left to right. As in Go, an empty match right after a match is skipped."""
        spend(self.size * len(text))
        data = utf8(text)
        last_end = -1
        for start, end in self._spans(data):
            # An empty match can lie before a continuation byte of UTF-8.
            inside_character = start < len(data) and data[start] & 0xC0 == 0x80
            if end > last_end and not inside_character:
                yield data[start:end].decode(errors="replace")
            last_end = end


class _WorkerPattern(Pattern):
    """A pattern that only the worker process has compiled. Each search blocks until the worker responds."""

    __slots__ = ("_memory_bytes", "_source")

    def __init__(self, source: str, memory_bytes: int, size: int) -> None:
        self._source = source
        self._memory_bytes = memory_bytes
        self.size = size

    def _has_match(self, data: bytes) -> bool:
        return bool(self._search_in_worker(data, matches_max=1))

    def _spans(self, data: bytes) -> Iterable[tuple[int, int]]:
        return self._search_in_worker(data, _MATCHES_MAX)

    def _search_in_worker(self, data: bytes, matches_max: int) -> list[tuple[int, int]]:
        assert PatternWorker.ask is not None
        answer = PatternWorker.ask(utf8(self._source), self._memory_bytes, data, matches_max)
        if answer is None:
            raise BadRequest(f"matching the pattern `{shorten_for_error(self._source)}` takes too long")
        return answer.spans


class _PythonPattern(Pattern):
    """A pattern on a machine without RE2.

    A search is charged for the steps that it takes. At Python's speed, the worst case of an ordinary pattern
    would exceed budgets that RE2 keeps.
    """

    __slots__ = ("_program",)

    def __init__(self, program: "Sequence[Instruction]") -> None:
        self._program = program
        self.size = len(program)

    def search(self, text: str, spend: Spend = _spend_nothing) -> bool:
        # Encoding the text takes time also if the search ends at its first character.
        spend(len(text))
        return self._first_match(utf8(text).decode(), spend, start=0, takes_any=True) is not None

    def find_all(self, text: str, spend: Spend = _spend_nothing) -> Iterator[str]:
        spend(len(text))
        text = utf8(text).decode()
        start = 0
        last_end = -1
        while match := self._first_match(text, spend, start):
            if match.end > last_end:
                yield text[match.start : match.end]
            last_end = match.end
            start = max(match.end, match.start + 1)

    def _first_match(self, text: str, spend: Spend, start: int, *, takes_any: bool = False) -> "Match | None":
        from orchestra.objects.cel.automata.program import search

        def spend_python_steps(steps: int) -> None:
            spend(steps * _PYTHON_SLOWDOWN)

        return search(self._program, text, spend_python_steps, start=start, takes_any=takes_any)


class _NeedsThread(Exception):
    """A pattern must go to the worker, but the code is running on the event loop, which must not block."""


_SPEND: Final[ContextVar[Spend]] = ContextVar("spend", default=_spend_nothing)


@contextmanager
def charged_to(spend: Spend) -> Iterator[None]:
    """Within the block, `compile_pattern` charges this `spend` if it is called without one.

    This lets a caller of the CEL compiler pay for the literal patterns in an expression, such as the one in
    `name.matches("^a+$")`, which the CEL compiler passes to `compile_pattern`.
    """
    token = _SPEND.set(spend)
    try:
        yield
    finally:
        _SPEND.reset(token)


def compile_pattern(pattern: str, spend: Spend | None = None, *, only_validate: bool = False) -> Pattern:
    """Compiles a pattern, or finds it in the cache. Raises: PatternError, and whatever `spend` raises.

    `spend` is called with the cost of each stage of compiling, in instructions. Two stages must not run on
    the event loop: compiling with the large memory limit, and waiting for the worker. To get the caller into
    a thread first, `spend` is called with _USUAL_INSTRUCTIONS_MAX. This exceeds any budget on the event loop,
    so `spend` raises, and the caller starts again in a thread. With `only_validate`, the caller only checks
    that the pattern is valid. On the event loop, a pattern that would go to the worker is then compiled in
    this process, and does not force the caller into a thread.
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
        # The result is a Pattern, or an error message.
        result = _compile_usual(pattern)
        if not only_validate and isinstance(result, _WorkerPattern) and _is_on_event_loop():
            spend(_USUAL_INSTRUCTIONS_MAX)
    except _NeedsThread:
        if not only_validate:
            spend(_USUAL_INSTRUCTIONS_MAX)
        # The caller only validates, or its `spend` has not raised. Compile here, without the worker.
        result = _compile(pattern, _USUAL_BYTES)
    if result == _TOO_LARGE:
        spend(_USUAL_INSTRUCTIONS_MAX)
        result = _compile_large(pattern)
    if isinstance(result, Pattern):
        spend(result.size)
        return result
    problem, _, part = result.partition(": ")
    # A failed attempt took time too: much for an oversized pattern, and little for a syntax error.
    spend(_LARGE_BYTES // _BYTES_PER_INSTRUCTION if result in (_TOO_LARGE, _TOO_SLOW) else _SYNTAX_ERROR_COST)
    raise PatternError(
        f"error parsing regexp: {_GO_MESSAGES.get(problem, problem)}: `{shorten_for_error(part or pattern)}`"
    )


def group_finder(pattern: str) -> Callable[[str], dict[str, str] | None]:
    """Returns a function that gives the groups of the first match in a text, by number and by name.

    The pattern must be valid and small: nothing is charged. Groups outside the match are left out.
    """
    if _has_re2():
        import re2

        regexp = re2.compile(pattern)

        def groups_by_re2(text: str) -> dict[str, str] | None:
            if (match := regexp.search(text)) is None:
                return None
            groups = dict(enumerate((match[0], *match.groups()))) | match.groupdict()
            return {str(key): captured for key, captured in groups.items() if captured is not None}

        return groups_by_re2

    from orchestra.objects.cel.automata.program import search
    from orchestra.objects.cel.automata.syntax import translate

    program = translate(pattern, _USUAL_INSTRUCTIONS_MAX, captures=True)

    def groups_in_python(text: str) -> dict[str, str] | None:
        match = search(program, text)
        return None if match is None else match.groups(text)

    return groups_in_python


def _is_on_event_loop() -> bool:
    # This context variable is set only in the threads to which the event loop hands long computations.
    return YIELD_HOOK.get() is None


@lru_cache(_USUAL_CACHE_SIZE)
def _compile_usual(pattern: str) -> Pattern | str:
    """Compiles with the usual memory limit. Returns the pattern, or an error message.

    Raises: _NeedsThread, which `lru_cache` does not cache.
    """
    if not _has_worker() or _is_quick_to_compile(pattern):
        return _compile(pattern, _USUAL_BYTES)
    if _is_on_event_loop():
        raise _NeedsThread
    return _compile_in_worker(pattern, _USUAL_BYTES)


@lru_cache(_LARGE_CACHE_SIZE)
def _compile_large(pattern: str) -> Pattern | str:
    """Compiles with the large memory limit. Returns the pattern, or an error message."""
    if not _has_worker():
        return _compile(pattern, _LARGE_BYTES)
    return _compile_in_worker(pattern, _LARGE_BYTES)


def _has_worker() -> bool:
    # Python code gives up the GIL by itself.
    return PatternWorker.ask is not None and _has_re2()


@cache
def _has_re2() -> bool:
    try:
        import re2  # noqa: F401
    except ImportError:
        return False
    return True


def _is_quick_to_compile(pattern: str) -> bool:
    if len(pattern) > _QUICK_LENGTH or pattern.lower().count("\\p") > _QUICK_CLASSES:
        return False
    return _compile(pattern, _QUICK_BYTES) != _TOO_LARGE


def _compile_in_worker(pattern: str, memory_bytes: int) -> Pattern | str:
    """Lets the worker compile a pattern first, and compiles it in this process too if that was quick."""
    assert PatternWorker.ask is not None
    # With an empty text and at most 0 matches, the worker only compiles. None means that it took too long.
    answer = PatternWorker.ask(utf8(pattern), memory_bytes, b"", 0)
    if answer is None:
        return _TOO_SLOW
    if answer.problem:
        return answer.problem
    if answer.compile_seconds < _QUICK_SECONDS:
        return _compile(pattern, memory_bytes)
    return _WorkerPattern(pattern, memory_bytes, answer.instructions)


def _compile(pattern: str, memory_bytes: int) -> Pattern | str:
    if not _has_re2():
        return _compile_in_python(pattern, memory_bytes)
    result = compile_with_re2(utf8(pattern), memory_bytes)
    # RE2 may have held the GIL for long. If this is not the event loop's thread, let the loop run now.
    yield_to_loop_thread()
    return result if isinstance(result, str) else Pattern(result)


def _compile_in_python(pattern: str, memory_bytes: int) -> Pattern | str:
    from orchestra.objects.cel.automata.syntax import InvalidPattern, translate

    try:
        return _PythonPattern(translate(utf8(pattern).decode(), memory_bytes // _BYTES_PER_INSTRUCTION))
    except InvalidPattern as error:
        return str(error)


def compile_with_re2(pattern: bytes, memory_bytes: int) -> Any:
    """Returns RE2's compiled pattern, or its error message as a string."""
    import re2

    options = re2.Options()
    options.max_mem = memory_bytes
    options.log_errors = False
    options.never_capture = True
    try:
        return re2.compile(pattern, options)
    except re2.error as error:
        return str(error.args[0], "utf-8", "replace")
    finally:
        # Empty the library's own cache, which would keep patterns beyond our memory limit.
        re2.purge()
