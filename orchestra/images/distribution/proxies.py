"""Chooses the proxy for a request to an image registry, from HTTP_PROXY, HTTPS_PROXY and NO_PROXY.

It follows Go's rules, so that the variables work as they do for containerd and Docker. Unlike Go, on macOS
and Windows it falls back to the system's proxy settings.

Source: the package golang.org/x/net/http/httpproxy.
"""

import contextlib
import ipaddress
import os
import re
import sys
import urllib.request
from typing import Final

from yarl import URL

from orchestra.base.addresses import host_port
from orchestra.images.distribution.errors import RegistryError

Address = ipaddress.IPv4Address | ipaddress.IPv6Address
SOCKS_SCHEMES: Final = ("socks5", "socks5h")
# Matches `[IPV6]:PORT` or `HOST:PORT`. The groups are IPV6, HOST and PORT.
_WITH_PORT: Final = re.compile(r"(?:\[([^\[\]]*)\]|([^:\[\]]*)):([^:\[\]]*)")


def proxy_for(scheme: str, host: str, port: int) -> str | None:
    """Returns the URL of the proxy for a server, or None for a direct connection.

    Raises: RegistryError if HTTP_PROXY or HTTPS_PROXY applies to the server, but is not a valid proxy URL.
    """
    name, proxy = _variable(f"{scheme}_proxy")
    if not proxy and sys.platform != "linux" and not urllib.request.proxy_bypass(host_port(host, port)):
        proxy = urllib.request.getproxies().get(scheme, "")
    host_without_ipv6_zone = host.partition("%")[0]
    address = _address(host_without_ipv6_zone)
    host = host.lower()
    if not proxy or host == "localhost" or (address and address.is_loopback):
        return None
    entries = _variable("no_proxy")[1].lower().split(",")
    if any(_exempts(entry.strip(), host, address, str(port)) for entry in entries):
        return None
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    with contextlib.suppress(ValueError):
        url = URL(proxy)
        if url.scheme in ("http", "https", *SOCKS_SCHEMES) and url.host and url.port != 0:
            return proxy
    # The value is not shown, because it may have a password.
    raise RegistryError(
        f"{name} names no proxy: write SCHEME://[USER:PASSWORD@]HOST:PORT, with the scheme http, https, "
        "socks5 or socks5h"
    )


def _variable(name: str) -> tuple[str, str]:
    """Returns the name and the value of an environment variable. The upper-case spelling has precedence."""
    name = name.upper() if os.environ.get(name.upper()) else name
    return name, os.environ.get(name, "")


def _address(text: str) -> Address | None:
    """Parses an IP address, or returns None. An address such as ::ffff:10.0.0.1 is converted to IPv4."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def _exempts(entry: str, host: str, address: Address | None, port: str) -> bool:
    """Returns whether one entry of NO_PROXY matches a server. `address` is set if `host` is an IP address."""
    if entry == "*":
        return True
    if re.fullmatch(r"[^/]+/[0-9]+", entry):
        with contextlib.suppress(ValueError):
            return address is not None and address in ipaddress.ip_network(entry, strict=False)
    if parts := _WITH_PORT.fullmatch(entry):
        entry = parts[1] or parts[2] or ""
        if parts[3] not in ("", port):
            return False
    # An IP address matches only the same address, and never a domain. An empty entry matches nothing.
    if not entry or address is not None or _address(entry) is not None:
        return address is not None and address == _address(entry)
    with contextlib.suppress(UnicodeError):
        entry = ".".join(label.encode("idna").decode() for label in entry.split("."))
    # A domain with a leading dot matches only its subdomains.
    if entry.startswith((".", "*.")):
        return host.endswith(entry.removeprefix("*"))
    return host == entry or host.endswith(f".{entry}")
