"""The hook by which CEL's regular expressions reach a master's pattern worker.

Code in `orchestra.objects` must not do I/O itself. So it calls `PatternWorker.ask`, which a master sets at
startup.
"""

from collections.abc import Callable
from typing import ClassVar, NamedTuple


class PatternAnswer(NamedTuple):
    """The worker process's result for one regular expression."""

    # RE2's error message, or "" if the expression compiles.
    problem: str
    # The size of the compiled program.
    instructions: int
    compile_seconds: float
    # The start and the end of each match, as byte offsets into the text.
    spans: list[tuple[int, int]]


class PatternWorker:
    """Holds the function that sends a regular expression to the worker process."""

    # This is `pattern_worker.compile_and_match` in a master. It is None in other programs, which compile
    # every expression themselves. The arguments are the expression, RE2's memory limit in bytes, the text to
    # search, and the largest number of matches to find. The function returns None if the worker exceeds its
    # CPU time limit.
    ask: ClassVar[Callable[[bytes, int, bytes, int], PatternAnswer | None] | None] = None
