"""Reads a host name and a path as people type them, or paste them from a browser."""

import re
from typing import Final
from urllib.parse import quote

from orchestra.base.errors import UsageError
from orchestra.objects import names

_URL: Final = re.compile(r"(?:(\w+)://)?([^/?#]*?)(?::\d{1,5})?(/[^?#]*)?(?:[?#].*)?", re.DOTALL)
_TEXT_MAX: Final = 1024
_LABEL_MAX: Final = 63


def host_and_path(text: str) -> tuple[str, str]:
    """Returns the name in a host or a URL as DNS has it, and the URL's path or "". A port is dropped.

    Raises: UsageError.
    """

    def refusal(why: str) -> UsageError:
        return UsageError(f"invalid host {text[:99]!r}: {why}")

    found = _URL.fullmatch(text.strip()) if len(text) <= _TEXT_MAX else None
    if found is None:
        raise refusal("it is too long")
    scheme, host, path = found.groups("")
    if scheme.lower() not in ("", "http", "https"):
        raise refusal("a route is for HTTP and HTTPS only")
    wildcard, host = "*." * host.startswith("*."), host.removeprefix("*.")
    if not host.isascii():
        import idna

        try:
            host = idna.encode(host, uts46=True).decode()
        except UnicodeError as error:
            raise refusal(f"it is no valid international name ({error})") from None
    host = host.lower().removesuffix(".")
    if host.rpartition(".")[2].isdecimal() or host.count(":") > 1:
        raise refusal("give a name such as web.example.org, not an address")
    if names.dns_subdomain(wildcard.replace("*", "a") + host) or max(map(len, host.split("."))) > _LABEL_MAX:
        raise refusal(
            "a name such as web.example.org has up to 253 letters, digits, hyphens and dots, and up to 63 "
            "between two dots"
        )
    return wildcard + host, path_of(path) if path.strip("/") else ""


def path_of(text: str) -> str:
    """Returns a prefix of paths as browsers send it. Raises: UsageError."""
    path = "/" + text.removesuffix("*").removeprefix("/").rstrip("/")
    if len(path) > _TEXT_MAX or re.search(r"[?#*\x00-\x1f\ud800-\udfff]|//|/\.\.?(/|$)|%2[fF]", path):
        raise UsageError(f"invalid path {text[:99]!r}: give the beginning of the paths, such as /api")
    return quote(path, safe="/%:@!$&'()+,;=")
