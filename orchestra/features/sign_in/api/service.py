"""The gRPC service SignIn: the cluster-wide OpenID Connect setting, and a master's part in logging in.

A master talks to the provider on behalf of `orchestra login`, so that the client secret stays in the cluster.
Those methods need no credentials, so they are rate-limited for each client host here, and in total in
`oidc/fetching.py`. They serve only the flows of a command line: the code flow with a loopback redirect, and
the device flow.

The refresh token that a client gets is the provider's, encrypted with a key of the cluster. So a refresh
token from elsewhere cannot be redeemed here, and one provider's token is never sent to another.

Logins, renewals and refusals are audited. The provider's error texts appear only in the master's logs.

Few clusters use this service, so this module is imported at the first call.
"""

import asyncio
import base64
import contextlib
import re
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from orchestra.base.base64url import decode_base64url
from orchestra.base.errors import BadRequest, NotSupported, PreconditionFailed, Unauthorized, Unavailable
from orchestra.features.sign_in.control import flows, steps
from orchestra.features.sign_in.control.client import ClientRefused, GrantRefused, check_client
from orchestra.features.sign_in.control.steps import Step
from orchestra.objects.copying import copy_of
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import Keyring, SignInSetting, Trust
from orchestra.security.access.authn.provider_users import ProviderLogin, StampedToken
from orchestra.security.access.calls import CALLER_ADDRESS
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.oidc import stored
from orchestra.security.access.oidc.fetching import ProviderError, count_sign_in_request
from orchestra.security.access.oidc.provider import NO_SIGNING_KEY, Provider
from orchestra.security.access.oidc.settings import ClaimSource, ProviderSettings
from orchestra.security.access.oidc.validation import validate_provider
from orchestra.security.auth.limits import CallerLimits, CallerUsage
from orchestra.security.pki.encryption import seal, unseal

# Followed by a method's name, this is the path of a call in the logs.
_PATH_PREFIX: Final = f"/{pb.DESCRIPTOR.services_by_name['SignIn'].full_name}/"
_LOOPBACK_REDIRECT: Final = re.compile(r"http://(localhost|127\.0\.0\.1):[0-9]{1,5}")
# Source: RFC 6749 §3.3.
_SCOPE: Final = re.compile(r"[!#-\[\]-~]+")
# The rate of calls without credentials that a master accepts from one client host.
_REQUESTS_PER_SECOND: Final = 10
_SETTING_BYTES_MAX: Final = 64 << 10
_LOGIN_BYTES_MAX: Final = 32 << 10
# A check of a provider ends before the client's own deadline for the call.
_CHECK_SECONDS: Final = 6.0
_KEY_NUMBER_BYTES: Final = 2
_NO_PROVIDER: Final = (
    "this cluster has no sign-in: an administrator turns it on with `orchestra sign-in enable`"
)
# The flag of `orchestra sign-in enable` for each field of Kubernetes' AuthenticationConfiguration.
_FLAG_OF_FIELD: Final = {
    "issuer.url": "--issuer",
    "issuer.audiences[0]": "--client-id",
    "issuer.certificateAuthority": "--ca-file",
    "claimMappings.username": "--username-claim",
}


