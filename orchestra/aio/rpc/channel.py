"""Opens gRPC channels. All of Orchestra's asyncio clients get their channels from `open_channel`."""

from collections.abc import Callable

from orchestra.aio.rpc.contract import Channel, Tls
from orchestra.aio.rpc.engine import new_channel
from orchestra.aio.rpc.limits import CLIENT_KEEPALIVE, REQUEST_BYTES_MAX, SESSION_KEEPALIVE, Keepalive
from orchestra.base.errors import UsageError

# Given a server's address, returns the `tls` argument for `open_channel`.
TlsFor = Callable[[str], Tls | None]


def no_tls(address: str) -> Tls | None:
    """The `TlsFor` of a cluster that runs without TLS."""
    return None


def open_channel(
    target: str,
    *,
    session: bool = False,
    keepalive: Keepalive | None = None,
    request_bytes_max: int = REQUEST_BYTES_MAX,
    tls: Tls | None = None,
) -> Channel:
    """Returns a channel to one server. It connects at the first call, and reconnects with back-off.

    session: whether the channel is for an agent's session. Such a channel pings every second, and detects a
    dead peer within 3 s.
    keepalive: the ping settings to use, regardless of `session`.
    request_bytes_max: the size limit for each message that the channel sends.
    tls: None for plain text.
    Raises: UsageError for an invalid address.
    """
    chosen = keepalive or (SESSION_KEEPALIVE if session else CLIENT_KEEPALIVE)
    return new_channel(check_address(target), keepalive=chosen, request_bytes_max=request_bytes_max, tls=tls)


def check_address(address: str) -> str:
    """Returns the address if it is HOST:PORT or unix:PATH.

    Raises: UsageError.
    """
    if address.startswith("unix:") and len(address) > len("unix:"):
        return address
    host, colon, port = address.rpartition(":")
    if colon and host and port.isascii() and port.isdigit() and int(port) <= 65535 and "/" not in host:
        return address
    raise UsageError(f'"{address}" is not an address: give HOST:PORT, for instance 127.0.0.1:7070')
