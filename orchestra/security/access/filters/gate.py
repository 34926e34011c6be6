"""The `Gate`: the access control state that all calls to a master share, on all of its ports.

The Gate also checks open streams again whenever a credential or a right may have been removed. Each such
change increments `Gate.epoch`, which invalidates the callers that are cached on connections.
"""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol

from orchestra.aio.batches import BATCH_SIZE
from orchestra.aio.rpc.contract import Context, LocalAccess, Metadata
from orchestra.aio.rpc.metadata import AUTHORIZATION
from orchestra.aio.rpc.status import code_of
from orchestra.aio.waiting import wait_until_set
from orchestra.base.errors import ApiError, TooManyRequests, Unavailable
from orchestra.base.histogram import Histogram
from orchestra.base.log import get_logger
from orchestra.security.access.authn.authenticator import (
    Authenticator,
    Identity,
    RetiredToken,
    UnknownCredential,
)
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authn.impersonation import Impersonation, parse_impersonation
from orchestra.security.access.authn.provider_users import ProviderUsers
from orchestra.security.access.authn.sign_in import SignIn
from orchestra.security.access.authz.authorizer import CachingAuthorizer
from orchestra.security.access.filters.audit import AuditLog, AuditSettings
from orchestra.security.access.filters.flow_control import FlowControl
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.auth.limits import CallerLimits, CallerUsage
from orchestra.security.auth.model import ANONYMOUS, UNAUTHENTICATED, Attributes, User
from orchestra.store.kv.contract import StoreUnavailable

log = get_logger("access")

_ANONYMOUS: Final = User(ANONYMOUS)
# Stands for the headers of a REST request that may be anonymous. It is recognized by its identity, so no
# client can send it.
ANONYMOUS_METADATA: Final[Metadata] = (("no credentials", ""),)
_NO_ATTRIBUTES: Final = Attributes(verb="")
# etcd's clients send their token under this metadata key.
_ETCD_TOKEN: Final = "token"
_CATCH_UP_SECONDS: Final = 3.0
# The buckets of kube-apiserver's histogram of certificate lifetimes, from 0 to 360 days.
_LIFETIME_BOUNDS_SECONDS: Final = tuple(
    1800 * half_hours for half_hours in (0, 1, 2, 4, 12, 24, 48, 96, 192, 336, 1440, 4320, 8640, 17280)
)
# The shortest and the longest interval between two checks of the open streams.
_RECHECK_SECONDS_MIN: Final = 0.1
_RECHECK_SECONDS_MAX: Final = 60.0
# Anyone can cause any number of authentication failures. Within each period of this length, a failure is
# logged once for each host and message, and at most _LOGGED_FAILURES_MAX failures are logged.
_FAILURE_LOG_PERIOD_SECONDS: Final = 10.0
_LOGGED_FAILURES_MAX: Final = 100
# A caller gets this many TooManyRequests errors a second without delay. Further ones are delayed.
_UNDELAYED_REJECTIONS_PER_SECOND: Final = 25
# The range of that delay. It is random, so that the caller's connections do not all retry at once.
_REJECTION_DELAY_SECONDS: Final = (0.5, 1.5)


class AuthenticatedCaller(NamedTuple):
    """The result of authenticating a call, which is cached on its connection.

    It is valid for later calls with the same `metadata`, as long as `epoch` equals `Gate.epoch`.
    """

    metadata: Metadata
    epoch: int
    # The user whose credentials the call presented.
    identity: Identity
    # The user that the call asks to act as: the impersonated user, or else `identity.user`.
    user: User
    # The ways in which the impersonation may be allowed. It is empty without impersonation.
    impersonations: tuple[Impersonation, ...]
    # True for a superuser that does not impersonate and whose credential never expires. Its calls skip
    # authorization and all limits.
    is_exempt: bool
    # The caller's network address.
    source: str


class OpenStream(Protocol):
    """A streaming call that has passed the checks and is still running."""

    @property
    def depends_on_objects(self) -> bool:
        """Whether to check the stream again periodically, and when API objects that grant access change.

        For example, a role is changed, or the pod to which the caller's token is bound is deleted. This is
        false for an exempt caller, and for an agent's connection, which needs no role. Those streams are
        checked again when a credential is removed or the cluster's keys change.
        """
        ...

    async def recheck(self) -> bool:
        """Authenticates and authorizes the caller again, and returns whether the stream may continue."""
        ...


