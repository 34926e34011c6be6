"""The public part of the cluster's sign-in settings, from which clients such as kubelogin are configured.

It is served at `/openid/v1/sign-in`, without credentials.
"""

import asyncio
import contextlib
from typing import Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse, json_reply
from orchestra.api.rest.routes import Routes
from orchestra.base.errors import NotFound, Unavailable
from orchestra.security.access.filters.gate import Gate

# How long a request waits for the provider's discovery document, from which the default scopes are chosen.
_DISCOVERY_SECONDS: Final = 3.0


def add_sign_in(routes: Routes, gate: Gate) -> None:
    routes.add_non_resource("/openid/v1/sign-in", lambda call: _public_settings(gate), is_public=True)


async def _public_settings(gate: Gate) -> HttpResponse:
    """Answers with the issuer, the client ID and the scopes with which users sign in. Raises: ApiError."""
    provider = await gate.sign_in.default_provider()
    if provider is None:
        raise NotFound("this cluster has no sign-in: see `orchestra sign-in enable`")
    await import_in_thread("orchestra.features.sign_in.control.steps")
    from orchestra.features.sign_in.control.steps import scopes_of

    discovery = None
    # If the provider is down, the answer has the scopes that every provider supports.
    with contextlib.suppress(Unavailable, TimeoutError):
        async with asyncio.timeout(_DISCOVERY_SECONDS):
            discovery = await provider.discovery()
    settings = provider.settings
    return json_reply(
        {"issuer": settings.issuer, "clientID": settings.client_id, "scopes": scopes_of(settings, discovery)}
    )
