"""Authenticates and authorizes the callers of the kubelet's port, by asking the masters.

It works like a kubelet with `--anonymous-auth=false`, `--authentication-token-webhook` and
`--authorization-mode=Webhook`, and caches the masters' answers ("reviews") for as long. Unlike a kubelet, it
has client certificates reviewed too, because the masters can revoke them.

Source: Kubernetes, "Kubelet authentication/authorization".
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, Protocol, TypeVar

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.services import stub
from orchestra.base.clock import Clock
from orchestra.base.log import get_logger
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.base.units import NS_PER_SECOND
from orchestra.pb import access_v1_pb2 as pb
from orchestra_agent.masters.identity.node_identity import NodeIdentity
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.server.http.messages import Request, Response, text_response

if TYPE_CHECKING:
    from orchestra.pb.access_v1_pb2_grpc import ReviewsAsyncStub

log = get_logger("agent.kubelet")

# How long the kubelet caches the result of an authentication, a permission, and a denial.
AUTHENTICATION_SECONDS: Final = 120
ALLOWED_SECONDS: Final = 300
DENIED_SECONDS: Final = 30
# The size of each cache. Successes and failures have their own, so that failures displace no success.
_CACHED_MAX: Final = 512
# The rate of reviews for one client, and for all together. The masters allow a node 200 calls per second, and
# the node needs some of them for its pods.
_CLIENT_REVIEWS_PER_SECOND: Final = 20
_ALL_REVIEWS_PER_SECOND: Final = 50
_BURST_SECONDS: Final = 3
# A review that would have to wait this long for its turn is refused.
_DELAY_MAX_NS: Final = NS_PER_SECOND
_REVIEW_TIMEOUT_SECONDS: Final = 5.0
_VERBS: Final = {"GET": "get", "POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
# By the first segment of a path: the subresources of `nodes` that each give access to it.
_SUBRESOURCES: Final = {
    "checkpoint": ("checkpoint",),
    "configz": ("configz", "proxy"),
    "flagz": ("configz",),
    "healthz": ("healthz", "proxy"),
    "logs": ("log",),
    "metrics": ("metrics",),
    "pods": ("pods", "proxy"),
    "runningpods": ("pods", "proxy"),
    "stats": ("stats",),
    "statusz": ("statusz",),
}

T = TypeVar("T")


class User(NamedTuple):
    """An authenticated caller."""

    name: str
    groups: tuple[str, ...]


class Client(NamedTuple):
    """The client of a TLS connection."""

    # Its IP address.
    address: str
    # Its verified certificate and the CA certificate at the end of the chain, as DER. Both may be b"".
    certificate: bytes = b""
    authority: bytes = b""


class Reviews(Protocol):
    """The reviews that the masters perform. Each raises CallError if no master responds."""

    async def token(self, token: str) -> User | None:
        """Returns the user of a bearer token, or None if it is invalid."""
        ...

    async def certificate(self, certificate: bytes, authority: bytes) -> User | None:
        """Returns the user of a verified client certificate, or None if it is revoked."""
        ...

    async def access(self, user: User, verb: str, node: str, subresource: str) -> bool:
        """Whether a user has a permission for a subresource of a node."""
        ...


class MasterReviews:
    """Implements `Reviews` with calls on the connection of the agent's session."""

    def __init__(self, identity: NodeIdentity, session: MasterSession) -> None:
        self._identity = identity
        self._session = session

    def _calls(self) -> "ReviewsAsyncStub":
        channel = self._identity.secure_channel(self._session)
        calls: ReviewsAsyncStub = stub(channel, pb.DESCRIPTOR.services_by_name["Reviews"])
        return calls

    async def token(self, token: str) -> User | None:
        request = pb.ReviewTokenRequest(token=token)
        return await _user_of(self._calls().ReviewToken(request, timeout=_REVIEW_TIMEOUT_SECONDS))

    async def certificate(self, certificate: bytes, authority: bytes) -> User | None:
        request = pb.ReviewCertificateRequest(certificate=certificate, authority=authority)
        return await _user_of(self._calls().ReviewCertificate(request, timeout=_REVIEW_TIMEOUT_SECONDS))

    async def access(self, user: User, verb: str, node: str, subresource: str) -> bool:
        request = pb.ReviewAccessRequest(
            user=pb.UserInfo(name=user.name, groups=user.groups),
            # A method without a verb, such as HEAD, is allowed only by a rule for all verbs.
            action=pb.CanIRequest(verb=verb or "*", resource="nodes", subresource=subresource, name=node),
        )
        return (await self._calls().ReviewAccess(request, timeout=_REVIEW_TIMEOUT_SECONDS)).allowed


async def _user_of(review: Awaitable[pb.UserInfo]) -> User | None:
    try:
        user = await review
    except CallError as error:
        if error.code in (Code.UNAUTHENTICATED, Code.INVALID_ARGUMENT):
            return None
        raise
    return User(user.name, tuple(user.groups))


