"""The HTTP layer of the client for container image registries: TLS, proxies, retries, redirects and logins.

A scope is the access that a request needs, in the syntax of the registry token protocol, such as
"repository:library/nginx:pull".
"""

import asyncio
import contextlib
import io
import ssl
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, Final

import aiohttp
from yarl import URL

from orchestra import __version__
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.limits import SESSION_KEEPALIVE
from orchestra.aio.rpc.local_socket import has_local_master
from orchestra.aio.rpc.native.certificates import cause_of, client_context
from orchestra.base.system.portability import socket_error_message
from orchestra.images.distribution import tokens
from orchestra.images.distribution.endpoints import Login, RegistryEndpoint
from orchestra.images.distribution.errors import RegistryError, error_text_of
from orchestra.images.distribution.proxies import SOCKS_SCHEMES, proxy_for
from orchestra.images.distribution.retries import HUNG_UP, Retries, retry_after_seconds
from orchestra.images.distribution.unix_connector import UnixConnector
from orchestra.images.oci.errors import FormatError

Body = bytes | Path | None
# The scheme, host and port of a URL.
Origin = tuple[str, str | None, int | None]
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_REDIRECTS_MAX: Final = 10
_ERROR_BODY_BYTES_MAX: Final = 1 << 16


async def _local_socket_of(master: str, tls: Tls | None) -> str:
    """Returns the name of the local socket at which a master requires calls without credentials, or ""."""
    if not master or not has_local_master():
        return ""
    from orchestra.aio.rpc.native.channel import Http2Channel

    # If the master does not answer, the request itself finds out why.
    with contextlib.suppress(ConnectionRefusedError):
        async with Http2Channel(master, keepalive=SESSION_KEEPALIVE, tls=tls) as channel:
            await channel.connected()
            return channel.local_socket
    return ""