class SignInService:
    """Implements the SignIn service. `access_v1.proto` describes its methods.

    `addresses` returns the masters' API addresses.
    """

    def __init__(self, gate: Gate, addresses: Callable[[], Sequence[str]]) -> None:
        self._addresses = addresses
        self._gate = gate
        self._keys = gate.keys
        # Counts the calls without credentials, for each client host.
        self._logins = CallerUsage(CallerLimits(requests_per_second=_REQUESTS_PER_SECOND))

    async def Enable(self, request: pb.EnableSignInRequest) -> pb.SignInStatus:
        cache = self._gate.credential_cache
        await cache.wait_ready()
        if request.ByteSize() > _SETTING_BYTES_MAX:
            raise BadRequest(f"the setting has more than {_SETTING_BYTES_MAX} bytes")
        setting: SignInSetting = copy_of(request.setting)
        settings = stored.settings_of(setting, request.client_secret)
        _validate(settings)
        if not request.force:
            await self._try_out(settings)

        def change(trust: Trust, keyring: Keyring) -> None:
            stored.set_client_secret(setting, request.client_secret, keyring)
            trust.sign_in.CopyFrom(setting)

        await cache.change_trust(change)
        return await self.Status(pb.SignInStatusRequest())

    async def _try_out(self, settings: ProviderSettings) -> None:
        """Raises PreconditionFailed if signing in with these settings cannot work."""
        provider = await self._gate.sign_in.new_provider(settings)
        try:
            checked = await _checked(provider, checks_client=True)
        finally:
            provider.close()
        if checked.problem:
            raise PreconditionFailed(
                f"{checked.problem}. Nothing was changed; --force stores the setting anyway"
            )

    async def Disable(self, request: pb.SignInStatusRequest) -> pb.SignInStatus:
        cache = self._gate.credential_cache
        await cache.wait_ready()
        await cache.change_trust(lambda trust, _: trust.ClearField("sign_in"))
        return await self.Status(request)

    async def Status(self, request: pb.SignInStatusRequest) -> pb.SignInStatus:
        await self._gate.credential_cache.catch_up()
        providers = await self._gate.sign_in.providers()
        status = pb.SignInStatus(
            master=self._keys.name, is_stored=self._keys.trust.HasField("sign_in"), masters=self._addresses()
        )
        if request.checks:
            # Users sign in only with the first provider. The others need no usable client.
            checks = (_checked(each, checks_client=each is providers[0]) for each in providers)
            status.providers.extend(await asyncio.gather(*checks))
        else:
            status.providers.extend(_described(each.settings) for each in providers)
        return status

    async def _login_provider(self, request_bytes: int) -> Provider:
        """Admits a call without credentials, and returns the provider with which users sign in."""
        host = CALLER_ADDRESS.get().rpartition(":")[0]
        count_sign_in_request(self._logins, f"from {host}")
        if request_bytes > _LOGIN_BYTES_MAX:
            raise BadRequest(f"the request has more than {_LOGIN_BYTES_MAX} bytes")
        if not self._gate.sign_in.is_configured:
            # Another master may have stored the setting a moment ago.
            await self._gate.catch_up()
        provider = await self._gate.sign_in.default_provider()
        if provider is None:
            raise NotSupported(_NO_PROVIDER)
        return provider

    @contextlib.contextmanager
    def _logging_failures(self, method: str) -> Iterator[None]:
        """Logs and audits a failure of a call without credentials, and hides the provider's details."""
        try:
            yield
        except (Unauthorized, ProviderError) as error:
            self._gate.log_refusal(_PATH_PREFIX + method, CALLER_ADDRESS.get(), error)
            raise flows.public_error(error, self._keys.name) from None

    async def BeginLogin(self, request: pb.BeginLoginRequest) -> pb.LoginAttempt:
        with self._logging_failures("BeginLogin"):
            return await self._begin_login(request)

    async def _begin_login(self, request: pb.BeginLoginRequest) -> pb.LoginAttempt:
        provider = await self._login_provider(request.ByteSize())
        issuer = provider.settings.issuer
        if not request.redirect_uri:
            if not (await provider.discovery()).device_authorization_endpoint:
                raise NotSupported(f"{issuer} does not offer the device flow")
            device = await flows.start_device(provider)
            return pb.LoginAttempt(
                issuer=issuer,
                url=device.verification_uri,
                device_code=device.device_code,
                code_verifier=device.code_verifier,
                user_code=device.user_code,
                expires_in_seconds=device.expires_in_seconds,
                interval_seconds=device.interval_seconds,
            )
        _check_redirect(request.redirect_uri)
        # A client that visits the provider only once has to ask for all that a refresh token may need.
        step = Step.WITH_CONSENT
        if request.follows_attempts:
            step = steps.first_login_step(provider.settings, await provider.discovery())
        return await _code_attempt(provider, request.redirect_uri, step)

    async def FinishLogin(self, request: pb.FinishLoginRequest) -> pb.LoginTokens:
        provider = await self._login_provider(request.ByteSize())
        attempt = request.attempt
        with self._logging_failures("FinishLogin"):
            if attempt.issuer != provider.settings.issuer:
                raise Unauthorized("the cluster's provider has changed")
            if attempt.device_code:
                try:
                    tokens = await flows.poll_device(provider, attempt.device_code, attempt.code_verifier)
                except GrantRefused as refusal:
                    if refusal.code not in ("authorization_pending", "slow_down"):
                        raise
                    return pb.LoginTokens(slow_down=refusal.code == "slow_down")
            else:
                outcome = await _finish_code_attempt(provider, request)
                if isinstance(outcome, Step):
                    following = await _code_attempt(provider, attempt.redirect_uri, outcome)
                    return pb.LoginTokens(next_attempt=following)
                tokens = outcome
            self._gate.provider_users.accept(_login_of(tokens))
        self._gate.audit.record_sign_in(
            f"{_PATH_PREFIX}FinishLogin", CALLER_ADDRESS.get(), tokens.verified.user
        )
        return self._response(provider, tokens)

    async def Refresh(self, request: pb.RefreshRequest) -> pb.LoginTokens:
        provider = await self._login_provider(request.ByteSize())
        with self._logging_failures("Refresh"):
            stamped = await self._decrypt(provider, request.refresh_token)
            tokens = await flows.refresh(provider, stamped.token)
            self._gate.provider_users.accept_renewal(_login_of(tokens), stamped)
        self._gate.audit.record_sign_in(
            f"{_PATH_PREFIX}Refresh", CALLER_ADDRESS.get(), tokens.verified.user, is_renewal=True
        )
        return self._response(provider, tokens)

    async def Logout(self, request: pb.RefreshRequest) -> pb.LogoutResponse:
        provider = await self._login_provider(request.ByteSize())
        with self._logging_failures("Logout"):
            stamped = await self._decrypt(provider, request.refresh_token)
            return pb.LogoutResponse(is_revoked=await flows.revoke(provider, stamped.token))

    def _response(self, provider: Provider, tokens: flows.Tokens) -> pb.LoginTokens:
        response = pb.LoginTokens(
            id_token=tokens.id_token,
            expires_in_seconds=tokens.verified.expires_seconds - self._gate.credential_cache.now_seconds(),
            user=pb.UserInfo(name=tokens.verified.user.name, groups=tokens.verified.user.groups),
        )
        keys = self._keys.keyring.secret_keys
        if tokens.refresh_token and keys:
            stamped = self._gate.provider_users.stamp(_login_of(tokens), tokens.refresh_token)
            sealed = seal(keys[-1], stamped.encode(), _location(provider))
            numbered = len(keys).to_bytes(_KEY_NUMBER_BYTES) + sealed
            response.refresh_token = base64.urlsafe_b64encode(numbered).decode()
        return response

    async def _decrypt(self, provider: Provider, text: str) -> StampedToken:
        """Returns the provider's refresh token from one that `_response` has made. Raises: ApiError."""
        await self._keys.wait_ready()
        try:
            numbered = decode_base64url(text)
            key = self._keys.keyring.secret_keys[int.from_bytes(numbered[:_KEY_NUMBER_BYTES]) - 1]
            return StampedToken.decode(unseal(key, numbered[_KEY_NUMBER_BYTES:], _location(provider)))
        except (ValueError, IndexError):
            raise Unauthorized("the refresh token is not from this cluster's current provider") from None