class Gate:
    """Authenticates and authorizes the calls to a master.

    `run` must be running as a background task. With `local_access`, root and the master's Unix user need no
    further credentials at the local socket.
    """

    def __init__(
        self, keys: MasterKeys, limits: CallerLimits, audit: AuditLog, *, local_access: LocalAccess | None
    ) -> None:
        self.keys = keys
        self.audit = audit
        self.usage = CallerUsage(limits)
        self.limits = limits
        self.flows = FlowControl()
        # The seconds until expiry of the client certificates that were presented, if they expire.
        self.certificate_lifetimes = Histogram(_LIFETIME_BOUNDS_SECONDS)
        # The open streams, by the task that serves each.
        self.streams: dict[asyncio.Task[Any], OpenStream] = {}
        self.epoch = 0
        self.sign_in = SignIn(keys, on_change=self._invalidate_object_dependents)
        self._authenticator = Authenticator(keys, self.sign_in, trusts_local=local_access is not None)
        self.local_access = local_access
        # Limits how often failed authorizations are audited. A flood would push older records out of the log.
        self.denials = CallerUsage(CallerLimits(requests_per_second=5))
        # Counts each caller's TooManyRequests errors, for `delay_rejection`.
        self._rejections = CallerUsage(CallerLimits(requests_per_second=_UNDELAYED_REJECTIONS_PER_SECOND))
        # Wakes `run`.
        self._recheck_needed = asyncio.Event()
        # Whether the next check covers all streams, and not only those with `depends_on_objects`.
        self._recheck_all = False
        # The streams during whose initial checks the epoch changed. The next check includes them.
        self._outdated_streams: set[asyncio.Task[Any]] = set()
        # The (host, message) of the authentication failures that were logged in the current period.
        self._logged_failures: set[tuple[str, str]] = set()
        self._failure_period_start = 0.0
        # Any change of the cluster's keys may invalidate credentials.
        keys.subscribe(self._invalidate_all)

    def reconfigure(self, limits: CallerLimits, audit: AuditSettings) -> None:
        """Applies new settings from the next call on. Open streams stay open, even beyond a lowered limit."""
        self.limits = self.usage.limits = limits
        self.audit.reconfigure(audit)

    def attach(self, credential_cache: CredentialCache, authorizer: CachingAuthorizer) -> None:
        """Connects the caches of credentials and roles, once the store is open."""
        self._authenticator.attach(credential_cache, authorizer)
        self.flows.attach(authorizer.informers.of)
        credential_cache.on_removal = self._invalidate_all
        credential_cache.on_session_end = authorizer.on_permission_loss = self._invalidate_object_dependents

    @property
    def credential_cache(self) -> CredentialCache:
        """The cached credentials. Raises: Unavailable before `attach`."""
        credential_cache, _ = self._authenticator.caches
        return credential_cache

    @property
    def authorizer(self) -> CachingAuthorizer:
        """The cached roles. Raises: Unavailable before `attach`."""
        _, authorizer = self._authenticator.caches
        return authorizer

    @property
    def provider_users(self) -> ProviderUsers:
        """The records of the users of OpenID Connect providers. Raises: Unavailable before `attach`."""
        return self._authenticator.provider_users

    async def review_token(self, token: str, audiences: Sequence[str]) -> Identity:
        """Authenticates a token from the body of a request, such as a TokenReview. Raises: Unauthorized.

        If `audiences` is empty, the token must be for the cluster's API.
        """
        identity = await self._find_with_retry(lambda: self._authenticator.identify_token(token, audiences))
        self._authenticator.check_expiry(identity)
        return identity

    async def review_certificate(self, certificate: bytes, authority: bytes) -> Identity:
        """Authenticates a client certificate that a node has verified with a CA. Raises: Unauthorized."""

        async def find() -> Identity:
            return self._authenticator.identify_certificate(certificate, authority)

        identity = await self._find_with_retry(find)
        self._authenticator.check_expiry(identity)
        return identity

    def cached_caller(self, context: Context) -> AuthenticatedCaller | None:
        """Returns the caller that is cached on the call's connection, if it is valid for this call."""
        connection = context.origin()
        caller: AuthenticatedCaller | None = connection.state
        if (
            caller is not None
            and caller.epoch == self.epoch
            and caller.metadata == context.invocation_metadata()
        ):
            return caller
        return None

    async def identify(self, context: Context) -> AuthenticatedCaller:
        """Authenticates a caller, and remembers the result on its connection for later calls.

        Raises: Unauthorized, Unavailable, BadRequest.
        """
        metadata = context.invocation_metadata()
        epoch = self.epoch
        source = context.peer()
        if metadata is ANONYMOUS_METADATA:
            # The result is not cached, because the connection's next request may have another path.
            anonymous = User(ANONYMOUS, (UNAUTHENTICATED,))
            return AuthenticatedCaller(metadata, epoch, Identity(anonymous), anonymous, (), False, source)
        identity = await self._find_with_retry(
            lambda: self._authenticator.identify(context, _bearer_token(metadata))
        )
        if identity.expires_seconds and not _bearer_token(metadata) and context.peer_certificate():
            self.certificate_lifetimes.observe(identity.expires_seconds - time.time())
        impersonations = parse_impersonation(metadata, identity.user)
        user = next((each.user for each in impersonations if not each.mode), identity.user)
        is_exempt = identity.user.is_superuser and not impersonations and not identity.expires_seconds
        caller = context.origin().state = AuthenticatedCaller(
            metadata, epoch, identity, user, impersonations, is_exempt, source
        )
        return caller

    async def identify_again(self, before: AuthenticatedCaller, context: Context) -> AuthenticatedCaller:
        """Authenticates the caller of an open stream again. Raises: ApiError.

        A stream continues after a ServiceAccount's token expires, but ends when a stored credential expires.
        For an identity provider's token, see `check_id_token`.
        """
        try:
            caller = self.cached_caller(context) or await self.identify(context)
        except RetiredToken:
            # The key that signed this ServiceAccount token was retired by a rotation of the cluster's CA.
            raise Unavailable("the cluster's authority was replaced: call again with the new token") from None
        if caller.user != before.user and before.identity.issuer:
            raise Unavailable("the sign-in settings have changed: call again")
        if caller.user != before.user and not caller.user.is_superuser:
            # The stream began while the cluster was open, which makes callers without credentials superusers.
            raise Unavailable("the cluster was closed: call again")
        if caller.identity.credential:
            self._authenticator.check_expiry(caller.identity)
        return caller

    def check_id_token(self, caller: AuthenticatedCaller, grace_seconds: int = 0) -> None:
        """Raises Unavailable if a stream's OpenID Connect token expired at least `grace_seconds` ago.

        A provider cannot withdraw such a token, so an account that it disables works until the expiry. The
        error is not Unauthorized, because a client that has renewed its token only needs to call again.
        """
        identity = caller.identity
        if (
            identity.issuer
            and identity.expires_seconds + grace_seconds <= self.credential_cache.now_seconds()
        ):
            raise Unavailable("the sign-in token of this stream has expired: call again with a new token")

    def count_request(self, caller: AuthenticatedCaller) -> None:
        """Checks that the credential has not expired, and counts a request against the caller's rate limit.

        Raises: Unauthorized, TooManyRequests.
        """
        self._authenticator.check_expiry(caller.identity)
        self.usage.count_request(caller.identity.user, time.monotonic())

    async def delay_rejection(self, user: User) -> None:
        """Delays a TooManyRequests error for a caller that gets many of them.

        A client that retries immediately would otherwise keep the event loop busy with rejections.
        """
        try:
            # Pass the name without the user's groups, since `CallerUsage` would not limit a superuser.
            self._rejections.count_request(User(user.name), time.monotonic())
        except TooManyRequests:
            await asyncio.sleep(random.uniform(*_REJECTION_DELAY_SECONDS))

    async def _find_with_retry(self, find: Callable[[], Awaitable[Identity]]) -> Identity:
        """Runs `find`, and retries it once with current caches if the credential is unknown."""
        try:
            return await find()
        except UnknownCredential:
            await self.catch_up()
            return await find()

    async def allows(self, user: User, attributes: Attributes) -> bool:
        """Whether a user has a right. A right that was just granted at any master is included.

        Raises: Unavailable.
        """
        if user.is_superuser or self.authorizer.allows(user, attributes):
            return True
        await self.catch_up()
        return self.authorizer.allows(user, attributes)

    async def allowed_impersonation(
        self, caller: AuthenticatedCaller, requested: Sequence[Attributes]
    ) -> Impersonation | None:
        """Returns the first way in which a caller may impersonate for these requests. Raises: Unavailable."""
        actor = caller.identity.user
        if actor.is_superuser:
            return caller.impersonations[0]

        def first_allowed() -> Impersonation | None:
            for each in caller.impersonations:
                rights = (*each.rights, *each.rights_for(requested))
                if all(self.authorizer.allows(actor, right) for right in rights):
                    return each
            return None

        if (found := first_allowed()) is not None:
            return found
        await self.catch_up()
        return first_allowed()

    async def catch_up(self) -> None:
        """Waits until the caches of credentials and roles have every write so far. Raises: Unavailable."""
        try:
            async with asyncio.timeout(_CATCH_UP_SECONDS):
                for cache in self._authenticator.caches:
                    await cache.catch_up()
        except (ApiError, StoreUnavailable, TimeoutError) as error:
            raise Unavailable(
                "this master cannot check the caller: it is overloaded, or no majority of masters answers",
                not_done=True,
            ) from error

    def log_refusal(self, method: str, source: str, error: ApiError) -> None:
        """Logs and audits a call without valid credentials, at a limited rate."""
        now = time.monotonic()
        if now - self._failure_period_start > _FAILURE_LOG_PERIOD_SECONDS:
            self._logged_failures = set()
            self._failure_period_start = now
        key = source.rpartition(":")[0], error.message
        if key not in self._logged_failures and len(self._logged_failures) < _LOGGED_FAILURES_MAX:
            self._logged_failures.add(key)
            log.warning("refused a call", peer=source, method=method, why=error)
            extra_fields = {"annotations": {"reason": error.message}}
            self.audit.record(
                method,
                source,
                user=_ANONYMOUS,
                effective_user=_ANONYMOUS,
                attributes=_NO_ATTRIBUTES,
                code=code_of(error).name,
                extra_fields=extra_fields,
            )

    def track_stream(self, task: "asyncio.Task[Any]", stream: OpenStream, epoch: int) -> None:
        """Registers an open stream. `epoch` is the epoch in which the stream's checks began."""
        self.streams[task] = stream
        if epoch != self.epoch:
            self._outdated_streams.add(task)
            self._recheck_needed.set()

    def _invalidate_all(self) -> None:
        """Invalidates the cached callers, and schedules a check of all streams."""
        self._recheck_all = True
        self._invalidate_object_dependents()

    def _invalidate_object_dependents(self) -> None:
        """Invalidates the cached callers, and schedules a check of the streams that depend on objects."""
        self.epoch += 1
        self._recheck_needed.set()

    async def run(self) -> None:
        """Ends the streams whose callers have lost their credential or a right. It runs until cancelled."""
        while True:
            # The timeout is for credentials that expire.
            await wait_until_set(self._recheck_needed, _RECHECK_SECONDS_MAX)
            self._recheck_needed.clear()
            recheck_all, self._recheck_all = self._recheck_all, False
            outdated, self._outdated_streams = self._outdated_streams, set()
            tasks = [
                task
                for task, stream in self.streams.items()
                if recheck_all or task in outdated or stream.depends_on_objects
            ]
            async with asyncio.TaskGroup() as checks:
                for number, task in enumerate(tasks, 1):
                    checks.create_task(self._recheck(task))
                    # Let other tasks run after each small batch, since there may be many streams.
                    if not number % BATCH_SIZE:
                        await asyncio.sleep(0)
            await asyncio.sleep(_RECHECK_SECONDS_MIN)

    async def _recheck(self, task: "asyncio.Task[Any]") -> None:
        # The stream may end by itself during the check.
        if task in self.streams and not await self.streams[task].recheck() and task in self.streams:
            task.cancel()


def _bearer_token(metadata: Metadata) -> str:
    """Returns the call's bearer token, or "" if it sends none.

    A value without the prefix `Bearer` is returned whole, because etcd's clients send a bare token. A value
    such as "Basic ..." is therefore rejected later as an invalid token.
    """
    values = dict(metadata)
    text = str(values.get(AUTHORIZATION) or values.get(_ETCD_TOKEN) or "")
    scheme, _, token = text.partition(" ")
    return (token.strip() if scheme.lower() == "bearer" else "") or text