def required_rights(method: str, path: str) -> tuple[str, tuple[str, ...]]:
    """Returns a request's verb, or "" if its method has none, and the subresources of which it needs one."""
    return _VERBS.get(method, ""), _SUBRESOURCES.get(path.split("/")[1], ("proxy",))


class _TooManyReviews(Exception):
    """A review is over its rate limit."""


class _ReviewCache(Generic[T]):
    """The results of one kind of review. A false result is a failure."""

    def __init__(self, clock: Clock, success_seconds: int, failure_seconds: int) -> None:
        self._clock = clock
        self._seconds = {True: success_seconds, False: failure_seconds}
        # For successes and for failures: each result with the monotonic time of its expiry, the oldest first.
        self._entries: dict[bool, dict[Hashable, tuple[T, int]]] = {True: {}, False: {}}

    async def get(
        self, key: Hashable, review: Callable[[], Awaitable[T]], wait_for_turn: Callable[[], Awaitable[None]]
    ) -> T:
        """Returns the cached result, or else that of a new review. Raises: CallError, _TooManyReviews."""
        for entries in self._entries.values():
            if key in entries and self._clock.monotonic_ns() < entries[key][1]:
                return entries[key][0]
        # Repeating a success is exempt from the limits, so that a flood does not lock out known callers.
        if key not in self._entries[True]:
            await wait_for_turn()
        result = await review()
        for entries in self._entries.values():
            entries.pop(key, None)
        entries = self._entries[bool(result)]
        entries[key] = result, self._clock.monotonic_ns() + self._seconds[bool(result)] * NS_PER_SECOND
        if len(entries) > _CACHED_MAX:
            del entries[next(iter(entries))]
        return result


class AccessControl:
    """Decides who may read the pages of the node with the name `node`."""

    def __init__(self, node: str, reviews: Reviews, clock: Clock) -> None:
        self._node = node
        self._reviews = reviews
        self._clock = clock
        self._users = _ReviewCache[User | None](clock, AUTHENTICATION_SECONDS, AUTHENTICATION_SECONDS)
        self._decisions = _ReviewCache[bool](clock, ALLOWED_SECONDS, DENIED_SECONDS)
        self._total_limit = TokenBucketLimiter(_ALL_REVIEWS_PER_SECOND, _BURST_SECONDS, _DELAY_MAX_NS)
        # By the client's IP address, the least recently used first.
        self._client_limits: dict[str, TokenBucketLimiter] = {}

    async def check(self, request: Request, client: Client) -> Response | None:
        """Returns the response that refuses a request, or None if the request is allowed."""
        wait_for_turn = partial(self._wait_for_turn, client.address)
        try:
            user = await self._authenticate(request.token, client, wait_for_turn)
            if user is None:
                return text_response(401, "Unauthorized")
            verb, subresources = required_rights(request.method, request.path)
            for subresource in subresources:
                review = partial(self._reviews.access, user, verb, self._node, subresource)
                if await self._decisions.get((user, verb, subresource), review, wait_for_turn):
                    return None
        except _TooManyReviews:
            refusal = text_response(429, "Too many requests with new credentials: try again in a second\n")
            return refusal._replace(headers={"Retry-After": "1"})
        except CallError as error:
            log.debug("cannot have a caller of the kubelet's port reviewed", why=error)
            return text_response(503, "The node cannot check credentials, because no master answers\n")
        wanted = f"verb={verb}, resource=nodes, subresource(s)=[{' '.join(subresources)}]"
        return text_response(403, f"Forbidden (user={user.name}, {wanted})\n")

    async def _authenticate(
        self, token: str, client: Client, wait_for_turn: Callable[[], Awaitable[None]]
    ) -> User | None:
        """Returns the user of the certificate or, if there is none, of the token."""
        user = None
        if client.certificate and client.authority:
            review = partial(self._reviews.certificate, client.certificate, client.authority)
            key = "certificate", hashlib.sha256(client.certificate).digest()
            user = await self._users.get(key, review, wait_for_turn)
        if user is None and token:
            key = "token", hashlib.sha256(token.encode()).digest()
            user = await self._users.get(key, partial(self._reviews.token, token), wait_for_turn)
        return user

    async def _wait_for_turn(self, address: str) -> None:
        """Delays a review as the rate limits demand. Raises: _TooManyReviews."""
        limit = self._client_limits.pop(address, None) or TokenBucketLimiter(
            _CLIENT_REVIEWS_PER_SECOND, _BURST_SECONDS, _DELAY_MAX_NS
        )
        self._client_limits[address] = limit
        if len(self._client_limits) > _CACHED_MAX:
            del self._client_limits[next(iter(self._client_limits))]
        # The client's own limit comes first, so that its refused reviews cost the other clients nothing.
        for each in (limit, self._total_limit):
            delay_ns = each.spend(self._clock.monotonic_ns())
            if delay_ns >= _DELAY_MAX_NS:
                raise _TooManyReviews
            await asyncio.sleep(delay_ns / NS_PER_SECOND)
