"""Takes HTTP requests through the Gate, which knows calls."""

import asyncio
import base64
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any, Final, NoReturn, cast

from orchestra.aio.rpc.contract import Context, Metadata, Origin
from orchestra.aio.rpc.metadata import AUTHORIZATION, WARNING
from orchestra.aio.rpc.web import Reply, Request
from orchestra.base.errors import ApiError
from orchestra.security.access.calls import Describe
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import Classify, guarded
from orchestra.security.auth.model import ANONYMOUS, UNAUTHENTICATED, User

# A browser cannot set headers on a WebSocket, so Kubernetes takes the token from among its protocols.
TOKEN_PROTOCOL: Final = "base64url.bearer.authorization.k8s.io."
_TARGET_CHARS_MAX: Final = 500
# A probe does not wait longer for a master that cannot check credentials now.
_PUBLIC_SECONDS: Final = 0.2


class WebContext:
    """Presents an HTTP request as a call's Context, as far as the Gate uses one."""

    __slots__ = ("_metadata", "_request", "_trailing")

    def __init__(self, request: Request) -> None:
        self._request = request
        self._trailing: Metadata = ()
        metadata = []
        for name, value in request.headers:
            if name == AUTHORIZATION:
                metadata.append((name, _as_bearer(value)))
            elif name.startswith("impersonate-"):
                metadata.append((name, value.replace("%", "%25")))
            elif name == "sec-websocket-protocol" and TOKEN_PROTOCOL in value:
                encoded = value.partition(TOKEN_PROTOCOL)[2].partition(",")[0].strip()
                metadata.append((AUTHORIZATION, _bearer(base64.urlsafe_b64decode, f"{encoded}==")))
        self._metadata = tuple(metadata)

    @property
    def has_credentials(self) -> bool:
        """Whether the request shows a token or a certificate, right or wrong."""
        origin = self._request.origin
        return any(key == AUTHORIZATION and value for key, value in self._metadata) or bool(
            origin.authority and self._request.peer_certificate()
        )

    @property
    def token(self) -> str:
        """The bearer token that the request shows, or ""."""
        return str(dict(self._metadata).get(AUTHORIZATION, "")).partition(" ")[2].strip()

    @property
    def warnings(self) -> list[str]:
        """What the caller is to be warned of."""
        return [cast("bytes", text).decode() for key, text in self._trailing if key == WARNING]

    async def guarded(
        self,
        gate: Gate,
        describe: Describe,
        behave: Callable[[Any, Context], Awaitable[Reply | None]],
        argument: Any,
        *,
        is_stream: bool = False,
        classify: Classify | None = None,
    ) -> Reply | None:
        """Runs `behave` on `argument` if the caller has the rights that `describe` finds in it."""
        path = f"{self._request.method} {self._request.target[:_TARGET_CHARS_MAX]}"
        reply = await guarded(
            gate, _raise, path, describe, classify, behave, is_stream, argument, cast("Context", self)
        )
        return cast("Reply | None", reply)

    async def public_user(self, gate: Gate) -> User:
        """Returns who asks for a public page, for its class alone. Wrong credentials count as none."""
        context = cast("Context", self)
        if self.has_credentials:
            with contextlib.suppress(ApiError, TimeoutError):
                async with asyncio.timeout(_PUBLIC_SECONDS):
                    known = gate.known(context) or await gate.identify(context)
                    actor = known.identity.user
                    may_act = all([await gate.allows(actor, right) for right in known.rights])
                    return known.user if may_act else actor
        return User(ANONYMOUS, (UNAUTHENTICATED,))

    def invocation_metadata(self) -> Metadata:
        """Returns the headers that say who calls."""
        return self._metadata

    def peer(self) -> str:
        """Returns the client's address."""
        return self._request.peer()

    def peer_certificate(self) -> bytes | None:
        """Returns the client's certificate."""
        return self._request.peer_certificate()

    def origin(self) -> Origin:
        """Returns the request's connection."""
        return self._request.origin

    def time_remaining(self) -> None:
        """An HTTP request names no deadline to the Gate."""

    def trailing_metadata(self) -> Metadata:
        """Returns the warnings so far."""
        return self._trailing

    def set_trailing_metadata(self, metadata: Metadata) -> None:
        """Keeps the warnings."""
        self._trailing = metadata


def is_from_browser(request: Request) -> bool:
    """Whether a web browser sent a request. Any page can make one do so, from inside its user's network."""
    return bool(
        request.header("origin")
        or request.header("sec-fetch-site")
        or request.header("user-agent").startswith("Mozilla/")
    )


def _as_bearer(value: str) -> str:
    """Converts Basic credentials to a bearer token: the password is the token."""
    if value[:6].lower() == "basic ":
        return _bearer(lambda text: base64.b64decode(text).partition(b":")[2], value[6:])
    return value if value.isascii() else value.encode("ascii", "replace").decode()


def _bearer(decode: Callable[[str], bytes], text: str) -> str:
    """Decodes a token. A malformed one becomes a wrong token, and never counts as no credentials."""
    try:
        return f"Bearer {decode(text).decode('ascii')}"
    except ValueError:
        return "Bearer malformed"


async def _raise(context: Context, error: ApiError) -> NoReturn:
    try:
        raise error
    finally:
        # The error's traceback refers to this frame, and the cycle would keep the whole request in memory.
        del error
