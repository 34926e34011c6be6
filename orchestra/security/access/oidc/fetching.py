"""HTTPS requests to an OpenID Connect provider, with limits on their time and on the size of the response.

The requests go through the master's client for webhooks, which verifies certificates as Go does, so a CA
certificate that works for kube-apiserver works here.
"""

import asyncio
import json
import time
from typing import Final, Literal, get_args
from urllib.parse import quote, urljoin, urlsplit

from orchestra.apiserver.extension_client import (
    ExtensionResponse,
    ExtensionServer,
    ExtensionTransport,
    Headers,
    RemoteError,
)
from orchestra.base.errors import TooManyRequests, Unavailable
from orchestra.security.auth.limits import CallerLimits, CallerUsage
from orchestra.security.auth.model import User

Json = dict[str, object]
# The purpose of a request. Each has its own limit on open requests. Anyone can cause a "sign-in" request, so
# a flood of those must delay neither a fetch of the keys nor the token renewals of users who have signed in.
Purpose = Literal["fetch", "sign-in", "renewal"]

REQUEST_SECONDS: Final = 10.0
_RESPONSE_BYTES_MAX: Final = 512 << 10
_REDIRECTS_MAX: Final = 5
_REDIRECT_STATUSES: Final = (301, 302, 303, 307, 308)
# The most requests that one master has open to one provider, for each purpose.
_CONCURRENT_MAX: Final = 8
# The rate of "sign-in" requests that one master sends to one provider, for `orchestra login` and browsers
# together. More could make the provider throttle the cluster's client, which would also stop all renewals.
_SIGN_INS_PER_SECOND: Final = 30


class ProviderError(Unavailable):
    """The provider cannot be reached, or its response is unusable."""


class AccessDenied(ProviderError):
    """A URL needs credentials that the request did not have."""


def count_sign_in_request(usage: CallerUsage, where: str) -> None:
    """Counts a request against the rate limit named `where`, such as "from HOST". Raises: TooManyRequests."""
    try:
        usage.count_request(User(where), time.monotonic())
    except TooManyRequests as error:
        # The original message advises raising --caller-requests, which does not apply to these limits.
        raise TooManyRequests(
            f"there are too many sign-in requests {where}: try again in a moment",
            retry_after_ms=error.retry_after_ms,
            not_done=True,
        ) from None


class Fetcher:
    """Sends requests to one provider. `certificate_authority` is in PEM, or "" for the system's CAs."""

    def __init__(self, transport: ExtensionTransport, certificate_authority: str) -> None:
        self._transport = transport
        self._ca_bundle = certificate_authority.encode()
        self._slots = {purpose: asyncio.Semaphore(_CONCURRENT_MAX) for purpose in get_args(Purpose)}
        self._sign_ins = CallerUsage(CallerLimits(requests_per_second=_SIGN_INS_PER_SECOND))

    async def send(
        self, purpose: Purpose, url: str, headers: Headers, body: bytes = b""
    ) -> ExtensionResponse:
        """Sends a POST if there is a body, and otherwise a GET. Returns the response with any status.

        Raises: ProviderError; TooManyRequests for a "sign-in".
        """
        if not is_https_url(url):
            raise ProviderError(f"{url!r:.300} is not an https URL")
        if purpose == "sign-in":
            count_sign_in_request(self._sign_ins, "at this master")
        parts = urlsplit(url)
        server = ExtensionServer(parts.hostname or "", parts.port or 443, ca_bundle=self._ca_bundle)
        target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        try:
            async with asyncio.timeout(REQUEST_SECONDS), self._slots[purpose]:
                return await self._transport.send(
                    server,
                    "POST" if body else "GET",
                    quote(target, safe="/%:@!$&'()*+,;=?"),
                    headers,
                    body,
                    seconds=2 * REQUEST_SECONDS,
                    limit=_RESPONSE_BYTES_MAX,
                )
        except TimeoutError:
            raise ProviderError(f"{url:.300} did not answer within {REQUEST_SECONDS:.0f} s") from None
        except RemoteError as error:
            # The client's message names the field that a webhook has for its CA certificates.
            why = str(error).replace("there is no caBundle", "no CA file is configured")
            raise ProviderError(f"{url:.300}: {why}") from None

    async def get(self, url: str, headers: Headers = ()) -> bytes:
        """Returns the body of a successful GET. Redirects are followed without `headers`.

        Raises: ProviderError.
        """
        location = url
        for _ in range(_REDIRECTS_MAX + 1):
            response = await self.send("fetch", location, (("accept", "application/json, */*"), *headers))
            if response.status == 200:
                return response.body
            redirect = dict(response.headers).get("location", "")
            if response.status not in _REDIRECT_STATUSES or not redirect:
                error = AccessDenied if response.status in (401, 403) else ProviderError
                raise error(f"{location:.300} answered with status {response.status}")
            try:
                location = urljoin(location, redirect)
            except ValueError:
                raise ProviderError(f"{location:.300} redirects to an invalid URL") from None
            headers = ()
        raise ProviderError(f"{url:.300} redirects more than {_REDIRECTS_MAX} times")

    async def get_json(self, url: str) -> Json:
        """Returns the JSON object at a URL. Raises: ProviderError."""
        document = json_object(await self.get(url))
        if document is None:
            raise ProviderError(f"{url:.300} did not answer with a JSON object")
        return document


def is_https_url(url: str) -> bool:
    """Whether a URL has the scheme https, a host and a valid port, and only printable ASCII."""
    try:
        parts = urlsplit(url)
        has_address = bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False
    return parts.scheme == "https" and has_address and url.isascii() and url.isprintable()


def json_object(data: bytes) -> Json | None:
    """Parses JSON, and returns None unless it is an object. All numbers become floats, as in Go."""
    try:
        document = json.loads(data.decode(), parse_int=float, parse_constant=_refuse_constant)
    except (ValueError, RecursionError):
        return None
    return document if isinstance(document, dict) else None


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def text_in(document: Json, name: str) -> str:
    """Returns a field of a JSON object, or "" if it is missing or is not a string."""
    value = document.get(name)
    return valid_text(value) if isinstance(value, str) else ""


def texts_in(document: Json, name: str) -> tuple[str, ...]:
    """Returns the strings in a field of a JSON object that is a list."""
    value = document.get(name)
    if not isinstance(value, list):
        return ()
    return tuple(valid_text(each) for each in value if isinstance(each, str))


def valid_text(text: str) -> str:
    """Replaces lone surrogates, which JSON can express and UTF-8 cannot, with U+FFFD as Go does."""
    return text if text.isascii() else text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")
