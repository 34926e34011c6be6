"""One OpenID Connect provider: its discovery document, its cached signing keys, and the check of its tokens.

Nothing is fetched until a token of the issuer arrives or a user signs in, so a provider that is down delays
neither a master's start nor other callers.

A token that no cached key verifies causes a fetch, which is how a new key is found. Fetches are shared by all
callers, and are at least FETCH_INTERVAL_SECONDS apart. Keys older than KEYS_FRESH_SECONDS are fetched again
in the background, which is how a withdrawn key is dropped. If a fetch fails, the cached keys stay in use.
"""

import asyncio
import json
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.waiting import spawn
from orchestra.apiserver.extension_client import ExtensionTransport
from orchestra.base.clock import Clock
from orchestra.base.errors import Unauthorized
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.cel import QUICK_COST, CostBudget, OutOfBudget
from orchestra.security.access.oidc import signatures, user_info
from orchestra.security.access.oidc.claims import ClaimMapper
from orchestra.security.access.oidc.discovery import Discovery, Product, parse_discovery
from orchestra.security.access.oidc.fetching import AccessDenied, Fetcher, Json, ProviderError, text_in
from orchestra.security.access.oidc.settings import ProviderSettings
from orchestra.security.access.oidc.signatures import SigningKey, UnverifiedToken
from orchestra.security.auth.model import User

log = get_logger("access")

FETCH_INTERVAL_SECONDS: Final = 2.0
KEYS_FRESH_SECONDS: Final = 300.0
_DISCOVERY_PATH: Final = "/.well-known/openid-configuration"
# The number of tokens whose distributed groups are remembered.
_DISTRIBUTED_CACHED: Final = 256
_TOO_MANY_GROUPS: Final = (
    "the provider has left out your groups, as Entra ID does for a user with more than 200 (groups overage). "
    "An administrator has to make it send only the groups that are assigned to the application, or use "
    "application roles with `--groups-claim roles`"
)
NO_SIGNING_KEY: Final = (
    "has no RSA or elliptic-curve key: choose a signing key for the client at the provider"
)


class VerifiedToken(NamedTuple):
    """The content of a valid ID token."""

    user: User
    # The Unix time at which the token expires.
    expires_seconds: int
    # All of its claims. Numbers are floats.
    claims: Json


