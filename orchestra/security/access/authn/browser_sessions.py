"""Login sessions of browsers for the dashboard.

`orchestra dashboard` asks for a single-use code and puts it into a link. The session "begins" when the
browser exchanges that code for a bearer token. The code and the token both have the form ID.SECRET, with the
same ID but different secrets.

A session is a `Credential` with its user's name and groups. So every master accepts it, and revoking the
user's credentials removes it too. It never outlasts the credential that requested it.
"""

import hmac
import os
from typing import Final

from orchestra.base.errors import BadRequest, Forbidden, Unauthorized
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialCache, CredentialChange
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.calls import Caller
from orchestra.security.auth.model import AUTHENTICATED, LOCAL_PREFIX, UNSECURED, User
from orchestra.security.auth.tokens import TOKEN_RANDOM_BYTES, new_token, token_hash, token_id

# How long a code can be exchanged.
CODE_SECONDS: Final = 15 * 60
# The default and the longest lifetime of a session.
DEFAULT_SECONDS: Final = 12 * 3600
SECONDS_MAX: Final = 30 * 86400
# The most sessions of one user. A further one replaces the oldest unused code, or else the oldest session.
SESSIONS_MAX: Final = 16
# How many expired sessions, of any user, are deleted along with the creation of a session.
_EXPIRED_MAX: Final = 50
# A Unix time that is never reached.
_NEVER: Final = 1 << 62
_NEW_LINK_ADVICE: Final = "run `orchestra dashboard` for a new link"


def _new_token(id_: str = "") -> str:
    """Returns a token with a random secret, and with the given ID or else a random one."""
    token = new_token(os.urandom(TOKEN_RANDOM_BYTES))
    return id_ + token[len(id_) :]


def new_session(
    user: User, now_seconds: int, code_expires_seconds: int, ends_seconds: int
) -> tuple[str, Credential]:
    """Returns the code and the credential of a session that has not begun. The times are Unix times."""
    code = _new_token()
    return code, Credential(
        id=token_id(code),
        type=Credential.USER,
        name=user.name,
        groups=[group for group in user.groups if group != AUTHENTICATED],
        token_hash=token_hash(code),
        created_seconds=now_seconds,
        # `begin` replaces this with the session's `ends_seconds`.
        expires_seconds=code_expires_seconds,
        session=Credential.Session(ends_seconds=ends_seconds),
    )


class BrowserSessions:
    """Creates, starts and ends sessions. Every method may raise ApiError."""

    def __init__(self, cache: CredentialCache) -> None:
        self._cache = cache

    async def create_code(self, caller: Caller, seconds: int) -> str:
        """Stores a session that has not begun, and returns its code. 0 `seconds` means the default."""
        if not 0 <= seconds <= SECONDS_MAX:
            raise BadRequest(f"a session lasts at most {SECONDS_MAX // 86400} days")
        now = self._cache.now_seconds()
        ends = min(now + (seconds or DEFAULT_SECONDS), self._credential_expiry(caller))
        code, new = new_session(caller.user, now, min(now + CODE_SECONDS, ends), ends)
        await self._store(new)
        return code

    async def _store(self, new: Credential) -> None:
        """Stores a new session, and removes expired ones and the user's surplus ones."""
        cache = self._cache
        now = new.created_seconds

        def plan() -> CredentialChange:
            sessions = [each for each in cache.by_id.values() if each.HasField("session")]
            expired = [each for each in sessions if each.expires_seconds <= now][:_EXPIRED_MAX]
            own = [each for each in sessions if each.name == new.name and each.expires_seconds > now]
            own.sort(key=lambda each: (each.session.has_begun, each.created_seconds), reverse=True)
            removed = [*expired, *own[SESSIONS_MAX - 1 :]]
            return CredentialManager(cache).plan_addition(new, removed)

        await cache.change_credentials(plan)

    def _credential_expiry(self, caller: Caller) -> int:
        """Returns the Unix time at which the caller's own credential expires.

        Raises: Forbidden unless the caller is a person with a user credential or an ID token, or needs
        neither.
        """
        user = caller.user
        own = self._cache.by_id.get(caller.credential)
        is_impersonating = user != caller.actor
        is_unsecured = user == UNSECURED
        is_local_user = not own and user.name.startswith(LOCAL_PREFIX)
        if not is_impersonating and (is_unsecured or is_local_user):
            return _NEVER
        if caller.id_token_expiry:
            return caller.id_token_expiry
        if own is None or own.type != Credential.USER or own.HasField("session"):
            raise Forbidden(
                "only a person with credentials of its own gets a link: for a ServiceAccount, paste the "
                "token of `orchestra create token` into the page"
            )
        return own.expires_seconds or _NEVER

    def _cached_session(self, token: str) -> Credential | None:
        credential = self._cache.by_id.get(token_id(token))
        if (
            credential is None
            or not credential.HasField("session")
            or credential.expires_seconds <= self._cache.now_seconds()
        ):
            return None
        return credential if hmac.compare_digest(credential.token_hash, token_hash(token)) else None

    async def _find(self, token: str) -> Credential | None:
        """Returns the session of a token or a code. Another master may have stored it a moment ago."""
        is_well_formed = token_id(token) != ""
        if is_well_formed and self._cached_session(token) is None:
            await self._cache.catch_up()
        return self._cached_session(token)

    def _unused_session(self, code: str) -> Credential:
        """Returns the cached session that a code can begin. Raises: Unauthorized."""
        credential = self._cached_session(code)
        if credential is None or credential.session.has_begun:
            raise Unauthorized(f"this link has been used or has expired: {_NEW_LINK_ADVICE}")
        return credential

    async def user_of_code(self, code: str) -> str:
        """Returns the name of the user that a code signs in. The code stays valid."""
        await self._find(code)
        return self._unused_session(code).name

    async def seconds_left(self, code: str) -> int:
        """Returns the longest time that the session of a code can last. The code stays valid."""
        await self._find(code)
        session = self._unused_session(code).session
        # Renewals move the end of a provider's session.
        return (
            DEFAULT_SECONDS
            if session.HasField("provider")
            else session.ends_seconds - self._cache.now_seconds()
        )

    async def begin(self, code: str) -> str:
        """Exchanges a code for the token of its session."""
        token = _new_token(token_id(code))

        def plan() -> CredentialChange:
            credential = self._unused_session(code)
            begun: Credential = copy_of(credential)
            begun.token_hash = token_hash(token)
            begun.expires_seconds = credential.session.ends_seconds
            begun.session.has_begun = True
            return [begun], ()

        # This brings the cache up to date if it lacks the code's session.
        await self._find(code)
        # Call `plan` once without the write lock, only so that it raises for an invalid code. That way,
        # unauthenticated callers cannot delay the writes of credentials.
        plan()
        await self._cache.change_credentials(plan)
        return token

    async def is_open(self, token: str) -> bool:
        """Whether a token is that of a session which has begun and not ended."""
        credential = await self._find(token)
        return credential is not None and credential.session.has_begun

    async def end(self, id_: str, user: str) -> None:
        """Ends the session with this ID, if it exists and belongs to the user."""

        def plan() -> CredentialChange:
            credential = self._cache.by_id.get(id_)
            if credential is None or not credential.HasField("session") or credential.name != user:
                return (), ()
            return (), [credential]

        await self._cache.change_credentials(plan)

    async def end_by_token(self, token: str) -> None:
        """Ends the session that a token belongs to, if there is one."""
        if (credential := await self._find(token)) is not None:
            await self.end(credential.id, credential.name)
