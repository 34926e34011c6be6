"""Creates and revokes the credentials of users and nodes, and join tokens.

A credential has a public key, a bearer token, or both. Of a token, only the ID and the hash are stored. A
node's credential has a public key, and two further fields:

- `token` is not a bearer token, but the ID of the join token that the node used.
- `version` is a string made of the IDs of the cluster's CA certificates that the node has stored. It is empty
  until the node first reports them, and changes when the node gets new ones in a rotation of the CA.
"""

import os
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.errors import AlreadyExists, BadRequest, PreconditionFailed, Unauthorized
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialCache, CredentialChange
from orchestra.security.access.authn.provider_users import is_revoked
from orchestra.security.auth.model import SUPERUSERS
from orchestra.security.auth.tokens import TOKEN_RANDOM_BYTES, new_token, token_hash, token_id
from orchestra.security.pki.keys import key_id, load_public_key

JOIN_TOKENS: Final = (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN)
CREDENTIALS_MAX: Final = 20_000
TTL_SECONDS_MAX: Final = 100 * 365 * 86400
_NAME_CHARS_MAX: Final = 253
_GROUPS_MAX: Final = 64
# An expired credential is kept this long, so that its holder's error can say when it expired.
_EXPIRED_RETENTION_SECONDS: Final = 7 * 86400
# A machine that has just joined reserves its name for this long, until its Node object exists.
_NAME_RESERVATION_SECONDS: Final = 120
# The most credentials that one write removes, because a transaction of the store has at most 128 operations.
_REMOVALS_MAX: Final = 100


