"""Chooses a proxy by HTTP_PROXY, HTTPS_PROXY and NO_PROXY, which may list networks as it does for Go."""

import contextlib
import ipaddress
import urllib.request

from orchestra.base.addresses import host_port, is_loopback


def proxy_for(scheme: str, host: str, port: int) -> str | None:
    """Returns the URL of the proxy for a server, or None for a direct connection."""
    proxies = urllib.request.getproxies()
    address = host_port(host, port)
    if scheme not in proxies or is_loopback(address) or urllib.request.proxy_bypass(address):
        return None
    for entry in proxies.get("no", "").replace(" ", "").split(","):
        if entry.startswith("*.") and host.endswith(entry[1:]):
            return None
        # The host or the entry may be a name and not an address. Then they do not match here.
        with contextlib.suppress(ValueError):
            if ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False):
                return None
    return proxies[scheme] if "://" in proxies[scheme] else f"http://{proxies[scheme]}"