async def _code_attempt(provider: Provider, redirect_uri: str, step: Step) -> pb.LoginAttempt:
    attempt = flows.new_attempt(step)
    return pb.LoginAttempt(
        issuer=provider.settings.issuer,
        url=await flows.authorization_url(provider, redirect_uri, attempt),
        redirect_uri=redirect_uri,
        state=attempt.state,
        nonce=attempt.nonce,
        code_verifier=attempt.code_verifier,
    )


async def _finish_code_attempt(provider: Provider, request: pb.FinishLoginRequest) -> flows.Tokens | Step:
    """Returns the tokens, or the step with which the browser has to visit the provider again."""
    redirect_uri = request.attempt.redirect_uri
    _check_redirect(redirect_uri)
    attempt = flows.Attempt(request.attempt.state, request.attempt.nonce, request.attempt.code_verifier)
    discovery = await provider.discovery()
    if request.has_invalid_scope:
        step = steps.step_after_invalid_scope(provider.settings, discovery, "api", attempt.step)
        if step is None:
            raise GrantRefused("invalid_scope", "")
        return step
    if Step.BEGINS_SESSION in attempt.step:
        return Step.USUAL
    tokens = await flows.exchange_code(provider, redirect_uri, request.code, attempt)
    step = steps.step_without_refresh_token(provider.settings, discovery, "api", attempt.step)
    return tokens if tokens.refresh_token or step is None else step


