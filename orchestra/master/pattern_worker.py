"""Compiles and matches regular expressions in a child process of the master.

The patterns come from users, for example in CEL rules. Even a short pattern can take minutes to compile. RE2
holds the GIL meanwhile, so a thread would not protect the event loop. So the threads that validate objects
pass each pattern that may be slow to `compile_and_match`. The first call starts the child process, which
exits when it has been idle for a while.

This module is also the child's program. Requests and responses are tuples, marshalled over stdin and stdout.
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

# The kernel kills the child process with SIGPROF when one request has taken this much CPU time.
CPU_SECONDS_MAX: Final = 3.0
_IDLE_SECONDS: Final = 30.0
_CACHED_PATTERNS: Final = 8

_lock: Final = threading.Lock()
_process: "subprocess.Popen[bytes] | None" = None


def compile_and_match(
    pattern: bytes, memory_bytes: int, text: bytes, matches_max: int
) -> PatternAnswer | None:
    """Compiles a pattern within a memory limit, and finds its first `matches_max` matches in a text. Blocks.

    The answer has RE2's error message or "", the number of instructions in the compiled pattern, the CPU time
    of compiling, and the start and end of each match.

    Returns None if compiling and matching together take more than CPU_SECONDS_MAX.
    Raises: Unavailable if the child process cannot be started, or keeps exiting.
    """
    global _process  # noqa: PLW0603 - a master has one such process
    with _lock:
        # Try twice, because the process may just have exited for being idle.
        for _ in range(2):
            try:
                if _process is None:
                    _process = _start()
                process = _process
            except OSError as error:
                raise Unavailable(f"the master cannot start its process for patterns: {error}") from None
            assert process.stdin is not None
            assert process.stdout is not None
            with suppress(BrokenPipeError, EOFError):
                process.stdin.write(marshal.dumps((pattern, memory_bytes, text, matches_max)))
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
    """The child's program: answers requests until the master has exited, or none has come for a while."""
    import re2

    from orchestra.objects.cel.patterns import compile_with_re2

    @lru_cache(_CACHED_PATTERNS)
    def compile_timed(pattern: bytes, memory_bytes: int) -> "tuple[re2._Regexp | str, float]":
        """Returns the compiled pattern or an error message, and the CPU seconds that compiling took."""
        began = time.process_time()
        return compile_with_re2(pattern, memory_bytes), time.process_time() - began

    signal.signal(signal.SIGPROF, signal.SIG_DFL)
    while select.select([sys.stdin], [], [], _IDLE_SECONDS)[0]:
        try:
            pattern, memory_bytes, text, matches_max = marshal.load(sys.stdin.buffer)
        except EOFError:
            return
        signal.setitimer(signal.ITIMER_PROF, CPU_SECONDS_MAX)
        regexp, seconds = compile_timed(pattern, memory_bytes)
        if isinstance(regexp, str):
            answer = PatternAnswer(problem=regexp, instructions=0, compile_seconds=seconds, spans=[])
        else:
            spans = [
                match.span() for _, match in zip(range(matches_max), regexp.finditer(text), strict=False)
            ]
            answer = PatternAnswer(
                problem="", instructions=regexp.programsize, compile_seconds=seconds, spans=spans
            )
        signal.setitimer(signal.ITIMER_PROF, 0)
        sys.stdout.buffer.write(marshal.dumps(tuple(answer)))
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    _serve()