class RegistrySession:
    """Sends authenticated HTTP requests to one endpoint.

    A server that wants a login responds with 401, and may name a token server in WWW-Authenticate. The user's
    credentials are used only if the 401 comes from the endpoint's host or a subdomain of it. They are sent to
    the token server if one is named. A 401 from another host, after a redirect, is answered with at most an
    anonymous token.

    Pass `is_last=True` if there is no other endpoint, such as a further mirror, to try after this one. Only
    then is a request retried after a server error (5xx) or a dropped connection.
    """

    def __init__(self, endpoint: RegistryEndpoint, *, is_last: bool = False) -> None:
        self.endpoint = endpoint
        self._is_last = is_last
        with as_registry_errors(endpoint.url):
            self._root = URL(endpoint.url)
        self.name = endpoint.socket or self._root.host_port_subcomponent or endpoint.url
        # The connection pools: one for each SOCKS proxy and Unix socket, and one under "" for the rest.
        self._http: dict[URL | str, aiohttp.ClientSession] = {}
        # The value of the Authorization header for each server and scope.
        self._authorizations: dict[tuple[Origin, str], str] = {}
        self._logging_in = asyncio.Lock()

    async def close(self) -> None:
        for http in self._http.values():
            await http.close()

    def url(self, path: str) -> URL:
        """Returns the URL of a path below the root of the API."""
        url = self._root / path
        return url.with_query(ns=self.endpoint.mirrored_registry) if self.endpoint.mirrored_registry else url

    @contextlib.asynccontextmanager
    async def request(
        self,
        method: str,
        url: URL,
        scope: str,
        headers: Mapping[str, str] | None = None,
        body: Body = None,
        *,
        repeats: bool = True,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Sends a request, logs in if the server asks for that, and yields the successful response.

        Pass `repeats=False` for a request that is not safe to repeat. It is then never retried after a server
        error (5xx) or a dropped connection, since the server may have acted on it.

        Raises: RegistryError, also when reading the response fails.
        """
        with as_registry_errors(self.name):
            response = await self._follow(method, url, headers or {}, body, scope, repeats=repeats)
            if response.status >= 300:
                raise await _error_of(response)
            async with response:
                yield response

    async def _follow(
        self,
        method: str,
        url: URL,
        headers: Mapping[str, str],
        body: Body,
        scope: str | None,
        *,
        repeats: bool = True,
    ) -> aiohttp.ClientResponse:
        """Returns the final answer to a request, after any retries, logins and redirects.

        `scope` is None for a request to a token server. If such a request is redirected to another domain,
        its headers and body are dropped, because they contain the credentials.
        """
        retries = Retries(is_last=self._is_last and repeats)
        redirects = 0
        original_url = url
        may_log_in = True
        while True:
            authorization = "" if scope is None else self._authorizations.get((_origin(url), scope), "")
            login_header = {"Authorization": authorization} if authorization else {}
            try:
                response = await self._send(method, url, {**headers, **login_header}, body)
            except aiohttp.ClientConnectionError as error:
                pause_s = retries.pause_s(HUNG_UP) if _has_hung_up(error) else None
                if pause_s is None:
                    raise
                await asyncio.sleep(pause_s)
                continue
            if pause_s := retries.pause_s(
                response.status, retry_after_seconds(response.headers, time.time())
            ):
                response.release()
                await asyncio.sleep(pause_s)
                # The token may have expired meanwhile.
                may_log_in = True
            elif response.status == 401 and scope is not None and may_log_in:
                await self._authorize(response, scope, sent=authorization)
                may_log_in = False
            elif response.status in _REDIRECTS and "Location" in response.headers and self.endpoint.redirects:
                redirects += 1
                url = self._redirect(response, redirects)
                may_log_in = True
                if scope is None and not _is_within(url, original_url):
                    method = "GET"
                    headers = {}
                    body = None
            else:
                return response

    def _redirect(self, response: aiohttp.ClientResponse, count: int) -> URL:
        response.release()
        if count == _REDIRECTS_MAX:
            raise RegistryError(f"{self.name} redirects {_REDIRECTS_MAX} times in a row", response.status)
        url = location_of(response)
        # A manifest fetched by tag has no digest to be checked against, so only TLS protects it.
        if (response.url.scheme, url.scheme) == ("https", "http") and "/manifests/" in response.url.path:
            raise RegistryError(f"{self.name} redirects a manifest to plain HTTP", response.status)
        return url

    async def _send(
        self, method: str, url: URL, headers: Mapping[str, str], body: Body
    ) -> aiohttp.ClientResponse:
        endpoint = self.endpoint
        options: dict[str, Any] = {}
        if url.scheme == "https":
            tls = endpoint.tls or Tls()
            options = {"ssl": _context(tls, endpoint.verifies), "server_hostname": tls.server_name or None}
        proxy = None if endpoint.in_cluster else proxy_for(url.scheme, url.raw_host or "", url.port or 0)
        connect_s, read_s = (3, 15) if endpoint.in_cluster else (15, 60)
        # A server responds to an upload only after it has stored the data, which can take minutes.
        timeout = aiohttp.ClientTimeout(connect=connect_s, sock_read=300 if method == "PUT" else read_s)
        # The headers that are configured for the endpoint are not sent to any other server.
        endpoint_headers: list[tuple[str, str]] = []
        if _origin(url) == _origin(self._root):
            endpoint_headers += endpoint.headers
            if endpoint.current_headers is not None:
                endpoint_headers += endpoint.current_headers()
        with contextlib.ExitStack() as stack:
            data = stack.enter_context(body.open("rb")) if isinstance(body, Path) else body
            proxy_url = URL(proxy) if proxy else None
            if proxy_url is not None and proxy_url.scheme in SOCKS_SCHEMES:
                from orchestra.images.distribution import socks

                http = self._connections(proxy_url, partial(socks.connector, proxy_url))
                stack.enter_context(socks.as_registry_errors(proxy_url, url))
            else:
                socket = await _local_socket_of(endpoint.master, endpoint.tls) or endpoint.socket
                connector = partial(UnixConnector, socket) if socket else aiohttp.TCPConnector
                http = self._connections(socket, connector)
                options["proxy"] = proxy
            return await http.request(
                method,
                url,
                headers=[*endpoint_headers, *headers.items()],
                data=io.BytesIO(data) if isinstance(data, bytes) else data,
                allow_redirects=False,
                timeout=timeout,
                **options,
            )

    def _connections(
        self, key: URL | str, connector: Callable[[], aiohttp.BaseConnector]
    ) -> aiohttp.ClientSession:
        if key not in self._http:
            self._http[key] = aiohttp.ClientSession(
                connector=connector(),
                headers={"User-Agent": f"orchestra/{__version__}", "Accept-Encoding": "identity"},
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
                read_bufsize=1 << 19,
            )
        return self._http[key]

    async def _authorize(self, response: aiohttp.ClientResponse, scope: str, sent: str) -> None:
        """Obtains credentials after a 401. `sent` is the Authorization header that was rejected.

        Raises: RegistryError if there are no credentials to try.
        """
        refusal = await _error_of(response)
        key = (_origin(response.url), scope)
        async with self._logging_in:
            # A concurrent request may have logged in already. An `in_cluster` endpoint needs no login: its
            # requests already carry any credentials, as a client certificate or in `endpoint.headers`.
            if self._authorizations.get(key, "") == sent and not self.endpoint.in_cluster:
                self._authorizations[key] = await self._log_in(response, scope)
        if not self._authorizations.get(key):
            raise refusal

    async def _log_in(self, response: aiohttp.ClientResponse, scope: str) -> str:
        """Answers a server's challenges with a value for Authorization, or "" if there is nothing to try."""
        login = Login()
        if _is_within(response.url, self._root) and self.endpoint.login is not None:
            login = self.endpoint.login
        if login.registry_token:
            # The user has configured a bearer token for the registry itself, so no token server is needed.
            return f"Bearer {login.registry_token}"
        if not (challenge := tokens.bearer_challenge(response.headers.getall("WWW-Authenticate", []))):
            return login.basic() if login.username or login.password else ""
        realm = URL(challenge["realm"])
        if any(login) and (response.url.scheme, realm.scheme) == ("https", "http"):
            raise RegistryError(f"{self.name} asks for credentials over plain HTTP, at {realm}", 401)
        with as_registry_errors(f"the token server {realm.host}"):
            return f"Bearer {await self._token(tokens.token_requests(challenge, scope, login))}"

    async def _token(self, requests: Sequence[tokens.TokenRequest]) -> str:
        """Gets a token. `requests` are alternatives, since a server may support only GET or only POST."""
        refusals = []
        for request in requests:
            response = await self._follow(*request, scope=None)
            if response.status < 300:
                async with response:
                    # The extra byte lets `token_in` detect a response that is too long.
                    return tokens.token_in(await read_up_to(response, tokens.RESPONSE_BYTES_MAX + 1))
            refusals.append(await _error_of(response))
            if response.status not in tokens.TRY_OTHER_METHOD_STATUSES:
                break
        # A rejection of the credentials is more useful to report than an unsupported form of request.
        raise next((each for each in refusals if each.status in (401, 403)), refusals[-1])


def _origin(url: URL) -> Origin:
    return url.scheme, url.host, url.port


def _is_within(url: URL, root: URL) -> bool:
    """Returns whether a URL may get the credentials for `root`.

    Its host must be the same or a subdomain. It must have the same scheme and port, or upgrade to HTTPS.
    """
    is_alike = (url.scheme, url.port) == (root.scheme, root.port)
    is_upgrade = (root.scheme, url.scheme) == ("http", "https")
    return f".{url.host}".endswith(f".{root.host}") and (is_alike or is_upgrade)


def _has_hung_up(error: aiohttp.ClientConnectionError) -> bool:
    """Returns whether a server has accepted a connection, and then closed it without a response."""
    if isinstance(error, aiohttp.ClientConnectorError):
        return isinstance(error.__cause__, ConnectionResetError)
    return not isinstance(error, TimeoutError)


def location_of(response: aiohttp.ClientResponse) -> URL:
    """Returns the URL in a response's Location header, without encoding it again, since it may be signed."""
    return response.url.join(URL(response.headers.get("Location", ""), encoded=True))


async def read_up_to(response: aiohttp.ClientResponse, count: int) -> bytes:
    """Returns a response's body, or its first `count` bytes if it is longer."""
    try:
        return await response.content.readexactly(count)
    except asyncio.IncompleteReadError as end:
        return end.partial


async def _error_of(response: aiohttp.ClientResponse) -> RegistryError:
    async with response:
        details = error_text_of(await read_up_to(response, _ERROR_BODY_BYTES_MAX))
    reason = error_text_of((response.reason or "").encode(errors="replace"))
    answer = f"{response.url.host_port_subcomponent} answers {response.status} {reason}"
    if retry_after_s := retry_after_seconds(response.headers, time.time()):
        answer += f", and asks to try again in {retry_after_s:.0f} s"
    return RegistryError(f"{answer}: {details}" if details else answer, response.status, response.url.path)


@contextlib.contextmanager
def as_registry_errors(server: str) -> Iterator[None]:
    """Turns aiohttp's errors into RegistryError."""
    try:
        yield
    except aiohttp.ClientConnectorError as error:
        cause = error.__cause__
        if isinstance(cause, ssl.SSLError):
            why = cause_of(cause, server_side=False)
        else:
            why = socket_error_message(error.os_error) or repr(cause)
        what = "the proxy " if isinstance(error, aiohttp.ClientProxyConnectionError) else ""
        raise RegistryError(f"cannot connect to {what}{error.host}:{error.port}: {why}") from error
    except TimeoutError as error:
        raise RegistryError(f"{server} does not answer in time") from error
    except aiohttp.ClientHttpProxyError as error:
        # Its str() has the proxy's URL, which may have a password.
        raise RegistryError(f"the proxy for {server} answers {error.status} {error.message}") from None
    except aiohttp.ClientResponseError as error:
        raise RegistryError(f"{server} does not answer in HTTP/1.1") from error
    except (aiohttp.ClientPayloadError, aiohttp.ServerDisconnectedError) as error:
        raise RegistryError(f"{server} has closed the connection before the end of its answer") from error
    except (aiohttp.ClientError, ValueError, FormatError) as error:
        raise RegistryError(f"the request to {server} has failed: {error}") from error


@lru_cache(maxsize=16)
def _context(tls: Tls, verifies: bool) -> ssl.SSLContext:
    # `__wrapped__` bypasses the cache of `client_context`: the context is changed below, and gRPC's channels
    # share the cached one.
    context = client_context.__wrapped__(tls)
    context.set_alpn_protocols(["http/1.1"])
    if tls.authorities and not tls.server_name:
        # `tls.authorities` are private CAs. Trust the system's CAs too, since the registry may redirect
        # downloads to a public service such as S3. `server_name` is set for the cluster's built-in registry,
        # which needs only its own CA.
        context.load_default_certs()
    if not verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