def _login_of(tokens: flows.Tokens) -> ProviderLogin:
    return ProviderLogin.from_claims(tokens.verified.user.name, tokens.verified.claims)


def _location(provider: Provider) -> bytes:
    """Returns the associated data of a refresh token's encryption."""
    return f"refresh token {provider.settings.issuer}".encode()


def _check_redirect(uri: str) -> None:
    if not _LOOPBACK_REDIRECT.fullmatch(uri):
        raise BadRequest("the redirect URI must be http://localhost:PORT or http://127.0.0.1:PORT")


def _validate(settings: ProviderSettings) -> None:
    """Raises BadRequest for an invalid setting."""
    errors = FieldErrors()
    validate_provider(errors, "", settings)
    for scope in settings.scopes:
        if not _SCOPE.fullmatch(scope):
            errors.invalid("--scopes", scope, "must be one word; separate scopes with commas")
    for flag, source in (("--username-prefix", settings.username), ("--groups-prefix", settings.groups)):
        if (source.prefix or "").startswith("system:"):
            errors.invalid(flag, source.prefix, 'names that begin with "system:" are reserved')
    if errors.violations:
        path, message, _ = errors.violations[0]
        raise BadRequest(f"{_FLAG_OF_FIELD.get(path, path)}: {message}")


def _source_text(source: ClaimSource) -> str:
    if source.expression:
        return f"the expression {source.expression}"
    prefix = f' with the prefix "{source.prefix}"' if source.prefix else ""
    return f'the claim "{source.claim}"{prefix}' if source.claim else ""


def _described(settings: ProviderSettings) -> pb.SignInStatus.Provider:
    username = _source_text(settings.username)
    if settings.allows_unverified_email and settings.username.claim == "email":
        username += ", even if it is not verified"
    return pb.SignInStatus.Provider(
        issuer=settings.issuer,
        client_id=settings.client_id,
        source=settings.source,
        has_client_secret=bool(settings.client_secret),
        username=username,
        groups=_source_text(settings.groups),
        scopes=settings.scopes,
    )


async def _checked(provider: Provider, *, checks_client: bool) -> pb.SignInStatus.Provider:
    """Contacts a provider, and describes it with what is wrong."""
    described = _described(provider.settings)
    try:
        async with asyncio.timeout(_CHECK_SECONDS):
            discovery = await provider.check()
            described.is_reachable = True
            described.scopes[:] = steps.scopes_of(provider.settings, discovery)
            described.has_device_flow = bool(discovery.device_authorization_endpoint)
            if not provider.has_keys:
                raise ProviderError(f"{discovery.jwks_uri:.300} {NO_SIGNING_KEY}")
            # A provider without a token endpoint, such as that of a CI system, only issues tokens.
            if checks_client and discovery.token_endpoint:
                await check_client(provider)
    except TimeoutError:
        described.problem = f"{provider.settings.issuer} did not answer within {_CHECK_SECONDS:.0f} s"
    except ClientRefused as refusal:
        secret = "its secret" if provider.settings.client_secret else "it without a client secret"
        described.problem = (
            f"the provider does not know the client, or does not accept {secret}: {refusal.detail}"
        )
    except (Unavailable, Unauthorized) as error:
        described.problem = error.message
    return described
