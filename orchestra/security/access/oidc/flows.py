"""The client side of signing in with an OpenID Connect provider: OAuth's code flow, device flow and refresh.

A master runs these for a browser, and for `orchestra login`, so that the client secret never leaves the
masters. The functions keep no state, so each step may run on another master.

    attempt = new_attempt()
    url = await authorization_url(provider, redirect_uri, attempt)
    # The browser visits `url`, and returns to `redirect_uri` with `code` and `state`.
    # The caller must compare that `state` with `attempt.state`.
    tokens = await exchange_code(provider, redirect_uri, code, attempt)
    tokens = await refresh(provider, tokens.refresh_token)

Every coroutine raises ProviderError (an Unavailable) if the provider cannot be reached, and Unauthorized if
the provider refuses the request or the cluster refuses the resulting token. Anyone can begin a sign-in, so
its steps are rate-limited, and may raise TooManyRequests.

Source: RFC 6749 (OAuth), RFC 7636 (PKCE), RFC 8628 (device flow), RFC 7009 (revocation).
"""

import base64
import hashlib
import secrets
from typing import Final, NamedTuple
from urllib.parse import quote_plus, urlencode

from orchestra.base.errors import ApiError, Unauthorized, Unavailable
from orchestra.security.access.oidc.fetching import Json, ProviderError, Purpose, json_object, text_in
from orchestra.security.access.oidc.provider import Discovery, Provider, VerifiedToken

# The scopes that are requested by default, if the provider lists them as supported.
_USUAL_SCOPES: Final = ("email", "profile", "groups", "offline_access")
_DEVICE_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"
# The meaning of the standard OAuth errors that a user can act on. Source: RFC 6749 §5.2, RFC 8628 §3.5.
_EXPLANATIONS: Final = {
    "access_denied": "the provider has refused access",
    "expired_token": "the code was not confirmed in time",
    "invalid_grant": "the provider has refused an expired or revoked sign-in",
}


class GrantRefused(Unauthorized):
    """The provider has answered with an OAuth error. `code` is that error, such as "invalid_grant"."""

    def __init__(self, code: str, description: str) -> None:
        detail = f"{code} ({description})" if description else code
        self.code = code
        # The error with its description, for messages.
        self.detail = "".join(char for char in detail[:500] if char.isprintable())
        super().__init__(f"the provider has refused the request: {self.detail}")


def public_error(error: ApiError, master: str) -> ApiError:
    """Returns the error to show to a caller, without the provider's own texts and internal addresses.

    The master with the name `master` must log the original error.
    """
    where = f"An administrator finds the details in the log of master {master}"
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
    # Ties the ID token to the attempt.
    nonce: str
    # The secret of PKCE, without which the code is useless. It must not appear in a URL.
    code_verifier: str


class Tokens(NamedTuple):
    """The result of signing in."""

    # A bearer token for the cluster's API.
    id_token: str
    # For `refresh`, or "" if the provider has issued none.
    refresh_token: str
    # The user and the expiry of `id_token`.
    verified: VerifiedToken


class DeviceAuthorization(NamedTuple):
    """A device flow that waits for its user to enter `user_code` at `verification_uri`."""

    # The secret for `poll_device`.
    device_code: str
    user_code: str
    verification_uri: str
    # How long the codes are valid, and the least time between two polls.
    expires_in_seconds: int
    interval_seconds: int


def new_attempt() -> Attempt:
    return Attempt(secrets.token_urlsafe(24), secrets.token_urlsafe(24), secrets.token_urlsafe(48))


def scopes_of(provider: Provider, discovery: Discovery | None) -> tuple[str, ...]:
    """Returns the configured scopes, or else the usual ones that the provider supports."""
    listed = discovery.scopes_supported if discovery else ()
    supported = listed or ("email", "profile")
    scopes = provider.settings.scopes or [scope for scope in _USUAL_SCOPES if scope in supported]
    return tuple(dict.fromkeys(("openid", *scopes)))


