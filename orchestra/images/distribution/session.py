"""HTTP with one server of a registry: TLS, proxies, redirects and authentication.

Source: https://distribution.github.io/distribution/spec/auth/token/
"""

import asyncio
import contextlib
import io
import re
import ssl
from collections.abc import AsyncIterator, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlencode

import aiohttp
from yarl import URL

from orchestra import __version__
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.rpc.http2.certificates import cause_of, client_context
from orchestra.base.systems import socket_failure
from orchestra.images.distribution.endpoints import Endpoint, Login
from orchestra.images.distribution.errors import RegistryError, words_of
from orchestra.images.distribution.proxies import proxy_for
from orchestra.images.oci.documents import load_object, member
from orchestra.images.oci.errors import FormatError

Body = bytes | Path | None
_REDIRECTS: Final = (301, 302, 303, 307, 308)
_REDIRECTS_MAX: Final = 10
_ANSWER_BYTES_MAX: Final = 1 << 16
_PARAMETER: Final = re.compile(r'\b(\w+)=(?:"([^"]*)"|([^\s,]*))')


class Session:
    """Sends authenticated HTTP requests to one endpoint.

    Credentials go only to the endpoint and to the token server that it names. They never follow a redirect to
    another server.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        with failures(endpoint.url):
            self._root = URL(endpoint.url)
        self.name = endpoint.socket or self._root.host_port_subcomponent or endpoint.url
        self._http: aiohttp.ClientSession | None = None
        # The value of the Authorization header for each scope.
        self._authorizations: dict[str, str] = {}
        self._logging_in = asyncio.Lock()

    async def close(self) -> None:
        """Closes the session's connections."""
        if self._http is not None:
            await self._http.close()

    def url(self, path: str) -> URL:
        """Returns the URL of a path below the root of the API."""
        url = self._root / path
        return url.with_query(ns=self.endpoint.namespace) if self.endpoint.namespace else url

    @contextlib.asynccontextmanager
    async def request(
        self, method: str, url: URL, scope: str, headers: Mapping[str, str] | None = None, body: Body = None
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """Sends a request, logs in if the server asks for that, and yields the successful response.

        Raises: RegistryError, also when reading the response fails.
        """
        with failures(self.name):
            sent = self._authorizations.get(scope, "")
            response = await self._follow(method, url, headers or {}, body, self._root, sent)
            if response.status == 401 and _origin(response.url) == _origin(self._root):
                refusal = await _refusal(response)
                async with self._logging_in:
                    if self._authorizations.get(scope, "") == sent:
                        challenges = response.headers.getall("WWW-Authenticate", [])
                        self._authorizations[scope] = await self._log_in(challenges, scope)
                if not (sent := self._authorizations[scope]):
                    raise refusal
                response = await self._follow(method, url, headers or {}, body, self._root, sent)
            if response.status >= 300:
                raise await _refusal(response)
            async with response:
                yield response

    async def _follow(
        self, method: str, url: URL, headers: Mapping[str, str], body: Body, trusted: URL, authorization: str
    ) -> aiohttp.ClientResponse:
        for _ in range(_REDIRECTS_MAX):
            secret = {"Authorization": authorization} if authorization else {}
            is_trusted = _origin(url) == _origin(trusted)
            response = await self._send(method, url, {**headers, **secret} if is_trusted else headers, body)
            is_redirect = response.status in _REDIRECTS and "Location" in response.headers
            if not is_redirect or not self.endpoint.redirects:
                return response
            response.release()
            url = location_of(response)
            # A manifest fetched by tag has no digest to be checked against, so only TLS protects it.
            if (response.url.scheme, url.scheme) == ("https", "http") and "/manifests/" in response.url.path:
                raise RegistryError(f"{self.name} redirects a manifest to plain HTTP", response.status)
        raise RegistryError(f"{self.name} redirects more than {_REDIRECTS_MAX} times", response.status)

    async def _send(
        self, method: str, url: URL, headers: Mapping[str, str], body: Body
    ) -> aiohttp.ClientResponse:
        endpoint = self.endpoint
        if self._http is None:
            self._http = aiohttp.ClientSession(
                connector=aiohttp.UnixConnector(endpoint.socket) if endpoint.socket else None,
                headers={"User-Agent": f"orchestra/{__version__}", "Accept-Encoding": "identity"},
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
                read_bufsize=1 << 19,
            )
        options: dict[str, Any] = {}
        if url.scheme == "https":
            tls = endpoint.tls or Tls()
            options = {"ssl": _context(tls, endpoint.verifies), "server_hostname": tls.server_name or None}
        if not endpoint.in_cluster:
            options["proxy"] = proxy_for(url.scheme, url.host or "", url.port or 0)
        connect_s, silence_s = (3, 15) if endpoint.in_cluster else (15, 60)
        # A server answers an upload once it has stored it.
        timeout = aiohttp.ClientTimeout(connect=connect_s, sock_read=300 if method == "PUT" else silence_s)
        own = endpoint.headers if _origin(url) == _origin(self._root) else ()
        with body.open("rb") if isinstance(body, Path) else contextlib.nullcontext(body) as data:
            return await self._http.request(
                method,
                url,
                headers=[*own, *headers.items()],
                data=io.BytesIO(data) if isinstance(data, bytes) else data,
                allow_redirects=False,
                timeout=timeout,
                **options,
            )

    async def _log_in(self, challenges: list[str], scope: str) -> str:
        """Answers a server's challenges with a value for Authorization, or "" if there is nothing to try."""
        login = self.endpoint.login or Login()
        if self.endpoint.in_cluster:
            return ""
        if login.registry_token:
            return f"Bearer {login.registry_token}"
        for challenge in challenges:
            given = {key.lower(): quoted or bare for key, quoted, bare in _PARAMETER.findall(challenge)}
            if challenge.lower().startswith("bearer ") and "realm" in given:
                return f"Bearer {await self._token(given, scope, login)}"
        return login.basic() if login.username or login.password else ""

    async def _token(self, challenge: Mapping[str, str], scope: str, login: Login) -> str:
        realm = URL(challenge["realm"])
        if any(login) and (self._root.scheme, realm.scheme) == ("https", "http"):
            raise RegistryError(f"{self.name} asks for credentials over plain HTTP, at {realm}", 401)
        scopes = sorted({scope, *challenge.get("scope", "").split()})
        query = {"service": challenge["service"]} if "service" in challenge else {}
        with failures(f"the token server {realm.host}"):
            if login.identity_token:
                query |= {"grant_type": "refresh_token", "refresh_token": login.identity_token}
                form = urlencode(query | {"client_id": "orchestra", "scope": " ".join(scopes)}).encode()
                headers = {"Content-Type": "application/x-www-form-urlencoded"}
                response = await self._send("POST", realm, headers, form)
            else:
                url = realm.extend_query(query).extend_query(scope=scopes)
                response = await self._follow(
                    "GET", url, {}, None, realm, login.basic() if any(login) else ""
                )
            if response.status != 200:
                raise await _refusal(response)
            async with response:
                data = await read_up_to(response, _ANSWER_BYTES_MAX + 1)
            answer = load_object(data, "its answer", _ANSWER_BYTES_MAX)
            return member(answer, "token", str) or member(answer, "access_token", str)


def _origin(url: URL) -> tuple[str, str | None, int | None]:
    return url.scheme, url.host, url.port


def location_of(response: aiohttp.ClientResponse) -> URL:
    """Returns the URL in a response's Location header, without encoding it again, since it may be signed."""
    return response.url.join(URL(response.headers.get("Location", ""), encoded=True))


async def read_up_to(response: aiohttp.ClientResponse, count: int) -> bytes:
    """Returns a response's body, or its first `count` bytes if it is longer."""
    try:
        return await response.content.readexactly(count)
    except asyncio.IncompleteReadError as end:
        return end.partial


async def _refusal(response: aiohttp.ClientResponse) -> RegistryError:
    async with response:
        words = words_of(await read_up_to(response, _ANSWER_BYTES_MAX))
    reason = words_of((response.reason or "").encode(errors="replace"))
    answer = f"{response.url.host_port_subcomponent} answers {response.status} {reason}"
    return RegistryError(f"{answer}: {words}" if words else answer, response.status, response.url.path)


@contextlib.contextmanager
def failures(server: str) -> Iterator[None]:
    """Turns aiohttp's errors into RegistryError."""
    try:
        yield
    except aiohttp.ClientConnectorError as error:
        cause = error.__cause__
        if isinstance(cause, ssl.SSLError):
            why = cause_of(cause, server_side=False)
        else:
            why = socket_failure(error.os_error) or repr(cause)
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
    # This bypasses the cache: the context is changed below, and gRPC's channels share the cached one.
    context = client_context.__wrapped__(tls)
    context.set_alpn_protocols(["http/1.1"])
    if tls.authorities and not tls.server_name:
        # A registry with an authority of its own may keep its blobs in a public object store.
        context.load_default_certs()
    if not verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
