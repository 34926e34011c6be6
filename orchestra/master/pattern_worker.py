"""Compiles and matches expensive regular expressions in a child process of the master.

RE2 keeps the interpreter's lock while it compiles, so a thread would not protect the event loop. A pattern of
a few hundred characters can take minutes. `objects.cel.patterns` calls `ask` from the threads that validate
objects. The process starts with the first such pattern, and ends when it has been idle for a while.
"""

import marshal
import select
import signal
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import lru_cache
from typing import Final

from orchestra.base.errors import Unavailable
from orchestra.objects.pattern_worker_hook import PatternAnswer

# The kernel ends the process when one question has taken this much processor time.
CPU_SECONDS_MAX: Final = 3.0
_IDLE_SECONDS: Final = 30.0
_PATTERNS_KEPT: Final = 8

_lock: Final = threading.Lock()
_process: "subprocess.Popen[bytes] | None" = None


def ask(pattern: bytes, memory: int, text: bytes, matches_max: int) -> PatternAnswer | None:
    """Compiles a pattern within `memory` bytes, and finds its first matches in a text. It blocks.

    Returns None if that takes more than CPU_SECONDS_MAX. Raises: Unavailable if the process does not work.
    """
    global _process  # noqa: PLW0603 - a master has one such process
    with _lock:
        # The first attempt may meet a process that has just ended for being idle.
        for _ in range(2):
            try:
                process = _process = _process or _start()
            except OSError as error:
                raise Unavailable(f"the master cannot start its process for patterns: {error}") from None
            assert process.stdin is not None
            assert process.stdout is not None
            with suppress(BrokenPipeError, EOFError):
                process.stdin.write(marshal.dumps((pattern, memory, text, matches_max)))
                process.stdin.flush()
                return PatternAnswer(*marshal.load(process.stdout))
            _process = None
            with suppress(BrokenPipeError), process:
                process.kill()
            if process.returncode == -signal.SIGPROF:
                return None
    raise Unavailable(f"the master's process for patterns has ended with the status {process.returncode}")


def _start() -> "subprocess.Popen[bytes]":
    command = (sys.executable, "-P", "-m", __name__)
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)


def _serve() -> None:
    """The child's program: answers questions until its master has gone, or it has been idle."""
    import re2

    from orchestra.objects.cel.patterns import compile_with_re2

    @lru_cache(_PATTERNS_KEPT)
    def timed(pattern: bytes, memory: int) -> "tuple[re2._Regexp | str, float]":
        began = time.process_time()
        return compile_with_re2(pattern, memory), time.process_time() - began

    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    while select.select([sys.stdin], [], [], _IDLE_SECONDS)[0]:
        try:
            pattern, memory, text, matches_max = marshal.load(sys.stdin.buffer)
        except EOFError:
            return
        signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)
        regexp, seconds = timed(pattern, memory)
        if isinstance(regexp, str):
            answer = PatternAnswer(regexp, 0, seconds, [])
        else:
            spans = [
                match.span() for _, match in zip(range(matches_max), regexp.finditer(text), strict=False)
            ]
            answer = PatternAnswer("", regexp.programsize, seconds, spans)
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.stdout.buffer.write(marshal.dumps(tuple(answer)))
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    _serve()
