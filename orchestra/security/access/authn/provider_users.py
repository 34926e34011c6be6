"""Records the users of OpenID Connect providers, and decides which of their tokens a revocation has ended.

A provider renews tokens, and signs a browser in again, without asking the cluster. So a revoked user is
refused altogether until an administrator admits the user again. Tokens from before that stay refused.

Each user who presents a token gets a `Credential` of the type PROVIDER_USER, which authenticates nobody. It
lets `orchestra user revoke` tell a user's name from a mistyped one. It also has the user's *accounts*, which
are hashes of the claims `iss` and `sub`: the holder of an account can often change its email address, and
with it the user name.
"""

import asyncio
import hashlib
import shlex
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple

from orchestra.base.errors import ApiError, Unauthorized
from orchestra.base.log import get_logger
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialCache, CredentialChange

log = get_logger("access")

# A public provider has any number of users. Beyond this many records, the one that was seen longest ago is
# dropped. Records with a revocation are never dropped, and do not count.
USERS_MAX: Final = 5000
_ACCOUNTS_MAX: Final = 8
# A record is written again when its user is seen after this long.
_SEEN_AGAIN_SECONDS: Final = 7 * 86400
_NAME_CHARS_MAX: Final = 1024
_RETRY_SECONDS: Final = 1.0


class Revoked(Unauthorized):
    """A token has ended with the revocation of its user."""


class ProviderLogin(NamedTuple):
    """What a verified ID token says about who has signed in, and when."""

    name: str
    # "" if the token has no subject.
    account: str
    # The claims `iat` and `auth_time`, as Unix times by the provider's clock. They are 0 if they are missing.
    issued_seconds: float = 0
    authenticated_seconds: float = 0

    @classmethod
    def from_claims(cls, name: str, claims: Mapping[str, object]) -> "ProviderLogin":
        subject = claims.get("sub")
        account = _hash(f"{claims.get('iss')} {subject}") if subject else ""
        return cls(name, account, _seconds(claims.get("iat")), _seconds(claims.get("auth_time")))


class StampedToken(NamedTuple):
    """A provider's refresh token, as a master encrypts it for `orchestra login`."""

    token: str
    # The user's `admitted_seconds` when the token was issued.
    admitted_seconds: int = 0

    def encode(self) -> bytes:
        # A refresh token has no line break.
        return (f"{self.token}\n{self.admitted_seconds}" if self.admitted_seconds else self.token).encode()

    @classmethod
    def decode(cls, data: bytes) -> "StampedToken":
        """Reverses `encode`. Raises: ValueError."""
        token, _, stamp = data.decode().partition("\n")
        return cls(token, int(stamp or 0))


def _seconds(claim: object) -> float:
    return claim if isinstance(claim, int | float) else 0


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogatepass")).hexdigest()[:32]


def record_id(name: str) -> str:
    """Returns the ID of the credential that records a provider's user."""
    return f"provider-user/{_hash(name)}"


def new_record(name: str, now_seconds: int) -> Credential:
    return Credential(
        id=record_id(name), type=Credential.PROVIDER_USER, name=name, created_seconds=now_seconds
    )


def is_revoked(cache: CredentialCache, name: str) -> bool:
    """Whether a provider's user has been revoked, and has not been admitted again."""
    record = cache.by_id.get(record_id(name))
    return record is not None and record.provider_user.revocation.is_in_force


def check_not_revoked(cache: CredentialCache, name: str) -> None:
    """Raises Revoked if `is_revoked`."""
    if is_revoked(cache, name):
        raise _revoked(name)


def _revoked(name: str) -> Revoked:
    # A user may choose a name with a shell's special characters, and the administrator may paste the command.
    command = f"orchestra user admit {shlex.quote(name)}"
    return Revoked(f'the user "{name}" is revoked, until an administrator runs `{command}`')


def check_requester(cache: CredentialCache, requester: str, issued_seconds: int) -> None:
    """Raises Revoked if a ServiceAccount's token was requested by a user who has been revoked since.

    `requester` is the `record_id` of that user.
    """
    record = cache.by_id.get(requester)
    if record is not None:
        revocation = record.provider_user.revocation
        if revocation.is_in_force or issued_seconds < revocation.admitted_seconds:
            raise Revoked("the token was revoked together with the user who had requested it")


def _records_of(cache: CredentialCache, login: ProviderLogin) -> list[Credential]:
    """Returns the record of a login's name, and the records with a revocation that have its account."""
    ids = (record_id(login.name), *cache.revoked_by_account.get(login.account, ()))
    return [cache.by_id[id_] for id_ in ids if id_ in cache.by_id]


def admitted_seconds(cache: CredentialCache, login: ProviderLogin) -> int:
    """Returns the Unix time at which a user was last admitted again, or 0."""
    records = _records_of(cache, login)
    return max((each.provider_user.revocation.admitted_seconds for each in records), default=0)


