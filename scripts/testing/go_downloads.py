"""Keeps scripts and tests from taking files out of downloaded Go modules, which are only for building programs.

`./scripts/check` runs this program. It rejects every way in which Go tells where a download lies, or copies one.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
_WAYS = re.compile(
    "|".join(
        (
            # The fields of `go list` and `go mod download` that are paths, in a template or in JSON.
            r"\{\{[^}]*\.(Dir|GoMod|Zip)\b",
            r"""(\[|\.get\()["'](Dir|GoMod|Zip)["']""",
            r"\bgo\W+list\b.*-json",
            r"\bmod\W+(download|vendor)\b",
            # The cache and the proxy themselves.
            r"GOMODCACHE|pkg\W+mod\b",
            r"/@v/",
        )
    )
)
# A build with another GOPATH may share the cache.
_SHARED_CACHE = re.compile(r'^\s*"GOMODCACHE": ')
_EXEMPT_FILES = ("scripts/testing/go_downloads.py", "tests/unit/testing/test_go_downloads.py")


def offending_lines(text: str) -> list[int]:
    """Returns the numbers of the lines that locate or copy a download."""
    return [
        number
        for number, line in enumerate(text.splitlines(), 1)
        if _WAYS.search(line) and not _SHARED_CACHE.match(line)
    ]


def main() -> int:
    problems = [
        f"{path.relative_to(ROOT)}:{line}: take no file out of a Go module: build its program, and ask that"
        for folder in (".ci", "scripts", "tests")
        for path in sorted((ROOT / folder).rglob("*"))
        if path.is_file() and path.suffix in ("", ".py", ".sh", ".go")
        if "node_modules" not in path.parts and str(path.relative_to(ROOT)) not in _EXEMPT_FILES
        for line in offending_lines(path.read_text(encoding="utf-8", errors="replace"))
    ]
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
