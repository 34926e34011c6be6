"""Renews the dashboard session of a user who has signed in through the provider.

An open page asks for this every few minutes. The master presents the session's refresh token to the provider.
If the provider confirms the user, the session is extended and gets the user's current groups. If it refuses,
the session ends. If it cannot be reached, the session lasts until it expires.
"""

from cryptography.fernet import InvalidToken

from orchestra.base.errors import Unauthorized
from orchestra.features.dashboard.api.provider_sessions import ProviderSessions
from orchestra.features.dashboard.api.sign_in.state import cipher_of
from orchestra.features.sign_in.control import flows
from orchestra.objects.network.session_keys import SessionKeys
from orchestra.security.access.oidc.provider import Provider


def encrypt_refresh_token(keys: SessionKeys, tokens: flows.Tokens) -> bytes:
    """Returns the refresh token in the form in which a session stores it, or b"" if there is none."""
    return cipher_of(keys).encrypt(tokens.refresh_token.encode()) if tokens.refresh_token else b""


async def renew(sessions: ProviderSessions, token: str, provider: Provider, keys: SessionKeys) -> None:
    """Renews the session with this bearer token, unless it cannot be renewed or is not due.

    Raises: Unauthorized after ending the session; Unavailable.
    """
    credential = await sessions.reserve_renewal(token)
    if credential is None:
        return
    try:
        try:
            refresh_token = cipher_of(keys).decrypt(credential.session.provider.refresh_token).decode()
        except InvalidToken:
            raise Unauthorized("the cluster's sign-in settings have changed") from None
        tokens = await flows.refresh(provider, refresh_token)
        await sessions.extend(credential.id, tokens.verified.user, encrypt_refresh_token(keys, tokens))
    except Unauthorized:
        await sessions.end(credential.id, credential.name)
        raise