def check_login(cache: CredentialCache, login: ProviderLogin) -> None:
    """Raises Revoked if a revocation has ended an ID token."""
    for record in _records_of(cache, login):
        if record.provider_user.revocation.is_in_force:
            raise _revoked(record.name)
    admitted = admitted_seconds(cache, login)
    if not admitted:
        return
    # A renewal, and a silent sign-in with the provider's own cookie, usually keep the time of authentication.
    if 0 < login.authenticated_seconds < admitted:
        raise Revoked(
            f'"{login.name}" signed in at the provider before being admitted again: sign out at the '
            "provider, and then sign in again"
        )
    if login.issued_seconds < admitted:
        raise Revoked(
            f'the token is from before "{login.name}" was admitted again: sign in again, in five minutes if '
            "the provider backdates its tokens"
        )


def with_aliases(cache: CredentialCache, name: str) -> list[Credential]:
    """Returns the record of a name, if there is one, and then those that share an account with it."""
    record = cache.by_id.get(record_id(name))
    if record is None:
        return []
    accounts = set(record.provider_user.accounts)
    others = (each for each in records(cache) if each.id != record.id)
    return [record, *(each for each in others if accounts.intersection(each.provider_user.accounts))]


def records(cache: CredentialCache) -> Iterable[Credential]:
    return (each for each in cache.by_id.values() if each.type == Credential.PROVIDER_USER)


class ProviderUsers:
    """Checks the ID tokens that a master sees, and records their users.

    `run` writes the records in the background, so that authentication works without a quorum.
    """

    def __init__(self, cache: CredentialCache) -> None:
        self._cache = cache
        # The (name, account) of the users who are yet to be recorded, as an ordered set.
        self._unrecorded: dict[tuple[str, str], None] = {}
        self._has_unrecorded = asyncio.Event()

    def accept(self, login: ProviderLogin) -> None:
        """Notes that a user has presented a valid ID token. Raises: Revoked."""
        # A user who was revoked before being seen has no account on record yet.
        if is_revoked(self._cache, login.name):
            self._note(login.name, login.account)
        check_login(self._cache, login)
        self._note(login.name, login.account)

    def accept_renewal(self, login: ProviderLogin, redeemed: StampedToken) -> None:
        """Like `accept`, for the ID token that a refresh token has yielded."""
        self.accept(login)
        if redeemed.admitted_seconds != admitted_seconds(self._cache, login):
            raise Revoked(f'this sign-in is from before "{login.name}" was revoked')

    def stamp(self, login: ProviderLogin, refresh_token: str) -> StampedToken:
        return StampedToken(refresh_token, admitted_seconds(self._cache, login))

    def _note(self, name: str, account: str) -> None:
        has_room = len(self._unrecorded) < USERS_MAX and len(name) <= _NAME_CHARS_MAX
        if has_room and not self._is_recorded(name, account):
            self._unrecorded[name, account] = None
            self._has_unrecorded.set()

    def _is_recorded(self, name: str, account: str) -> bool:
        record = self._cache.by_id.get(record_id(name))
        if record is None:
            return False
        user = record.provider_user
        is_recent = self._cache.now_seconds() < user.seen_seconds + _SEEN_AGAIN_SECONDS
        return is_recent and not _is_new_account(user, account)

    async def run(self) -> None:
        """Writes the records, until it is cancelled."""
        while True:
            await self._has_unrecorded.wait()
            self._has_unrecorded.clear()
            try:
                await self.flush()
            except ApiError as error:
                log.debug("cannot record the users who have signed in yet", why=error)
                self._has_unrecorded.set()
                await asyncio.sleep(_RETRY_SECONDS)

    async def flush(self) -> None:
        """Records the users whom this master has seen so far. Raises: ApiError."""
        for name, account in list(self._unrecorded):
            await self._cache.change_credentials(partial(self._plan_record, name, account))
            self._unrecorded.pop((name, account), None)

    def _plan_record(self, name: str, account: str) -> CredentialChange:
        if self._is_recorded(name, account):
            return (), ()
        now = self._cache.now_seconds()
        old = self._cache.by_id.get(record_id(name))
        new: Credential = new_record(name, now) if old is None else copy_of(old)
        new.provider_user.seen_seconds = now
        if _is_new_account(new.provider_user, account):
            new.provider_user.accounts.append(account)
        droppable = [each for each in records(self._cache) if not each.provider_user.HasField("revocation")]
        if old is not None or len(droppable) < USERS_MAX:
            return [new], ()
        return [new], [min(droppable, key=lambda each: each.provider_user.seen_seconds)]


def _is_new_account(user: Credential.ProviderUser, account: str) -> bool:
    """Whether a record lacks an account, and has room for it."""
    return bool(account) and account not in user.accounts and len(user.accounts) < _ACCOUNTS_MAX
