"""The static files of the web dashboard, with their security and caching headers.

Each file is read from PAGE_FOLDER once, and kept in memory compressed.
"""

import base64
import gzip
import hashlib
import re
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.aio.rpc.web import Headers

# The dashboard's HTML, JavaScript, CSS and images.
PAGE_FOLDER: Final = Path(__file__).parents[1] / "page"
_MEDIA_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
}
# The Content-Security-Policy: the page runs only its own files, connects only to its own origin, and cannot
# turn a string into markup (Trusted Types).
_BASE_POLICY: Final = (
    "default-src 'none'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
_STRICT_POLICY: Final = f"{_BASE_POLICY}; style-src 'self'; frame-src 'self'; frame-ancestors 'none'"
# The dashboard's web terminal uses xterm.js, which writes inline styles. So it has its own iframe and policy.
_TERMINAL_POLICY: Final = f"{_BASE_POLICY}; style-src 'self' 'unsafe-inline'; frame-ancestors 'self'"


class StaticFile(NamedTuple):
    """A file, ready to be sent."""

    headers: Headers
    # The ETag with its quotes. The header adds the prefix `W/`, which marks it as a weak ETag.
    etag: str
    # The content, compressed with gzip.
    compressed: bytes


@cache
def file_names() -> frozenset[str]:
    """Returns the relative paths of all files. No other path is ever opened."""
    return frozenset(
        each.relative_to(PAGE_FOLDER).as_posix()
        for each in PAGE_FOLDER.rglob("*")
        if each.suffix in _MEDIA_TYPES
    )


def _policy(name: str, content: bytes) -> str:
    """Returns a file's Content-Security-Policy. An import map must be inline, and is allowed by hash."""
    scripts = "'self'"
    if name.endswith(".html"):
        for import_map in re.findall(rb'<script type="importmap">(.*?)</script>', content, re.DOTALL):
            scripts += f" 'sha256-{base64.b64encode(hashlib.sha256(import_map).digest()).decode()}'"
    return f"{_TERMINAL_POLICY if name == 'terminal.html' else _STRICT_POLICY}; script-src {scripts}"


@cache
def load_file(name: str) -> StaticFile:
    """Reads one of `file_names`. The cache has no limit, because all files together take about 600 KB."""
    content = (PAGE_FOLDER / name).read_bytes()
    etag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
    headers = (
        ("content-type", _MEDIA_TYPES[Path(name).suffix]),
        ("content-security-policy", _policy(name, content)),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        # The browser revalidates each time, so that it never mixes files of two versions after an upgrade.
        ("cache-control", "no-cache"),
        ("vary", "accept-encoding"),
        ("etag", f"W/{etag}"),
    )
    return StaticFile(headers, etag, gzip.compress(content, mtime=0))
