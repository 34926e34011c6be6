"""A master's current OpenID Connect providers: those of its own flags or file, and the cluster-wide one.

The package `oidc` is imported at the first use, and only if a provider is configured.
"""

import asyncio
import hashlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.prometheus import Metrics
from orchestra.base.clock import Clock, SystemClock
from orchestra.base.errors import Unavailable
from orchestra.security.access.keyring.master_keys import MasterKeys

if TYPE_CHECKING:
    from orchestra.apiserver.extension_client import ExtensionTransport
    from orchestra.security.access.oidc.provider import Provider
    from orchestra.security.access.oidc.settings import (
        AnonymousSettings,
        AuthenticationSettings,
        ProviderSettings,
    )


class SignIn:
    """The providers of a master. `keys` has the Trust record, with the cluster-wide setting.

    `on_change` is called when tokens that were accepted may have become invalid.
    """

    def __init__(self, keys: MasterKeys, on_change: Callable[[], None]) -> None:
        self._keys = keys
        self._on_change = on_change
        # The master's HTTPS client. It is set before the API is served.
        self.transport: ExtensionTransport | None = None
        self.clock: Clock = SystemClock()
        self._own: AuthenticationSettings | None = None
        self._providers: tuple[Provider, ...] = ()
        # Whether `_providers` reflects the current settings and the current Trust record.
        self._is_current = False
        self._building = asyncio.Lock()
        # Each of these is called whenever `is_configured` or the providers may have changed.
        self.listeners: list[Callable[[], None]] = []
        keys.subscribe(self._mark_outdated)

    def configure(self, own: "AuthenticationSettings | None") -> None:
        """Applies the master's own settings."""
        if own != self._own:
            self._own = own
            self._mark_outdated()
            self._on_change()

    def close(self) -> None:
        """Cancels the providers' running fetches."""
        for provider in self._providers:
            provider.close()

    def _mark_outdated(self) -> None:
        self._is_current = False
        for listener in self.listeners:
            listener()

    @property
    def anonymous(self) -> "AnonymousSettings | None":
        """The rules for REST requests without credentials, if the master's file has any."""
        return None if self._own is None else self._own.anonymous

    @property
    def is_configured(self) -> bool:
        return self._keys.trust.HasField("sign_in") or (self._own is not None and bool(self._own.providers))

    async def providers(self) -> "tuple[Provider, ...]":
        """Returns all providers, beginning with the cluster-wide one. It contacts none of them.

        Raises: Unavailable while the master is starting.
        """
        if not self.is_configured and not self._providers:
            return ()
        async with self._building:
            while not self._is_current:
                await self._build()
        return self._providers

    def add_metrics(self, metrics: Metrics) -> None:
        """Adds the metrics of the fetches of the providers' keys, under kube-apiserver's names."""
        master = _hashed(self._keys.name)
        for provider in self._providers:
            issuer = _hashed(provider.settings.issuer)
            for result, seconds in provider.fetch_times.items():
                metrics.gauge(
                    "apiserver_authentication_jwt_authenticator_jwks_fetch_last_timestamp_seconds",
                    "When a fetch of a sign-in provider's keys last had this result, in Unix time.",
                    seconds, result=result, jwt_issuer_hash=issuer, apiserver_id_hash=master,
                )  # fmt: skip
            if provider.key_set_text:
                metrics.gauge(
                    "apiserver_authentication_jwt_authenticator_jwks_fetch_last_key_set_info",
                    "Always 1. The label `hash` changes with a sign-in provider's keys.",
                    1, jwt_issuer_hash=issuer, apiserver_id_hash=master, hash=_hashed(provider.key_set_text),
                )  # fmt: skip

    async def default_provider(self) -> "Provider | None":
        """Returns the provider with which users sign in, which is the first. Raises: Unavailable."""
        return next(iter(await self.providers()), None)

    async def provider_of(self, token: str) -> "Provider | None":
        """Returns the provider that a token names as its issuer, if any. Raises: Unavailable."""
        providers = await self.providers()
        if not providers:
            return None
        from orchestra.security.access.oidc.signatures import parse_token
        from orchestra.security.access.oidc.user_info import id_token_of

        parsed = parse_token(id_token_of(token))
        return next((each for each in providers if parsed and each.settings.issuer == parsed.issuer), None)

    async def new_provider(self, settings: "ProviderSettings") -> "Provider":
        """Creates a provider without putting it into effect. Raises: Unavailable."""
        if self.transport is None:
            raise Unavailable("this master is starting: call again", retry_after_ms=100, not_done=True)
        await import_in_thread("orchestra.security.access.oidc.provider")
        from orchestra.security.access.oidc.provider import Provider

        return await asyncio.to_thread(
            Provider, settings, self.transport, self.clock, self._on_change, self._token_keys
        )

    def _token_keys(self) -> list[bytes]:
        """Returns the keys of ServiceAccounts' tokens, the newest last. Revoking a master retires them."""
        keys = self._keys.keyring.token_keys
        return [
            keys[each.id] for each in self._keys.trust.authorities if each.id in keys and not each.retired
        ]

    async def _build(self) -> None:
        """Brings `_providers` up to date. One with unchanged settings is kept, with its cached keys."""
        wanted = await self._wanted_settings()
        existing = {each.settings: each for each in self._providers}
        providers = [existing.get(settings) or await self.new_provider(settings) for settings in wanted]
        for provider in self._providers:
            if provider not in providers:
                provider.close()
        self._providers = tuple(providers)
        # The settings may have changed again meanwhile.
        self._is_current = wanted == await self._wanted_settings()

    async def _wanted_settings(self) -> "list[ProviderSettings]":
        await import_in_thread("orchestra.security.access.oidc.stored")
        from orchestra.security.access.oidc import stored

        own = list(self._own.providers) if self._own else []
        if not self._keys.trust.HasField("sign_in"):
            return own
        setting = self._keys.trust.sign_in
        # A master's own settings for an issuer take precedence, because they may have stricter rules.
        if any(each.issuer == setting.issuer for each in own):
            return sorted(own, key=lambda each: each.issuer != setting.issuer)
        return [stored.settings_of(setting, stored.client_secret_of(setting, self._keys.keyring)), *own]


def _hashed(text: str) -> str:
    return f"sha256:{hashlib.sha256(text.encode()).hexdigest()}"
