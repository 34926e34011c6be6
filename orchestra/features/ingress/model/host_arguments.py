"""Parses a host name and a path as users type them or paste them from a browser."""

import re
from typing import Final
from urllib.parse import quote

from orchestra.base.errors import UsageError
from orchestra.objects import names

# The groups are the scheme, the host and the path. The port, the query and the fragment are dropped.
_URL: Final = re.compile(r"(?:(\w+)://)?([^/?#]*?)(?::\d{1,5})?(/[^?#]*)?(?:[?#].*)?", re.DOTALL)
_TEXT_MAX: Final = 1024
_DNS_LABEL_MAX: Final = 63


def host_and_path(text: str) -> tuple[str, str]:
    """Parses a host name or a URL. Returns the host in lower-case ASCII (IDNA), and the path or "".

    Raises: UsageError.
    """

    def invalid_host(why: str) -> UsageError:
        return UsageError(f"invalid host {text[:99]!r}: {why}")

    found = _URL.fullmatch(text.strip()) if len(text) <= _TEXT_MAX else None
    if found is None:
        raise invalid_host("it is too long")
    scheme, host, path = found.groups("")
    if scheme.lower() not in ("", "http", "https"):
        raise invalid_host("a route is for HTTP and HTTPS only")
    wildcard = "*." if host.startswith("*.") else ""
    host = host.removeprefix("*.")
    if not host.isascii():
        import idna

        try:
            host = idna.encode(host, uts46=True).decode()
        except UnicodeError as error:
            raise invalid_host(f"it is not a valid international name ({error})") from None
    host = host.lower().removesuffix(".")
    if host.rpartition(".")[2].isdecimal() or host.count(":") > 1:
        raise invalid_host("give a name such as web.example.org, not an address")
    # `dns_subdomain` accepts no wildcard, so a letter stands in for the "*".
    if (
        names.dns_subdomain(wildcard.replace("*", "a") + host)
        or max(map(len, host.split("."))) > _DNS_LABEL_MAX
    ):
        raise invalid_host(
            "a name such as web.example.org has up to 253 letters, digits, hyphens and dots, and up to 63 "
            "between two dots"
        )
    return wildcard + host, parse_path_prefix(path) if path.strip("/") else ""


def parse_path_prefix(text: str) -> str:
    """Normalizes a path prefix, and percent-encodes it as browsers do. Raises: UsageError."""
    path = "/" + text.removesuffix("*").removeprefix("/").rstrip("/")
    if len(path) > _TEXT_MAX or re.search(r"[?#*\x00-\x1f\ud800-\udfff]|//|/\.\.?(/|$)|%2[fF]", path):
        raise UsageError(f"invalid path {text[:99]!r}: give the beginning of the paths, such as /api")
    return quote(path, safe="/%:@!$&'()+,;=")