async def authorization_url(
    provider: Provider,
    redirect_uri: str,
    attempt: Attempt,
    *,
    wants_refresh_token: bool = True,
    prompt: str = "",
) -> str:
    """Returns the URL of the provider's sign-in page.

    Asking for a refresh token makes many providers show a consent page at each sign-in. `prompt` is OpenID
    Connect's parameter: with "login", the provider asks again who the user is.
    """
    discovery = await provider.discovery()
    endpoint = _required(discovery.authorization_endpoint, "authorization_endpoint")
    scopes = [
        each for each in scopes_of(provider, discovery) if wants_refresh_token or each != "offline_access"
    ]
    challenge = hashlib.sha256(attempt.code_verifier.encode()).digest()
    query = {
        "response_type": "code",
        "client_id": provider.settings.client_id,
        "redirect_uri": redirect_uri,
        "scope": " ".join(scopes),
        "state": attempt.state,
        "nonce": attempt.nonce,
        "code_challenge": base64.urlsafe_b64encode(challenge).rstrip(b"=").decode(),
        "code_challenge_method": "S256",
    }
    if "offline_access" in scopes:
        # Without this, a provider may ignore the scope. Source: OpenID Connect Core 1.0 §11.
        query["prompt"] = "consent"
    elif wants_refresh_token and provider.settings.issuer == "https://accounts.google.com":
        # Google has a parameter of its own instead of the scope.
        query |= {"access_type": "offline", "prompt": "consent"}
    if prompt:
        query["prompt"] = f"{prompt} {query.get('prompt', '')}".strip()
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
    answer = await _post(provider, "sign-in", endpoint, {"scope": " ".join(scopes_of(provider, discovery))})
    # The first includes the user code. The last is Google's name for the second.
    uri_fields = ("verification_uri_complete", "verification_uri", "verification_url")
    uri = next((text_in(answer, name) for name in uri_fields if text_in(answer, name)), "")
    device_code = text_in(answer, "device_code")
    user_code = text_in(answer, "user_code")
    # The user's terminal shows the last two.
    if not (device_code and uri and user_code and (uri + user_code).isprintable()):
        raise ProviderError(f"{endpoint:.300} did not answer with a device code, a user code and a URL")
    return DeviceAuthorization(
        device_code, user_code, uri, _seconds(answer, "expires_in", 600), _seconds(answer, "interval", 5)
    )


async def poll_device(provider: Provider, device_code: str) -> Tokens:
    """Returns the tokens of a device flow.

    Raises: GrantRefused with the code "authorization_pending" or "slow_down" until the user has signed in.
    """
    return await _request_tokens(
        provider, "sign-in", {"grant_type": _DEVICE_GRANT, "device_code": device_code}
    )


async def revoke(provider: Provider, refresh_token: str) -> bool:
    """Invalidates a refresh token. Returns False if the provider offers no way to do that."""
    endpoint = (await provider.discovery()).revocation_endpoint
    if endpoint:
        form = {"token": refresh_token, "token_type_hint": "refresh_token"}
        await _post(provider, "renewal", endpoint, form)
    return bool(endpoint)


async def check_client(provider: Provider) -> None:
    """Raises GrantRefused if the provider does not accept the client ID and the client secret.

    It presents an invalid refresh token. A provider checks the client first, so its error shows what is
    wrong.
    """
    try:
        await refresh(provider, "orchestra-checks-the-client")
    except GrantRefused as refusal:
        if refusal.code == "invalid_client":
            raise


def _required(endpoint: str, name: str) -> str:
    if not endpoint:
        raise ProviderError(f"the provider's discovery document has no https URL in {name}")
    return endpoint


def _seconds(answer: Json, name: str, default: int) -> int:
    value = answer.get(name)
    return int(min(max(value, 1), 3600)) if isinstance(value, float) else default


async def _request_tokens(provider: Provider, purpose: Purpose, form: dict[str, str]) -> Tokens:
    endpoint = _required((await provider.discovery()).token_endpoint, "token_endpoint")
    answer = await _post(provider, purpose, endpoint, form)
    id_token = text_in(answer, "id_token")
    if not id_token:
        raise Unauthorized("the provider has sent no ID token")
    return Tokens(id_token, text_in(answer, "refresh_token"), await provider.verify(id_token))


async def _post(provider: Provider, purpose: Purpose, endpoint: str, form: dict[str, str]) -> Json:
    """Posts a form with the client's credentials, and returns the JSON response, which may be empty."""
    settings = provider.settings
    methods = (await provider.discovery()).token_endpoint_auth_methods_supported
    headers = [("content-type", "application/x-www-form-urlencoded"), ("accept", "application/json")]
    form = {**form, "client_id": settings.client_id}
    if settings.client_secret and "client_secret_post" in methods and "client_secret_basic" not in methods:
        form["client_secret"] = settings.client_secret
    elif settings.client_secret:
        pair = f"{quote_plus(settings.client_id)}:{quote_plus(settings.client_secret)}"
        headers.append(("authorization", f"Basic {base64.b64encode(pair.encode()).decode()}"))
    response = await provider.fetcher.send(purpose, endpoint, headers, urlencode(form).encode())
    answer = json_object(response.body) or {}
    if text_in(answer, "error") and response.status < 500 and response.status != 429:
        raise GrantRefused(text_in(answer, "error"), text_in(answer, "error_description"))
    if response.status != 200:
        raise ProviderError(f"{endpoint:.300} answered with status {response.status}")
    return answer
