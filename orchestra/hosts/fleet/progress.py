"""Shows what happens on each host: a live line on a terminal, else a line for each step."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TextIO


class Progress:
    """Prints the progress of one command, and redraws each host's line if the output is a terminal."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._lines: dict[str, str] = {}
        self._drawn = 0
        self._is_paused = False
        self._width = 0
        self._is_live = False

    def begin(self, hosts: list[str]) -> None:
        """Sets the hosts. Their lines are live only if all fit the screen, since others cannot be redrawn."""
        self._lines = dict.fromkeys(hosts, "")
        self._width = max(map(len, hosts), default=0)
        self._is_live = self._out.isatty() and len(hosts) < shutil.get_terminal_size().lines

    def step(self, host: str, text: str) -> None:
        """Replaces a host's line."""
        if self._lines[host] != text:
            self._lines[host] = text
            self._write("" if self._is_live else self._line(host, text) + "\n")

    def failed(self, host: str) -> None:
        """Ends a host's live line, if it has one."""
        if self._is_live and self._lines[host]:
            self.step(host, "failed")

    def note(self, host: str, text: str) -> None:
        """Prints a text about a host that later steps do not overwrite."""
        self._write("".join(self._line(host, line) + "\n" for line in text.splitlines()))

    def say(self, text: str) -> None:
        """Prints a line that is about no single host."""
        self._write(text + "\n")

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Removes the live lines for the block, so that a question can be asked on the terminal."""
        self._is_paused = True
        self._write("")
        try:
            yield
        finally:
            self._is_paused = False

    def _line(self, host: str, text: str) -> str:
        # What a host prints must not move the cursor.
        shown = "".join(each if each.isprintable() else " " for each in text.expandtabs())
        return f"{host:<{self._width}}  {shown}"

    def _write(self, lasting: str) -> None:
        live = []
        if self._is_live and not self._is_paused:
            columns = shutil.get_terminal_size().columns - 1
            live = [self._line(host, text)[:columns] + "\n" for host, text in self._lines.items() if text]
        erase = f"\x1b[{self._drawn}F\x1b[J" if self._drawn else ""
        self._drawn = len(live)
        self._out.write(erase + lasting + "".join(live))
        self._out.flush()
