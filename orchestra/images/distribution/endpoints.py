"""Describes how to reach one server of an image registry, and with which credentials."""

import base64
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestra.aio.rpc.contract import Tls


class Login(NamedTuple):
    """The credentials for a registry."""

    username: str = ""
    password: str = ""
    # An OAuth 2 refresh token.
    identity_token: str = ""
    # A bearer token that is sent to the registry as it is, without asking a token server.
    registry_token: str = ""

    def __repr__(self) -> str:
        return f"Login({self.username!r}, …)"

    def basic(self) -> str:
        """Returns the Authorization header's value for Basic authentication."""
        return (
            "Basic " + base64.b64encode(f"{self.username}:{self.password}".encode(errors="replace")).decode()
        )


@dataclass(frozen=True, slots=True)
class RegistryEndpoint:
    """One server of a registry, and how to talk to it."""

    # The root of the API, such as https://ghcr.io/v2.
    url: str
    # Credentials that are sent when the server asks for them.
    login: Login | None = None
    # The CAs to trust and the client certificate, for an https URL. None means the machine's CAs.
    tls: Tls | None = None
    # Whether the server's TLS certificate is verified.
    verifies: bool = True
    # Headers that go with every request to this server, and to no other server.
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    # Whether the server is in the cluster. Requests then use no proxy, and short timeouts.
    in_cluster: bool = False
    # If the server is a mirror, the registry that it mirrors, such as docker.io.
    # It is sent as the query parameter `ns`.
    mirrored_registry: str = ""
    # The path of a Unix socket to connect to instead of the URL's host.
    socket: str = ""
    # The address of a master that is called without credentials, and so at its local socket if that is here.
    master: str = ""
    # Whether the client follows redirects.
    redirects: bool = True
    # Whether there is another server to try. If so, a server error from this one is not retried.
    has_fallback: bool = False
    # Returns further headers like `headers`. It is called for each request, so it suits a token that expires.
    current_headers: Callable[[], Iterable[tuple[str, str]]] | None = field(default=None, repr=False)


def master_endpoint(
    address: str, tls: Tls | None, metadata: Iterable[tuple[str, str]] = ()
) -> RegistryEndpoint:
    """Returns the endpoint of the registry on a master, whose `address` is HOST:PORT or unix:PATH.

    `tls` and `metadata` (headers, such as credentials) are the same as for gRPC calls to that master.
    """
    socket = address.removeprefix("unix:") if address.startswith("unix:") else ""
    url = f"{'https' if tls else 'http'}://{'localhost' if socket else address}/v2"
    return RegistryEndpoint(
        url,
        tls=tls,
        headers=tuple(metadata),
        in_cluster=True,
        socket=socket,
        master=address if tls is None or tls.prefers_local else "",
    )