class CredentialManager:
    """The operations on stored credentials. Every method may raise ApiError."""

    def __init__(self, cache: CredentialCache) -> None:
        self._cache = cache

    def find_by_name(self, type_: int, name: str) -> list[Credential]:
        if type_ == Credential.NODE:
            return [self._cache.by_id[id_] for id_ in self._cache.by_node.get(name, ())]
        return [each for each in self._cache.by_id.values() if (each.type, each.name) == (type_, name)]

    async def create(self, wanted: Credential, ttl_seconds: int) -> tuple[Credential, str]:
        """Stores a user's credential or a join token, and returns it with its bearer token.

        With a `ttl_seconds` of 0 it never expires.
        """
        _validate(wanted, ttl_seconds)
        cache = self._cache
        now = self._cache.now_seconds()
        token = new_token(os.urandom(TOKEN_RANDOM_BYTES))
        new: Credential = copy_of(wanted)
        new.id = token_id(token)
        new.token_hash = token_hash(token)
        new.created_seconds = now
        new.expires_seconds = now + ttl_seconds if ttl_seconds else 0

        def plan() -> CredentialChange:
            before = self.find_by_name(Credential.USER, new.name) if new.type == Credential.USER else []
            # A name is free if it has only expired credentials and dashboard sessions. Those are removed.
            if any(not (0 < each.expires_seconds <= now or each.HasField("session")) for each in before):
                raise AlreadyExists(
                    f'user "{new.name}" has credentials already: end them first with '
                    f"`orchestra user revoke {new.name}`"
                )
            return self.plan_addition(
                new, [*before, *(each for each in self._long_expired(now) if each not in before)]
            )

        await cache.change_credentials(plan)
        return new, token

    async def add_user_key(self, wanted: Credential, public_key: bytes, ttl_seconds: int) -> int:
        """Stores an additional credential for a user's own public key, and returns when it expires.

        A second call with the same key, name and groups renews the credential.
        """
        _validate(wanted, ttl_seconds)
        now = self._cache.now_seconds()
        new: Credential = copy_of(wanted)
        new.id = key_id(public_key)
        new.public_key = public_key
        new.created_seconds = now
        new.expires_seconds = now + ttl_seconds

        def plan() -> CredentialChange:
            old = self._cache.by_id.get(new.id)
            if old is None:
                return self.plan_addition(new, self._long_expired(now))
            if (old.type, old.name, set(old.groups)) != (new.type, new.name, set(new.groups)):
                raise AlreadyExists("this key is in use with another name or other groups: make a new one")
            is_extended = old.expires_seconds < new.expires_seconds
            return [new] if is_extended else [], ()

        await self._cache.change_credentials(plan)
        return new.expires_seconds

    def _long_expired(self, now: int) -> list[Credential]:
        """Returns the credentials that expired so long ago that they can be deleted."""
        return [
            c for c in self._cache.by_id.values() if 0 < c.expires_seconds < now - _EXPIRED_RETENTION_SECONDS
        ]

    def plan_addition(self, new: Credential, removed: Sequence[Credential]) -> CredentialChange:
        """Returns the change that adds a credential and removes others, after checking the limit."""
        cache = self._cache
        if new.type == Credential.USER and is_revoked(cache, new.name):
            raise PreconditionFailed(
                f'user "{new.name}" is revoked: run `orchestra user admit {new.name}` first'
            )
        if new.id in cache.by_id or new.public_key in cache.by_key:
            raise AlreadyExists("somebody else has this key already: make a new one")
        if len(cache.by_id) - len(removed) >= CREDENTIALS_MAX:
            raise PreconditionFailed(
                f"the cluster has {CREDENTIALS_MAX} credentials, which is the limit: revoke some"
            )
        return [new], removed[:_REMOVALS_MAX]

    async def join_node(
        self, name: str, public_key: bytes, token: str, *, is_taken: bool, refusal: str = ""
    ) -> None:
        """Stores the public key of a joining node as its credential.

        `token` is the ID of the join token, or "" if an administrator adds the node. `is_taken` means that a
        Node with this name exists. `refusal` is why the caller may not have the name, even if it is free.
        """
        # This raises BadRequest for a malformed key.
        load_public_key(public_key)
        new = Credential(
            id=key_id(public_key), type=Credential.NODE, name=name, public_key=public_key, token=token,
            created_seconds=self._cache.now_seconds(),
        )  # fmt: skip

        def plan() -> CredentialChange:
            before = self.find_by_name(Credential.NODE, name)
            if any(each.id == new.id for each in before):
                return (), ()
            used = self._token_after_use(token)
            # Whether another machine has just joined under this name, and has not yet reported its CA
            # certificates.
            is_reserved = any(
                not each.version and each.created_seconds > new.created_seconds - _NAME_RESERVATION_SECONDS
                for each in before
            )
            if token and before and (is_taken or is_reserved):
                raise AlreadyExists(
                    f'another machine is node "{name}": give this one its own --name or, if it replaces that '
                    f"one, run `orchestra revoke node/{name}`"
                )
            if refusal:
                raise PreconditionFailed(refusal)
            # A join with a token replaces the earlier credentials of this name. If an administrator adds the
            # node, they stay valid.
            replaced = before if token else ()
            written, removed = self.plan_addition(new, replaced)
            return [*written, *used], removed

        await self._cache.change_credentials(plan)

    async def count_token_use(self, token: str) -> None:
        """Counts one use of the join token with this ID, for a master that joins."""
        await self._cache.change_credentials(lambda: (self._token_after_use(token), ()))

    def _token_after_use(self, token: str) -> list[Credential]:
        """Returns a list with the join token after one more use, or an empty list if `token` is ""."""
        if not token:
            return []
        credential = self._cache.by_id.get(token)
        # A `uses_max` of 0 means any number of uses.
        if credential is None or 0 < credential.uses_max <= credential.uses:
            state = "was revoked" if credential is None else "is used up"
            raise Unauthorized(
                f"the join token {token} {state}: get a new join string with `orchestra token create`"
            )
        used: Credential = copy_of(credential)
        used.uses += 1
        return [used]

    async def confirm_version(self, id_: str, version: str) -> None:
        """Records which of the cluster's CA certificates a node has stored. `id_` is its credential's ID."""

        def plan() -> CredentialChange:
            credential = self._cache.by_id.get(id_)
            if credential is None or credential.version == version:
                return (), ()
            changed: Credential = copy_of(credential)
            changed.version = version
            return [changed], ()

        would_write, _ = plan()
        if would_write:
            await self._cache.change_credentials(plan)

    async def revoke(self, should_revoke: Callable[[Credential], bool]) -> list[Credential]:
        """Removes the credentials that `should_revoke` selects, and returns all that it has removed.

        With a node's credential it also removes the join token that the node used, because a stolen disk may
        hold both.
        """
        by_id = self._cache.by_id
        revoked = list[Credential]()

        def plan() -> CredentialChange:
            # Only half of the limit, because each credential may add its join token to the removals.
            selected = [each for each in by_id.values() if should_revoke(each)][: _REMOVALS_MAX // 2]
            join_token_ids = {each.token for each in selected} & by_id.keys()
            return (), [*selected, *(by_id[id_] for id_ in join_token_ids)]

        while True:
            _, removed = await self._cache.change_credentials(plan)
            if not removed:
                return revoked
            revoked += removed


def _validate(wanted: Credential, ttl_seconds: int) -> None:
    if not 0 <= ttl_seconds <= TTL_SECONDS_MAX or wanted.uses_max < 0:
        raise BadRequest("the time to live must be between 0 and 100 years, and the uses at least 0")
    if len(wanted.groups) > _GROUPS_MAX:
        raise BadRequest(f"a user can be in at most {_GROUPS_MAX} groups")
    for text in (wanted.name, *wanted.groups):
        if len(text) > _NAME_CHARS_MAX or not text.isprintable():
            raise BadRequest(f"a name has at most {_NAME_CHARS_MAX} printable characters, got {text[:64]!r}")
        if wanted.type == Credential.USER and (
            not text or (text.startswith("system:") and text != SUPERUSERS)
        ):
            raise BadRequest(f'"{text}" cannot name a user or a group: it is empty, or begins with "system:"')
    if wanted.public_key:
        load_public_key(wanted.public_key)
