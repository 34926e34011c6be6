"""The client side of signing in with an OpenID Connect provider: OAuth's code flow, device flow and refresh.

A master runs these for a browser, and for `orchestra login`, so that the client secret never leaves the
masters. The functions keep no state, so each step may run on another master.

    attempt = new_attempt(Step.USUAL)
    url = await authorization_url(provider, redirect_uri, attempt)
    # The browser visits `url`, and returns to `redirect_uri` with `code` and `state`.
    # The caller must compare that `state` with `attempt.state`.
    tokens = await exchange_code(provider, redirect_uri, code, attempt)
    tokens = await refresh(provider, tokens.refresh_token)

`steps.py` decides whether an error or a missing refresh token leads to another attempt.

Every coroutine raises ProviderError (an Unavailable) if the provider cannot be reached, and Unauthorized if
the provider refuses the request or the cluster refuses the resulting token. Anyone can begin a sign-in, so
its steps are rate-limited, and may raise TooManyRequests.

Source: RFC 6749 (OAuth), RFC 7636 (PKCE), RFC 8628 (device flow), RFC 7009 (revocation).
"""

import base64
import hashlib
import re
import secrets
from typing import Final, NamedTuple
from urllib.parse import urlencode

from orchestra.base.errors import ApiError, Unauthorized, Unavailable
from orchestra.base.log import get_logger
from orchestra.features.sign_in.control import steps
from orchestra.features.sign_in.control.client import ClientRefused, GrantRefused, post
from orchestra.features.sign_in.control.steps import Step, Target
from orchestra.security.access.oidc import user_info
from orchestra.security.access.oidc.discovery import Product
from orchestra.security.access.oidc.fetching import Json, ProviderError, Purpose, text_in
from orchestra.security.access.oidc.provider import Provider, VerifiedToken
from orchestra.security.access.oidc.signatures import parse_token

log = get_logger("access")

_DEVICE_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"
# The meaning of the OAuth errors that a user can act on. Source: RFC 6749 §5.2, RFC 8628 §3.5.
_EXPLANATIONS: Final = {
    "access_denied": "the provider has refused access",
    "expired_token": "the code was not confirmed in time",
    "invalid_grant": "the provider has refused an expired or revoked sign-in",
    "invalid_scope": "the provider does not allow the scopes that `orchestra sign-in status` lists",
    # This one is Keycloak's own.
    "not_allowed": "the provider has refused the request, perhaps because you lack the role offline_access",
    "unauthorized_client": "the provider does not allow the cluster's client this way of signing in",
}


def public_error(error: ApiError, master: str) -> ApiError:
    """Returns the error to show to a caller, without the provider's own texts and internal addresses.

    The master with the name `master` must log the original error.
    """
    where = f"An administrator finds the details in the log of master {master}"
    if isinstance(error, ClientRefused):
        return Unauthorized(f"the provider does not accept the cluster's client ID or secret. {where}")
    if isinstance(error, GrantRefused):
        reason = _EXPLANATIONS.get(error.code, "the provider has refused the request")
        return Unauthorized(f"{reason}. {where}")
    if isinstance(error, ProviderError):
        return Unavailable(f"the sign-in provider cannot be reached, or does not work. {where}")
    return error


class Attempt(NamedTuple):
    """The random values of one run of the code flow. The caller keeps them until the browser returns."""

    # Ties the provider's redirect to the browser that has begun the attempt.
    state: str
    # Ties the ID token to the attempt. It ends with the attempt's step, which so travels wherever it does.
    nonce: str
    # The secret of PKCE, without which the code is useless. It must not appear in a URL.
    code_verifier: str

    @property
    def step(self) -> Step:
        """The step for which `new_attempt` has made this. A client may send any other nonce."""
        found = re.search(r"\.([0-9]{1,2})$", self.nonce)
        return Step(int(found[1]) & (~Step.USUAL).value) if found else Step.USUAL


class Tokens(NamedTuple):
    """The result of signing in."""

    # A bearer token for the cluster's API: the ID token, with any appended claims.
    id_token: str
    # For `refresh`, or "" if the provider has issued none.
    refresh_token: str
    # The user and the expiry of `id_token`.
    verified: VerifiedToken


class DeviceAuthorization(NamedTuple):
    """A device flow that waits for its user to enter `user_code` at `verification_uri`."""

    # The secrets for `poll_device`. The verifier is "" without PKCE.
    device_code: str
    code_verifier: str
    user_code: str
    verification_uri: str
    # How long the codes are valid, and the least time between two polls.
    expires_in_seconds: int
    interval_seconds: int


def new_attempt(step: Step) -> Attempt:
    nonce = f"{secrets.token_urlsafe(24)}.{step.value}"
    return Attempt(secrets.token_urlsafe(24), nonce, secrets.token_urlsafe(48))


async def authorization_url(
    provider: Provider, redirect_uri: str, attempt: Attempt, target: Target = "api"
) -> str:
    """Returns the URL of the provider's sign-in page."""
    discovery = await provider.discovery()
    endpoint = _required(discovery.authorization_endpoint, "authorization_endpoint")
    query = {
        "response_type": "code",
        "client_id": provider.settings.client_id,
        "redirect_uri": redirect_uri,
        **steps.parameters_of(provider.settings, discovery, target, attempt.step),
        "state": attempt.state,
        "nonce": attempt.nonce,
        **_code_challenge(attempt.code_verifier),
    }
    return endpoint + ("&" if "?" in endpoint else "?") + urlencode(query)


