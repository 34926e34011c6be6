"""Where a registry is, and how a client shows who it is."""

import base64
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestra.aio.rpc.contract import Tls


class Login(NamedTuple):
    """identity_token: an OAuth 2 refresh token. registry_token: a bearer token for the registry itself."""

    username: str = ""
    password: str = ""
    identity_token: str = ""
    registry_token: str = ""

    def __repr__(self) -> str:
        return f"Login({self.username!r}, …)"

    def basic(self) -> str:
        """The value of Authorization."""
        return (
            "Basic " + base64.b64encode(f"{self.username}:{self.password}".encode(errors="replace")).decode()
        )


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One server of a registry.

    url: the root of the API, such as https://ghcr.io/v2. login: sent when the server asks for it.
    headers: always sent, to this server only. in_cluster: no proxy, and short timeouts.
    namespace: the registry that a mirror stands in for. socket: the path of a Unix socket to connect to.
    redirects: whether the client follows them.
    """

    url: str
    login: Login | None = None
    tls: Tls | None = None
    verifies: bool = True
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    in_cluster: bool = False
    namespace: str = ""
    socket: str = ""
    redirects: bool = True


def master_endpoint(address: str, tls: Tls | None, metadata: Iterable[tuple[str, str]] = ()) -> Endpoint:
    """address: HOST:PORT or unix:PATH. tls, metadata: as for gRPC calls; see client.credentials."""
    socket = address.removeprefix("unix:") if address.startswith("unix:") else ""
    url = f"{'https' if tls else 'http'}://{'localhost' if socket else address}/v2"
    return Endpoint(url, tls=tls, headers=tuple(metadata), in_cluster=True, socket=socket)