class Provider:
    """A provider with valid settings. Creating it compiles its CEL expressions, so do that in a thread.

    `on_key_removal` is called when the provider has withdrawn a key. `close` must be called at the end.
    `cluster_keys` returns the keys that sign appended claims (see `user_info.py`), the newest last.
    """

    def __init__(
        self,
        settings: ProviderSettings,
        transport: ExtensionTransport,
        clock: Clock,
        on_key_removal: Callable[[], None] = lambda: None,
        cluster_keys: Callable[[], Sequence[bytes]] = tuple,
    ) -> None:
        self.settings = settings
        self.fetcher = Fetcher(transport, settings.certificate_authority)
        self.cluster_keys = cluster_keys
        # For each endpoint, the way of sending the client secret that was tried last.
        self.secret_methods: dict[str, str] = {}
        # The Unix time of the last fetch of the keys with each result, "success" or "failure".
        self.fetch_times: dict[str, float] = {}
        # The last key set that was fetched, as JSON.
        self.key_set_text = ""
        self._clock = clock
        self._on_key_removal = on_key_removal
        self._mapper = ClaimMapper(settings)
        # The result of the last successful fetch.
        self._discovery: Discovery | None = None
        self._keys: tuple[SigningKey, ...] = ()
        # Why the last fetch has failed, or "" if it has succeeded.
        self._problem = ""
        # The monotonic times in seconds at which the last fetch, and the last successful one, have ended.
        self._attempted_at = -math.inf
        self._fetched_at = -math.inf
        self._fetching: asyncio.Task[None] | None = None
        # The value of the distributed groups claim for each recent token, from the oldest to the newest.
        self._distributed_groups: dict[str, object] = {}

    def close(self) -> None:
        """Cancels a running fetch."""
        if self._fetching is not None:
            self._fetching.cancel()

    @property
    def has_keys(self) -> bool:
        """Whether a usable signing key is cached."""
        return bool(self._keys)

    async def discovery(self) -> Discovery:
        """Returns the cached discovery document, or else fetches it. Raises: ProviderError."""
        if self._discovery is None:
            return await self.check()
        self._refresh_if_stale()
        return self._discovery

    async def check(self) -> Discovery:
        """Fetches the keys and the discovery document, which it returns. Raises: ProviderError."""
        # Unlike awaiting the task, `wait` does not cancel it for the other callers if this one is cancelled.
        fetching = self._start_fetch()
        await asyncio.wait([fetching])
        if fetching.cancelled():
            raise ProviderError("the sign-in settings have changed: try again")
        fetching.result()
        if self._problem or self._discovery is None:
            raise ProviderError(self._problem)
        return self._discovery

    async def verify(self, token: str, *, checks_expiry: bool = True) -> VerifiedToken:
        """Verifies an ID token of this provider, with any appended claims, and returns its user.

        Raises: Unauthorized, also if the keys that are needed cannot be fetched.
        """
        try:
            parsed = signatures.parse_token(user_info.id_token_of(token))
            if parsed is None:
                raise Unauthorized("it is not a JSON Web Token")
            expires_seconds = await self._check_token(parsed, checks_expiry)
            claims = await self._with_distributed_groups(parsed)
            claims = claims | user_info.appended_claims(token, self.cluster_keys())
            return VerifiedToken(await self._user_of(claims), expires_seconds, claims)
        except ProviderError as error:
            # `_fetch` has already logged its own problem.
            if error.message != self._problem:
                log.warning("cannot check a sign-in token", issuer=self.settings.issuer, why=error)
            # Anyone can send a token, so the message has no details such as internal addresses.
            raise Unauthorized(
                "the sign-in token cannot be checked, because the provider cannot be reached or does not "
                "work. An administrator finds the details in the master's log"
            ) from None
        except Unauthorized as error:
            raise Unauthorized(f"the sign-in token was refused: {error.message}") from None

    async def _check_token(self, token: UnverifiedToken, checks_expiry: bool) -> int:
        """Checks the standard claims and the signature, and returns the Unix time of expiry."""
        settings = self.settings
        if token.issuer != settings.issuer:
            raise Unauthorized(f"it is from the issuer {token.issuer!r:.300}")
        now = self._clock.wall_ns() / NS_PER_SECOND
        expires_seconds = signatures.check_standard_claims(
            token, settings.audiences, settings.algorithms, now
        )
        if checks_expiry and expires_seconds <= now:
            raise Unauthorized(f"it expired at {signatures.format_time(expires_seconds)}")
        if signatures.is_signed_by(token, self._keys):
            self._refresh_if_stale()
            return expires_seconds
        await self.check()
        if not signatures.is_signed_by(token, self._keys):
            raise Unauthorized("none of the provider's current keys has signed it")
        return expires_seconds

    async def _user_of(self, claims: Json) -> User:
        try:
            return self._mapper.user_of(claims, CostBudget(QUICK_COST))
        except OutOfBudget:
            # The expressions take too long for the event loop.
            work = partial(self._mapper.user_of, claims, CostBudget())
        try:
            return await compute_in_thread(work, queue_name="evaluating")
        except OutOfBudget:
            raise Unauthorized("the expressions for its claims exceed the cost limit") from None

    async def _with_distributed_groups(self, token: UnverifiedToken) -> Json:
        """Returns a verified token's claims, and adds the groups if the token has only a URL for them.

        Source: OpenID Connect Core 1.0 §5.6.2.
        """
        claims = token.claims
        name = self.settings.groups.claim
        source_names = claims.get("_claim_names")
        if not name or name in claims or not isinstance(source_names, dict) or name not in source_names:
            return claims
        sources = claims.get("_claim_sources")
        source = sources.get(text_in(source_names, name)) if isinstance(sources, dict) else None
        if not isinstance(source, dict):
            raise Unauthorized(f'it names no source for its distributed claim "{name}"')
        if not text_in(source, "endpoint"):
            return claims
        cache = self._distributed_groups
        if token.text not in cache:
            groups = await self._fetch_claim(source, name)
            if len(cache) >= _DISTRIBUTED_CACHED:
                del cache[next(iter(cache))]
            cache[token.text] = groups
        return {**claims, name: cache[token.text]}

    async def _fetch_claim(self, source: Json, name: str) -> object:
        access_token = text_in(source, "access_token")
        if not (access_token.isascii() and access_token.isprintable()):
            raise Unauthorized(f'the access token for its distributed claim "{name}" is malformed')
        headers = [("authorization", f"Bearer {access_token}")] if access_token else []
        # Entra ID names a URL of Microsoft Graph, which needs a token with permissions of its own.
        if not access_token and (await self.discovery()).product is Product.ENTRA_ID:
            raise Unauthorized(_TOO_MANY_GROUPS)
        try:
            body = await self.fetcher.get(text_in(source, "endpoint"), headers)
        except AccessDenied:
            if access_token:
                raise
            raise Unauthorized(_TOO_MANY_GROUPS) from None
        answer = signatures.parse_token(body.decode(errors="replace").strip())
        if answer is None or name not in answer.claims:
            raise Unauthorized(f'the source of its distributed claim "{name}" sent no token with that claim')
        await self._check_token(answer, checks_expiry=True)
        return answer.claims[name]

    def _monotonic_seconds(self) -> float:
        return self._clock.monotonic_ns() / NS_PER_SECOND

    def _refresh_if_stale(self) -> None:
        if self._monotonic_seconds() - self._fetched_at > KEYS_FRESH_SECONDS:
            self._start_fetch()

    def _start_fetch(self) -> asyncio.Task[None]:
        """Returns the task of the pending fetch, and starts one if there is none."""
        if self._fetching is None or self._fetching.done():
            self._fetching = spawn(self._fetch(), "sign-in keys")
        return self._fetching

    async def _fetch(self) -> None:
        """Fetches the discovery document and the keys, or sets `_problem`."""
        await asyncio.sleep(max(0, self._attempted_at + FETCH_INTERVAL_SECONDS - self._monotonic_seconds()))
        issuer = self.settings.issuer
        try:
            url = self.settings.discovery_url or issuer.removesuffix("/") + _DISCOVERY_PATH
            discovery = parse_discovery(await self.fetcher.get_json(url), issuer)
            key_set = await self.fetcher.get_json(discovery.jwks_uri)
            keys = await asyncio.to_thread(signatures.parse_key_set, key_set)
            if not key_set:
                # Without a signing key, Authentik serves this, and signs tokens with the client secret.
                raise ProviderError(f"{discovery.jwks_uri:.300} {NO_SIGNING_KEY}")
            if not keys and not isinstance(key_set.get("keys"), list):
                raise ProviderError(f"{discovery.jwks_uri:.300} did not answer with a JSON Web Key Set")
        except ProviderError as error:
            if error.message != self._problem:
                log.warning("cannot fetch the keys of the sign-in provider", issuer=issuer, why=error)
            self._problem = error.message
            self.fetch_times["failure"] = self._clock.wall_ns() / NS_PER_SECOND
            return
        finally:
            self._attempted_at = self._monotonic_seconds()
        removed = {key.parameters for key in self._keys} - {key.parameters for key in keys}
        self._discovery = discovery
        self._keys = keys
        self._problem = ""
        self._fetched_at = self._attempted_at
        self.fetch_times["success"] = self._clock.wall_ns() / NS_PER_SECOND
        self.key_set_text = json.dumps(key_set, sort_keys=True)
        if removed:
            self._on_key_removal()
