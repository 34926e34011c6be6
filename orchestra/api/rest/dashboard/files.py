"""The files of the dashboard's page, with the headers that confine it."""

import gzip
import hashlib
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.rpc.web import Headers

PAGE: Final = Path(__file__).with_name("page")
_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
# The page runs only its own files, calls only its own origin, and cannot turn text into markup.
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
_STRICT: Final = f"{_POLICY}; style-src 'self'; frame-src 'self'; frame-ancestors 'none'"
# xterm.js writes styles of its own, so the terminal has a frame in which that is allowed.
_TERMINAL: Final = f"{_POLICY}; style-src 'self' 'unsafe-inline'; frame-ancestors 'self'"


class File(NamedTuple):
    """A file as it is sent."""

    headers: Headers
    tag: str
    compressed: bytes


@cache
def names() -> frozenset[str]:
    """Returns the paths of all files. No other path is ever opened."""
    return frozenset(each.relative_to(PAGE).as_posix() for each in PAGE.rglob("*") if each.suffix in _TYPES)


@cache
def file_named(name: str) -> File:
    """Reads one of `names`. Bound: all of them together take 300 KB here."""
    content = (PAGE / name).read_bytes()
    tag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
    headers = (
        ("content-type", _TYPES[Path(name).suffix]),
        ("content-security-policy", _TERMINAL if name == "terminal.html" else _STRICT),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        # The browser asks each time, so that an upgrade of the masters never mixes two versions.
        ("cache-control", "no-cache"),
        ("vary", "accept-encoding"),
        ("etag", f"W/{tag}"),
    )
    return File(headers, tag, gzip.compress(content, mtime=0))
