"""Parses and matches the patterns of a .dockerignore, which resemble git's but follow other rules.

An "exception" begins with `!`, and keeps paths that an earlier pattern ignores.

Source: Docker's manual, "Build context"; Go's filepath.Match; the behaviour of moby/patternmatcher.
"""

import os
import posixpath
import re
from pathlib import Path
from typing import Final

from orchestra.features.registry.building.text_files import lines_of
from orchestra.images.trees import BuildError

# One character of a character class, and one character or range such as a-z.
_MEMBER: Final = r"(\\.|[^\\\]-])"
_RANGE: Final = re.compile(rf"{_MEMBER}(?:-{_MEMBER})?")
# One element of a pattern: `**`, a character class, an escaped character, or any other character.
_TOKEN: Final = re.compile(rf"\*\*/?|\[\^?(?:{_RANGE.pattern})+\]|\\.|.")


class DockerIgnore:
    """The patterns of one file. The constructor reads the file, and raises BuildError or OSError."""

    def __init__(self, file: Path) -> None:
        self.file = file
        # The patterns, normalized so that all builders interpret them alike. An exception keeps its `!`.
        self.patterns: list[str] = []
        # The regular expression of each pattern, and whether a match means that the path is ignored.
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        for number, raw_line in enumerate(lines_of(file), 1):
            line = raw_line.strip()
            if raw_line.startswith("#") or not line:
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
            # Without "./", a builder would take `#` for a comment and `!` for an exception, or strip a space.
            if path.startswith(("#", "!", " ")):
                path = f"./{path}"
            self.patterns.append(f"!{path}" if is_exception else path)
        # Whether ignored folders must still be searched, because an exception such as `!build/app` may
        # include a path in them again. Docker allows that, and git does not.
        self.looks_inside = any(re.match(r"!.*(/|\*\*)", each) for each in self.patterns)

    def ignores(self, path: str) -> bool:
        """Whether a path is left out: the last pattern that matches it or one of its folders decides."""
        return next((is_ignored for rule, is_ignored in reversed(self._rules) if rule.match(path)), False)


def _compiled(pattern: str, *, is_exception: bool) -> re.Pattern[str]:
    """Returns the regular expression for the paths that a pattern matches, and for all paths below them."""
    parts = []
    for found in _TOKEN.finditer(pattern):
        token = found[0]
        rest = pattern[found.end() :]
        if token.startswith("**"):
            # `**` normally matches zero or more whole folders. It matches any text in three cases:
            # - at the end of a pattern, as in `a/**`;
            # - at the start, if only plain text follows, as in `**.key`;
            # - before anything but `/`, unless the pattern is an exception. So `a/**.key` ignores `a/b.key`,
            #   as its author surely intends. Only this case differs from Docker.
            is_suffix_pattern = not found.start() and not re.search(r"[][*?\\]", rest)
            matches_any_text = not rest or (token == "**" and (is_suffix_pattern or not is_exception))
            parts.append(".*" if matches_any_text else "(?:.*/)?")
        elif token in ("[", "\\"):
            raise ValueError("its [ ] is malformed" if token == "[" else "it ends with a backslash")
        elif token.startswith("["):
            start = "[^" if token.startswith("[^") else "["
            # Each range is a pair such as ("a", "z"), or ("a", ""). `[-1]` below drops an escaping backslash.
            ranges = _RANGE.findall(token[len(start) : -1])
            parts += [start, *("-".join(re.escape(end[-1]) for end in each if end) for each in ranges), "]"]
        else:
            parts.append({"*": "[^/]*", "?": "[^/]"}.get(token) or re.escape(token[-1]))
    return re.compile(rf"{''.join(parts)}(?:/|\Z)", re.DOTALL)
