"""Which files a copy includes, and how it may pause their writers."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Final

from orchestra.base.errors import OrchestraError

# Long enough to read a database of 10 GB from an SD card.
DEFAULT_MAX_PAUSE_SECONDS: Final = 300.0

# Keeps the writers paused during a block, for at most so many seconds. It raises like `pause.paused`.
Pause = Callable[[float], AbstractContextManager[object]]


@dataclass(frozen=True)
class CopyPolicy:
    # None if the files have no writers, or the copy need not be consistent.
    pause: Pause | None = None
    max_pause_seconds: float = DEFAULT_MAX_PAUSE_SECONDS
    # Whether a copy that may be inconsistent is marked so. Otherwise it fails.
    allows_inconsistency: bool = False
    # Whether to refuse a file system that had stopped after an error even before the copy.
    needs_sound_source: bool = False
    # Patterns with `*`, `?` and `**`. They match at any depth, unless they begin with a slash.
    excludes: Sequence[str] = ()
    # Restricts the copy to this file of the root.
    only: str = ""

    @cached_property
    def patterns(self) -> list[list[str]]:
        """The path components of each of `excludes`, anchored at the root. Raises: OrchestraError."""
        patterns = []
        for text in self.excludes:
            parts = [part for part in text.split("/") if part not in ("", ".")]
            if ".." in parts:
                raise OrchestraError(f'the exclusion "{text}" must not contain ".."')
            if not parts:
                continue
            if parts[-1] == "**":
                # As in .gitignore, this is a directory's content without the directory.
                parts[-1] = "*"
            patterns.append(parts if text.startswith(("/", "./")) else ["**", *parts])
        return patterns

    def is_excluded(self, path: bytes) -> bool:
        """Whether to leave out a path whose parent is included."""
        if not path or not (self.only or self.excludes):
            return False
        names = path.decode(errors="surrogateescape").split("/")
        if self.only:
            return names[0] != self.only
        return any(_matches(pattern, names) for pattern in self.patterns)


def _matches(pattern: list[str], names: list[str]) -> bool:
    # The numbers of leading names that the rest of the pattern may have to match. It is read backwards,
    # since its last part rules out most paths.
    counts = [len(names)]
    for part in reversed(pattern):
        if part == "**":
            counts = list(range(max(counts) + 1))
        else:
            glob = part.replace("[", "[[]")
            counts = [count - 1 for count in counts if count and fnmatchcase(names[count - 1], glob)]
        if not counts:
            return False
    return 0 in counts
