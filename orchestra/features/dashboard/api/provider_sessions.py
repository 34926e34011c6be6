"""Dashboard sessions of users who have signed in through the cluster's OpenID Connect provider.

Such a session is one of `security/access/authn/browser_sessions.py`, but expires CONFIRMED_SECONDS after the
provider has last confirmed its user.
"""

from typing import Final

from orchestra.base.errors import TooManyRequests, Unauthorized
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.browser_sessions import DEFAULT_SECONDS, BrowserSessions, new_session
from orchestra.security.access.authn.credential_cache import CredentialChange
from orchestra.security.auth.model import AUTHENTICATED, User

CONFIRMED_SECONDS: Final = 3600
# A public provider has any number of users. They must leave room for the cluster's other credentials.
PROVIDER_SESSIONS_MAX: Final = 5000
# The browser gets the code in a redirect, and exchanges it at once.
_CODE_SECONDS: Final = 60
# Many providers accept a refresh token only once, and revoke the grant if it is used again. So a master
# reserves a session for this long, which exceeds its time limit for a renewal.
_RESERVATION_SECONDS: Final = 30
# The least time between two renewals of a session.
_RENEWAL_INTERVAL_SECONDS: Final = 10
# This extra attribute identifies one ID token. If the user changed with each renewal, open streams would end.
_TOKEN_ID_KEY: Final = "authentication.kubernetes.io/credential-id"


def _confirm(credential: Credential, user: User, refresh_token: bytes) -> None:
    """Puts the provider's latest answer into a session's credential."""
    credential.groups[:] = [group for group in user.groups if group != AUTHENTICATED]
    extra = [Credential.Extra(key=key, value=value) for key, value in user.extra if key != _TOKEN_ID_KEY]
    credential.session.provider.CopyFrom(
        Credential.ProviderSession(refresh_token=refresh_token, uid=user.uid, extra=extra)
    )


class ProviderSessions(BrowserSessions):
    """Creates and extends such sessions. Every method may raise ApiError."""

    async def create(self, user: User, refresh_token: bytes) -> str:
        """Stores a session that has not begun, and returns its code. `refresh_token` is encrypted."""
        now = self._cache.now_seconds()
        current = (each for each in self._cache.by_id.values() if each.expires_seconds > now)
        if sum(each.session.HasField("provider") for each in current) >= PROVIDER_SESSIONS_MAX:
            raise TooManyRequests(f"the dashboard has {PROVIDER_SESSIONS_MAX} sessions, which is the limit")
        code, new = new_session(user, now, now + _CODE_SECONDS, ends_seconds=now + CONFIRMED_SECONDS)
        _confirm(new, user, refresh_token)
        await self._store(new)
        return code

    async def reserve_renewal(self, token: str) -> Credential | None:
        """Returns a session that the caller may renew now, or None if it cannot or need not be renewed."""

        def plan() -> CredentialChange:
            credential = self._cached_session(token)
            now = self._cache.now_seconds()
            if credential is None or not credential.session.has_begun:
                return (), ()
            provider = credential.session.provider
            if not provider.refresh_token or now < provider.next_renewal_seconds:
                return (), ()
            reserved: Credential = copy_of(credential)
            reserved.session.provider.next_renewal_seconds = now + _RESERVATION_SECONDS
            return [reserved], ()

        # Without a change, the write lock is not taken.
        would_write, _ = plan()
        if not would_write:
            return None
        written, _ = await self._cache.change_credentials(plan)
        return next(iter(written), None)

    async def extend(self, id_: str, user: User, refresh_token: bytes) -> None:
        """Records that the provider has confirmed a session's user. Raises: Unauthorized for another user."""

        def plan() -> CredentialChange:
            credential = self._cache.by_id.get(id_)
            if credential is None:
                # The user has signed out meanwhile.
                return (), ()
            if credential.name != user.name or AUTHENTICATED not in user.groups:
                raise Unauthorized("the provider has changed your user name")
            now = self._cache.now_seconds()
            extended: Credential = copy_of(credential)
            _confirm(extended, user, refresh_token)
            extended.session.provider.next_renewal_seconds = now + _RENEWAL_INTERVAL_SECONDS
            ends = min(now + CONFIRMED_SECONDS, credential.created_seconds + DEFAULT_SECONDS)
            extended.session.ends_seconds = ends
            extended.expires_seconds = ends
            return [extended], ()

        await self._cache.change_credentials(plan)