async def exchange_code(provider: Provider, redirect_uri: str, code: str, attempt: Attempt) -> Tokens:
    """Exchanges the code from the provider's redirect for tokens, and verifies the ID token and its nonce."""
    form = {
        "grant_type": "authorization_code",
        "code": code,
        "redirect_uri": redirect_uri,
        "code_verifier": attempt.code_verifier,
    }
    tokens = await _request_tokens(provider, "sign-in", form)
    if not attempt.nonce or text_in(tokens.verified.claims, "nonce") != attempt.nonce:
        raise Unauthorized("the provider's token belongs to another attempt to sign in")
    return tokens


async def refresh(provider: Provider, refresh_token: str) -> Tokens:
    """Gets a new ID token. Use the result's refresh token next time: many providers accept each only once."""
    form = {"grant_type": "refresh_token", "refresh_token": refresh_token}
    tokens = await _request_tokens(provider, "renewal", form)
    return tokens._replace(refresh_token=tokens.refresh_token or refresh_token)


async def start_device(provider: Provider) -> DeviceAuthorization:
    """Begins a device flow, in which the user signs in with a browser on another machine."""
    discovery = await provider.discovery()
    endpoint = _required(discovery.device_authorization_endpoint, "device_authorization_endpoint")
    # PKCE is not part of the standard device flow, but Keycloak demands it of a client that must use PKCE.
    uses_pkce = (
        "S256" in discovery.code_challenge_methods_supported and discovery.product is not Product.GOOGLE
    )
    code_verifier = secrets.token_urlsafe(48) if uses_pkce else ""
    challenge = _code_challenge(code_verifier) if uses_pkce else {}
    step = Step.USUAL
    while True:
        scope = " ".join(steps.scopes_of(provider.settings, discovery, "api", step))
        try:
            answer = await post(provider, "sign-in", endpoint, {"scope": scope, **challenge})
            break
        except GrantRefused as refusal:
            following = steps.step_after_invalid_scope(provider.settings, discovery, "api", step)
            if refusal.code != "invalid_scope" or following is None:
                raise
            step = following
    # The first includes the user code. The last is Google's name for the second.
    uri_fields = ("verification_uri_complete", "verification_uri", "verification_url")
    uri = next((text_in(answer, name) for name in uri_fields if text_in(answer, name)), "")
    device_code = text_in(answer, "device_code")
    user_code = text_in(answer, "user_code")
    # The user's terminal shows the last two.
    if not (device_code and uri and user_code and (uri + user_code).isprintable()):
        raise ProviderError(f"{endpoint:.300} did not answer with a device code, a user code and a URL")
    expires_in_seconds = _seconds(answer, "expires_in", 600)
    return DeviceAuthorization(
        device_code, code_verifier, user_code, uri, expires_in_seconds, _seconds(answer, "interval", 5)
    )


async def poll_device(provider: Provider, device_code: str, code_verifier: str) -> Tokens:
    """Returns the tokens of a device flow.

    Raises: GrantRefused with the code "authorization_pending" or "slow_down" until the user has signed in.
    """
    form = {"grant_type": _DEVICE_GRANT, "device_code": device_code}
    if code_verifier:
        form["code_verifier"] = code_verifier
    return await _request_tokens(provider, "sign-in", form)


async def revoke(provider: Provider, refresh_token: str) -> bool:
    """Invalidates a refresh token. Returns False if the provider offers no way to do that."""
    endpoint = (await provider.discovery()).revocation_endpoint
    if endpoint:
        form = {"token": refresh_token, "token_type_hint": "refresh_token"}
        await post(provider, "renewal", endpoint, form)
    return bool(endpoint)


def _code_challenge(code_verifier: str) -> dict[str, str]:
    digest = hashlib.sha256(code_verifier.encode()).digest()
    challenge = base64.urlsafe_b64encode(digest).rstrip(b"=").decode()
    return {"code_challenge": challenge, "code_challenge_method": "S256"}


def _required(endpoint: str, name: str) -> str:
    if not endpoint:
        raise ProviderError(f"the provider's discovery document has no https URL in {name}")
    return endpoint


def _seconds(answer: Json, name: str, default: int) -> int:
    value = answer.get(name)
    return int(min(max(value, 1), 3600)) if isinstance(value, float) else default


async def _request_tokens(provider: Provider, purpose: Purpose, form: dict[str, str]) -> Tokens:
    endpoint = _required((await provider.discovery()).token_endpoint, "token_endpoint")
    answer = await post(provider, purpose, endpoint, form)
    id_token = text_in(answer, "id_token")
    if not id_token:
        raise Unauthorized("the provider has sent no ID token")
    token = await _with_user_info(provider, id_token, text_in(answer, "access_token"))
    return Tokens(token, text_in(answer, "refresh_token"), await provider.verify(token))


async def _with_user_info(provider: Provider, id_token: str, access_token: str) -> str:
    """Appends the claims that an ID token lacks and the UserInfo endpoint has. The caller verifies it."""
    endpoint = (await provider.discovery()).userinfo_endpoint
    parsed = parse_token(id_token)
    if parsed is None or not endpoint:
        return id_token
    missing = user_info.missing_claims(provider.settings, parsed.claims)
    if not missing:
        return id_token
    subject = text_in(parsed.claims, "sub")
    try:
        claims = await user_info.fetch_claims(provider.fetcher, endpoint, access_token, subject, missing)
    except ProviderError as error:
        if missing != [provider.settings.groups.claim]:
            raise
        # Many providers have no groups at all, and their users must not depend on this endpoint.
        log.warning("cannot fetch a user's groups", issuer=provider.settings.issuer, why=error)
        return id_token
    return user_info.append_claims(id_token, claims, provider.cluster_keys())
