"""Connects to image registries through a SOCKS 5 proxy. It is imported only if such a proxy is set.

Host names are always resolved by the proxy, whether its URL begins with socks5:// or socks5h://. Go's HTTP
client, which containerd uses, does the same.
"""

import contextlib
import ssl
from collections.abc import Iterator
from typing import Final

import aiohttp
import aiohttp_socks
from yarl import URL

from orchestra.aio.rpc.native.certificates import cause_of
from orchestra.base.system.portability import socket_error_message
from orchestra.images.distribution.errors import RegistryError

_DEFAULT_PORT: Final = 1080


def connector(proxy: URL) -> aiohttp.BaseConnector:
    """Returns a connector that sends all requests of an aiohttp session through the proxy."""
    return aiohttp_socks.ProxyConnector(
        host=proxy.host or "",
        port=proxy.port or _DEFAULT_PORT,
        username=proxy.user,
        password=proxy.password,
        rdns=True,
    )


@contextlib.contextmanager
def as_registry_errors(proxy: URL, server: URL) -> Iterator[None]:
    """Turns the errors of the SOCKS connector, which are not aiohttp's own, into RegistryError."""
    name = f"the proxy {proxy.host}:{proxy.port or _DEFAULT_PORT}"
    cannot_connect = f"cannot connect to {server.host}:{server.port} through {name}"
    try:
        yield
    except aiohttp_socks.ProxyConnectionError as error:
        cause: BaseException = error
        while cause.__cause__ is not None:
            cause = cause.__cause__
        # For a socket error, this is only the standard text, such as "Connection refused".
        why = socket_error_message(cause) if isinstance(cause, OSError) else error
        raise RegistryError(f"cannot connect to {name}: {why}") from error
    except (aiohttp_socks.ProxyError, aiohttp_socks.ProxyTimeoutError) as error:
        raise RegistryError(f"{cannot_connect}: {error}") from error
    except aiohttp.ClientOSError as error:
        if not isinstance(error.__cause__, ssl.SSLError):
            raise
        tls_message = cause_of(error.__cause__, server_side=False)
        raise RegistryError(f"{cannot_connect}: {tls_message}") from error
