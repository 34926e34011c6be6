"""The patterns of a .dockerignore, which resemble git's but follow other rules.

Source: Docker's manual, "Build context"; Go's filepath.Match; the behaviour of moby/patternmatcher.
"""

import os
import posixpath
import re
from pathlib import Path
from typing import Final

from orchestra.images.building.images import BuildError
from orchestra.images.building.text_files import lines_of

_MEMBER: Final = r"(\\.|[^\\\]-])"
_RANGE: Final = re.compile(rf"{_MEMBER}(?:-{_MEMBER})?")
_TOKEN: Final = re.compile(rf"\*\*/?|\[\^?(?:{_RANGE.pattern})+\]|\\.|.")


class DockerIgnore:
    """The patterns of one file. Raises: BuildError, OSError."""

    def __init__(self, file: Path) -> None:
        self.file = file
        # In their shortest form, which every builder reads alike. An exception begins with `!`.
        self.patterns: list[str] = []
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        for number, line in enumerate(lines_of(file), 1):
            if line.startswith("#") or not (line := line.strip()):
                continue
            is_exception = line.startswith("!")
            path = line.removeprefix("!").strip().replace(os.sep, "/")
            try:
                if not path:
                    raise ValueError("a pattern has to follow `!`")
                path = posixpath.normpath(re.sub("^/+", "/", path)).lstrip("/") or "."
                self._rules.append((_compiled(path, is_exception=is_exception), not is_exception))
            except (ValueError, re.error) as error:
                raise BuildError(f"{file}: line {number}: {line!r:.100} is no pattern: {error}") from None
            self.patterns.append("!" * is_exception + "./" * path.startswith(("#", "!", " ")) + path)
        # Unlike git, Docker makes exceptions inside of an ignored folder.
        self.looks_inside = any(re.match(r"!.*(/|\*\*)", each) for each in self.patterns)

    def ignores(self, path: str) -> bool:
        """Whether a path is left out: the last pattern that matches it or one of its folders decides."""
        return next((verdict for rule, verdict in reversed(self._rules) if rule.match(path)), False)


def _compiled(pattern: str, *, is_exception: bool) -> re.Pattern[str]:
    """Returns the expression for the paths that a pattern matches, and for all below them."""
    parts = []
    for found in _TOKEN.finditer(pattern):
        token = found[0]
        rest = pattern[found.end() :]
        if token.startswith("**"):
            # To Docker, `a/**.key` is `a/**/.key`. Whoever ignores that means more, and gets more.
            is_suffix = not found.start() and not re.search(r"[][*?\\]", rest)
            is_any = not rest or (token == "**" and (is_suffix or not is_exception))
            parts.append(".*" if is_any else "(?:.*/)?")
        elif token in ("[", "\\"):
            raise ValueError("its [ ] is malformed" if token == "[" else "it ends with a backslash")
        elif token.startswith("["):
            start = "[^" if token.startswith("[^") else "["
            ranges = _RANGE.findall(token[len(start) : -1])
            parts += [start, *("-".join(re.escape(end[-1]) for end in each if end) for each in ranges), "]"]
        else:
            parts.append({"*": "[^/]*", "?": "[^/]"}.get(token) or re.escape(token[-1]))
    return re.compile(rf"{''.join(parts)}(?:/|\Z)", re.DOTALL)
