"""Validates the names in an X.509 certificate, and matches them against a host, as Go's crypto/x509 does."""

import ipaddress
import re
from typing import Final

from orchestra.base.go_x509.der import Malformed

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

# Labels of visible ASCII characters other than the dot, separated by dots.
_DOMAIN: Final = re.compile(r"[!-\-/-~]+(?:\.[!-\-/-~]+)*")
# A stricter syntax, for host names. `matches_host` honors a wildcard only if both names follow this syntax.
_HOST: Final = re.compile(r"[a-z0-9_][a-z0-9_-]*(?:\.[a-z0-9_][a-z0-9_-]*)*")
# The two forms of a mailbox's local part. Source: RFC 2821, §4.1.2.
_QUOTED_MAILBOX: Final = re.compile(r'"((?:[^\0\t\n\r"\\]|\\[^\0\n\r])*)"@(.*)', re.DOTALL)
_PLAIN_MAILBOX: Final = re.compile(r"((?:[0-9A-Za-z!#$%&'*+/=?^_`{|}~.-]|\\.)+)@(.*)", re.DOTALL)
_SCHEME: Final = r"[A-Za-z][A-Za-z0-9+.-]*:"
_ESCAPE: Final = r"%[0-9A-Fa-f]{2}"
# A URI reference (RFC 3986, §4.1), with only the restrictions that Go enforces.
_URI: Final = re.compile(
    rf"""
    (?: {_SCHEME} (?!/) [^?#]*  # Opaque, such as urn:a:b.
      | (?: {_SCHEME} | (?![^/?#]*:) )
        (?: // (?: (?:[A-Za-z0-9._:~!$&'()*+,;=@-]|{_ESCAPE})* @ )?  # The user.
               (?P<host> (?:[^/?#@%]|{_ESCAPE})* ) (?![^/?#])
          | (?!//) )
        (?:[^?#%]|{_ESCAPE})*  # The path.
    )
    (?: \? [^#]* )?
    (?: \# (?:[^%]|{_ESCAPE})* )?
    """,
    re.VERBOSE,
)
_URI_HOST: Final = re.compile(r"""(?:[A-Za-z0-9._~!$&'()*+,;=:\]<>"-]|%25)*""")
_PORT: Final = re.compile(r"(?::[0-9]*)?")


def parse_ip(text: str) -> IpAddress | None:
    """Parses an IP address. Returns None for any other text, and for an IPv6 zone as in `fe80::1%eth0`."""
    try:
        return None if "%" in text else ipaddress.ip_address(text)
    except ValueError:
        return None


def unmapped(address: IpAddress) -> IpAddress:
    """Returns the IPv4 address that an IPv4-mapped address stands for, and any other as it is."""
    if isinstance(address, ipaddress.IPv6Address):
        return address.ipv4_mapped or address
    return address


def is_domain(name: str) -> bool:
    """Whether a name is empty, or consists of non-empty labels of visible ASCII characters."""
    return not name or bool(_DOMAIN.fullmatch(name))


def is_domain_constraint(constraint: str) -> bool:
    """Like `is_domain`, for a domain in a CA certificate's name constraints, which may begin with a dot."""
    return constraint != "." and is_domain(constraint.removeprefix("."))


def parse_mailbox(address: str) -> tuple[str, str] | None:
    """Returns the unescaped local part and the domain of an e-mail address, or None if it is malformed."""
    quoted = _QUOTED_MAILBOX.fullmatch(address)
    found = quoted or _PLAIN_MAILBOX.fullmatch(address)
    if found is None or not is_domain(found[2]):
        return None
    local = re.sub(r"(?s)\\(.)", r"\1", found[1])
    if not quoted and "" in local.split("."):
        return None
    return local, found[2]


def uri_host(uri: str) -> str:
    """Returns the host of a URI with its port, or "" if it has none.

    Raises: Malformed for a URI that Go's `url.Parse` refuses, or whose host is no valid domain.
    """
    found = _URI.fullmatch(uri)
    if found and uri.partition("#")[0].isprintable():
        host = found["host"] or ""
        if _is_uri_host(host) and is_domain(host):
            return host
    raise Malformed(f'x509: cannot parse URI "{uri:.200}"')


def _is_uri_host(host: str) -> bool:
    if "[" in host:
        literal, bracket, port = host.rpartition("[")[2].rpartition("]")
        address = parse_ip(literal.partition("%25")[0])
        return bool(bracket and _PORT.fullmatch(port)) and isinstance(address, ipaddress.IPv6Address)
    port = host[host.rindex(":") :] if ":" in host else ""
    return bool(_PORT.fullmatch(port) and _URI_HOST.fullmatch(host))


def matches_host(name: str, host: str) -> bool:
    """Whether a certificate's DNS name is valid for a host. `*.a.com` matches `b.a.com`, not `c.b.a.com`."""
    name = name.lower()
    host = host.lower()
    trimmed_host = host.removesuffix(".")
    if not _HOST.fullmatch(trimmed_host) or not _HOST.fullmatch(name.removeprefix("*.")):
        return name == host and name not in ("", ".")
    return name in (trimmed_host, "*." + trimmed_host.partition(".")[2])
