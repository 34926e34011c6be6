"""Routes for benchmarks: as Ingresses with certificates, and as HAProxy's configuration written by hand."""

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import NamedTuple

from orchestra.pb import core, networking
from orchestra.security.pki.certificates import authority_certificate, issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from scripts.harness.services import PORT
from scripts.installer.programs import search_path

HAND_PORTS = {"http": 8480, "https": 8443}
_BY_HAND = """
defaults
    mode http
    option forwardfor
    timeout connect 5s
    timeout client 60s
    timeout server 60s
frontend web
    bind 127.0.0.1:{http}
    bind 127.0.0.1:{https} ssl crt certificates alpn h2,http/1.1
    use_backend %[req.hdr(host),lower,map_str(hosts.map)]
"""


class Route(NamedTuple):
    """A host name that leads to the Service of the route's name."""

    name: str
    is_https: bool

    @property
    def host(self) -> str:
        """The name that clients ask for."""
        return f"{self.name}.example.test"

    def ingress(self, service: str = "") -> networking.Ingress:
        """Returns the route's Ingress. With `service`, it leads to another Service than its own."""
        made = networking.Ingress()
        made.metadata.name = self.name
        made.metadata.namespace = "default"
        path = made.spec.rules.add(host=self.host).ingressRuleValue.http.paths.add(
            path="/", pathType="Prefix"
        )
        path.backend.service.name = service or self.name
        path.backend.service.port.number = PORT
        if self.is_https:
            made.spec.tls.add(hosts=[self.host], secretName=self.name)
        return made


class Authority:
    """Signs the certificates of routes. `trust` is a client's context that checks them."""

    def __init__(self) -> None:
        self._key = new_key()
        root = authority_certificate(public_key_of(self._key), self._key)
        self.trust = ssl.create_default_context(cadata=root.decode())

    def secret(self, route: Route) -> core.Secret:
        """Returns a Secret with a new key and certificate."""
        made = core.Secret(type="kubernetes.io/tls")
        key = new_key()
        made.metadata.name = route.name
        made.metadata.namespace = "default"
        made.data["tls.key"] = key
        made.data["tls.crt"] = issue_certificate(route.name, public_key_of(key), self._key, [route.host])
        return made


def _write_by_hand(folder: Path, routes: Sequence[Route], server: str, authority: Authority) -> None:
    (folder / "certificates").mkdir(exist_ok=True)
    for route in routes:
        if route.is_https:
            data = authority.secret(route).data
            (folder / "certificates" / f"{route.name}.pem").write_bytes(data["tls.crt"] + data["tls.key"])
    (folder / "hosts.map").write_text("".join(f"{route.host} {route.name}\n" for route in routes))
    backends = "".join(f"backend {route.name}\n    server one {server}\n" for route in routes)
    (folder / "haproxy.cfg").write_text(_BY_HAND.format_map(HAND_PORTS) + backends)


@contextlib.asynccontextmanager
async def proxy_by_hand(
    folder: Path, routes: Sequence[Route], server: str, authority: Authority
) -> AsyncIterator[int]:
    """Runs HAProxy on HAND_PORTS, with a map of hosts and a backend for each route. Yields its process id."""
    _write_by_hand(folder, routes, server, authority)
    process = await asyncio.create_subprocess_exec(
        "haproxy", "-q", "-f", "haproxy.cfg", cwd=folder, env={"PATH": search_path()}
    )
    try:
        yield process.pid
    finally:
        process.terminate()
        await process.wait()
