"""Sends requests to a provider as its OAuth client, with the client's ID and secret.

A provider lists the ways in which it takes a secret, but may have registered a client for only one of them.
So a refused request is repeated in the other way, and each endpoint's last way is tried first next time.

Source: RFC 6749 §2.3.1 and §5.2.
"""

import base64
from typing import Final
from urllib.parse import quote_plus, urlencode

from orchestra.base.errors import Unauthorized
from orchestra.security.access.oidc.discovery import Discovery, Product
from orchestra.security.access.oidc.fetching import Json, ProviderError, Purpose, json_object, text_in
from orchestra.security.access.oidc.provider import Provider

_IN_HEADER: Final = "client_secret_basic"
_IN_FORM: Final = "client_secret_post"
# Some providers send these with status 401, although they have accepted the client.
_ERRORS_OF_GRANTS: Final = ("invalid_grant", "authorization_pending", "slow_down", "expired_token")
_INVALID_GRANT: Final = "orchestra-checks-the-client"


class GrantRefused(Unauthorized):
    """The provider has answered with an OAuth error. `code` is that error, such as "invalid_grant"."""

    def __init__(self, code: str, description: str) -> None:
        detail = f"{code} ({description})" if description else code
        self.code = code
        # The error with its description, for messages.
        self.detail = "".join(char for char in detail[:500] if char.isprintable())
        super().__init__(f"the provider has refused the request: {self.detail}")


class ClientRefused(GrantRefused):
    """The provider does not accept the client ID or the client secret."""


async def post(provider: Provider, purpose: Purpose, endpoint: str, form: dict[str, str]) -> Json:
    """Posts a form with the client's credentials, and returns the JSON response, which may be empty.

    Raises: GrantRefused, ProviderError, TooManyRequests.
    """
    refusals = []
    for method in _methods_to_try(provider, await provider.discovery(), endpoint):
        provider.secret_methods[endpoint] = method
        try:
            return await _post_once(provider, purpose, endpoint, form, method)
        except ClientRefused as refusal:
            refusals.append(refusal)
    raise refusals[0]


async def check_client(provider: Provider) -> None:
    """Raises ClientRefused if the provider does not accept the client ID and the client secret.

    It presents an invalid grant of a type for which the provider checks the client first.
    """
    discovery = await provider.discovery()
    settings = provider.settings
    form = {"grant_type": "refresh_token", "refresh_token": _INVALID_GRANT}
    if discovery.product is Product.GITLAB:
        form = {
            "grant_type": "authorization_code",
            "code": _INVALID_GRANT,
            "code_verifier": _INVALID_GRANT,
            "redirect_uri": "http://localhost",
        }
    elif discovery.product is Product.ENTRA_ID and settings.client_secret:
        # Entra ID rejects a malformed grant before it looks at the secret. This one needs no user.
        form = {"grant_type": "client_credentials", "scope": f"{settings.client_id}/.default"}
    try:
        await post(provider, "renewal", discovery.token_endpoint, form)
    except GrantRefused as refusal:
        if isinstance(refusal, ClientRefused):
            raise


def _methods_to_try(provider: Provider, discovery: Discovery, endpoint: str) -> list[str]:
    if not provider.settings.client_secret:
        return ["none"]
    listed = discovery.token_endpoint_auth_methods_supported
    methods = [each for each in (_IN_HEADER, _IN_FORM) if each in listed] or [_IN_HEADER]
    # Dex takes the secret of a device flow only from the form, and checks it after the user has signed in.
    is_device_flow = endpoint == discovery.device_authorization_endpoint and _IN_FORM in listed
    first = provider.secret_methods.get(endpoint, _IN_FORM if is_device_flow else _IN_HEADER)
    return sorted(methods, key=lambda method: method != first)


async def _post_once(
    provider: Provider, purpose: Purpose, endpoint: str, form: dict[str, str], method: str
) -> Json:
    settings = provider.settings
    headers = [("content-type", "application/x-www-form-urlencoded"), ("accept", "application/json")]
    form = {**form, "client_id": settings.client_id}
    if method == _IN_FORM:
        form["client_secret"] = settings.client_secret
    elif method == _IN_HEADER:
        pair = f"{quote_plus(settings.client_id)}:{quote_plus(settings.client_secret)}"
        headers.append(("authorization", f"Basic {base64.b64encode(pair.encode()).decode()}"))
    response = await provider.fetcher.send(purpose, endpoint, headers, urlencode(form).encode())
    answer = json_object(response.body) or {}
    error = text_in(answer, "error")
    if error and response.status < 500 and response.status != 429:
        # For a wrong secret, Keycloak sends unauthorized_client with status 401.
        is_about_client = error == "invalid_client" or (
            response.status == 401 and error not in _ERRORS_OF_GRANTS
        )
        refusal = ClientRefused if is_about_client else GrantRefused
        raise refusal(error, text_in(answer, "error_description"))
    if response.status != 200:
        raise ProviderError(f"{endpoint:.300} answered with status {response.status}")
    return answer
