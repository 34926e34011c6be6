"""Prints the progress of `orchestra up`."""

import sys
import time
from typing import TextIO


class ProgressPrinter:
    """Prints lines with the elapsed time. On a terminal, each temporary line overwrites the previous one."""

    def __init__(self, began: float, out: TextIO | None = None) -> None:
        """Creates a printer for a command that started at `began`, in seconds on the monotonic clock."""
        self._out = out or sys.stdout
        # Whether a temporary line is overwritten. Otherwise it is printed like any other.
        self.has_temporary_lines = self._out.isatty()
        self.began = began
        self._temporary_line = ""

    def say(self, line: str) -> None:
        """Prints a permanent line."""
        self.clear()
        print(self._with_time(line), file=self._out, flush=True)

    def show(self, line: str) -> None:
        """Prints a temporary line, if it has changed."""
        if line == self._temporary_line:
            return
        self._temporary_line = line
        if self.has_temporary_lines:
            # The escape sequence returns to the start of the line, and erases it.
            print(f"\r\x1b[K{self._with_time(line)}", end="", file=self._out, flush=True)
        else:
            print(self._with_time(line), file=self._out, flush=True)

    def clear(self) -> None:
        """Removes the temporary line."""
        if self.has_temporary_lines and self._temporary_line:
            print("\r\x1b[K", end="", file=self._out, flush=True)
        self._temporary_line = ""

    def _with_time(self, line: str) -> str:
        return f"[{time.monotonic() - self.began:5.1f}s] {line}"


def pluralize(number: int, noun: str) -> str:
    """Returns a count with its noun, as in "3 nodes"."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
