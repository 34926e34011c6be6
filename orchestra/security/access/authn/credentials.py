"""Makes and revokes the credentials of users and nodes, and join tokens."""

import os
from collections.abc import Callable, Sequence
from typing import Final

from orchestra.base.errors import AlreadyExists, BadRequest, PreconditionFailed, Unauthorized
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialChange, Records
from orchestra.security.auth.model import SUPERUSERS
from orchestra.security.auth.tokens import TOKEN_RANDOM_BYTES, new_token, token_hash, token_id
from orchestra.security.pki.keys import key_id, load_public

JOIN_TOKENS: Final = (Credential.AGENT_TOKEN, Credential.MASTER_TOKEN)
CREDENTIALS_MAX: Final = 20_000
TTL_SECONDS_MAX: Final = 100 * 365 * 86400
_NAME_CHARS_MAX: Final = 253
_GROUPS_MAX: Final = 64
# So long the holder of an expired credential is told when it expired.
_KEPT_SECONDS: Final = 7 * 86400
# So long a machine that has joined holds its name without a Node.
_ARRIVAL_SECONDS: Final = 120
# A transaction has at most 128 operations.
_REMOVALS_MAX: Final = 100


class Credentials:
    """Every method raises ApiError."""

    def __init__(self, records: Records) -> None:
        self._records = records

    def named(self, type_: int, name: str) -> list[Credential]:
        """From the cache."""
        if type_ == Credential.NODE:
            return [self._records.by_id[id_] for id_ in self._records.by_node.get(name, ())]
        return [each for each in self._records.by_id.values() if (each.type, each.name) == (type_, name)]

    async def create(self, wanted: Credential, ttl_seconds: int) -> tuple[Credential, str]:
        """Stores a user's credential or a join token; returns it, and the token."""
        _check(wanted, ttl_seconds)
        records = self._records
        now = self._records.now_seconds()
        token = new_token(os.urandom(TOKEN_RANDOM_BYTES))
        new: Credential = copy_of(wanted)
        new.id, new.token_hash = token_id(token), token_hash(token)
        new.created_seconds = now
        new.expires_seconds = ttl_seconds and now + ttl_seconds

        def plan() -> CredentialChange:
            before = self.named(Credential.USER, new.name) if new.type == Credential.USER else []
            if any(not (0 < each.expires_seconds <= now or each.HasField("session")) for each in before):
                raise AlreadyExists(
                    f'user "{new.name}" has credentials already: end them first with '
                    f"`orchestra user revoke {new.name}`"
                )
            return self.with_room(new, [*before, *(each for each in self._stale(now) if each not in before)])

        await records.change_credentials(plan)
        return new, token

    async def certify(self, wanted: Credential, public_key: bytes, ttl_seconds: int) -> int:
        """Lets a user in by a key of its own, beside its other credentials. Returns when that ends.

        The same key, name and groups renew the credential.
        """
        _check(wanted, ttl_seconds)
        now = self._records.now_seconds()
        new: Credential = copy_of(wanted)
        new.id = key_id(public_key)
        new.public_key = public_key
        new.created_seconds = now
        new.expires_seconds = now + ttl_seconds

        def plan() -> CredentialChange:
            old = self._records.by_id.get(new.id)
            if old is None:
                return self.with_room(new, self._stale(now))
            if (old.type, old.name, set(old.groups)) != (new.type, new.name, set(new.groups)):
                raise AlreadyExists("this key is in use with another name or other groups: make a new one")
            return [new] * (old.expires_seconds < new.expires_seconds), ()

        await self._records.change_credentials(plan)
        return new.expires_seconds

    def _stale(self, now: int) -> list[Credential]:
        return [c for c in self._records.by_id.values() if 0 < c.expires_seconds < now - _KEPT_SECONDS]

    def with_room(self, new: Credential, removed: Sequence[Credential]) -> CredentialChange:
        """Returns the change that adds a credential and removes others, if the cluster has room for it."""
        records = self._records
        if new.id in records.by_id or new.public_key in records.by_key:
            raise AlreadyExists("somebody else has this key already: make a new one")
        if len(records.by_id) - len(removed) >= CREDENTIALS_MAX:
            raise PreconditionFailed(
                f"the cluster has {CREDENTIALS_MAX} credentials, which is the limit: revoke some"
            )
        return [new], removed[:_REMOVALS_MAX]

    async def join_node(self, name: str, public_key: bytes, token: str, *, is_taken: bool) -> None:
        """Stores the public key of a joining node as its credential.

        `token` is the id of the join token, or "" if an administrator adds the node. `is_taken` says that a
        Node of this name exists.
        """
        load_public(public_key)
        new = Credential(
            id=key_id(public_key), type=Credential.NODE, name=name, public_key=public_key, token=token,
            created_seconds=self._records.now_seconds(),
        )  # fmt: skip

        def plan() -> CredentialChange:
            before = self.named(Credential.NODE, name)
            if any(each.id == new.id for each in before):
                return (), ()
            used = self._used(token)
            is_arriving = any(
                not each.version and each.created_seconds > new.created_seconds - _ARRIVAL_SECONDS
                for each in before
            )
            if token and before and (is_taken or is_arriving):
                raise AlreadyExists(
                    f'another machine is node "{name}": give this one its own --name or, if it replaces that '
                    f"one, run `orchestra revoke node/{name}`"
                )
            # An administrator's agent may share a name for a while: the sessions decide who keeps it.
            written, removed = self.with_room(new, before if token else ())
            return [*written, *used], removed

        await self._records.change_credentials(plan)

    async def use(self, token: str) -> None:
        """Counts a master that joins."""
        await self._records.change_credentials(lambda: (self._used(token), ()))

    def _used(self, token: str) -> list[Credential]:
        if not token:
            return []
        found = self._records.by_id.get(token)
        if found is None or 0 < found.uses_max <= found.uses:
            state = "was revoked" if found is None else "is used up"
            raise Unauthorized(
                f"the join token {token} {state}: get a new join string with `orchestra token create`"
            )
        used: Credential = copy_of(found)
        used.uses += 1
        return [used]

    async def confirm(self, id_: str, version: str) -> None:
        """Notes which authorities a node has stored."""

        def plan() -> CredentialChange:
            found = self._records.by_id.get(id_)
            if found is None or found.version == version:
                return (), ()
            changed: Credential = copy_of(found)
            changed.version = version
            return [changed], ()

        if plan()[0]:
            await self._records.change_credentials(plan)

    async def revoke(self, is_meant: Callable[[Credential], bool]) -> list[Credential]:
        """Removes credentials, and the join tokens that let them in: those may be on the same disk."""
        by_id = self._records.by_id
        revoked = list[Credential]()

        def plan() -> CredentialChange:
            meant = [each for each in by_id.values() if is_meant(each)][: _REMOVALS_MAX // 2]
            return (), [*meant, *(by_id[id_] for id_ in {each.token for each in meant} & by_id.keys())]

        while removed := (await self._records.change_credentials(plan))[1]:
            revoked += removed
        return revoked


def _check(wanted: Credential, ttl_seconds: int) -> None:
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
        load_public(wanted.public_key)
