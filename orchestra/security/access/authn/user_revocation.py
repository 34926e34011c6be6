"""Revokes a user, and admits a provider's user again. `provider_users.py` explains the records."""

import asyncio
from collections.abc import Collection
from typing import Final

from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed
from orchestra.objects.copying import copy_of
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.pb.vpn_v1_pb2 import Client
from orchestra.security.access.authn.credential_cache import CredentialCache, CredentialChange
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.authn.provider_users import is_revoked, new_record, records, with_aliases

_OWNED_TYPES: Final = (Credential.USER, Credential.VPN_CLIENT)
# One transaction changes at most this many names of a user. The others are still refused by their account.
_ALIASES_MAX: Final = 100
_NAME_CHARS_MAX: Final = 1024
_SUGGESTIONS_MAX: Final = 3


async def revoke_user(
    cache: CredentialCache, name: str, *, has_provider: bool, force: bool
) -> list[Credential]:
    """Removes a user's credentials, sessions and VPN clients, and refuses the user's ID tokens from now on.

    It returns the records of a provider's user, followed by what it has removed. `has_provider` says whether
    the cluster has a sign-in provider. With `force`, the name need not be known. Raises: NotFound, ApiError.
    """
    if force and not (0 < len(name) <= _NAME_CHARS_MAX and name.isprintable()):
        raise BadRequest(f"a name has 1 to {_NAME_CHARS_MAX} printable characters, got {name[:64]!r}")
    if force and name.startswith("system:"):
        raise BadRequest('names that begin with "system:" belong to the cluster\'s own components')

    def plan() -> CredentialChange:
        found = with_aliases(cache, name)[:_ALIASES_MAX]
        if not found and (force or (has_provider and _may_have_signed_in(cache, name))):
            new = new_record(name, cache.now_seconds())
            new.provider_user.revocation.is_in_force = True
            return CredentialManager(cache).plan_addition(new, ())
        revoked: list[Credential] = [copy_of(each) for each in found]
        for record in revoked:
            record.provider_user.revocation.is_in_force = True
        return revoked, ()

    # Once this is stored, no session, certificate or VPN client can be added for these names.
    revoked, _ = await cache.change_credentials(plan)
    removed = await _remove_owned(cache, {name, *(each.name for each in revoked)})
    if not revoked and not removed:
        users = (each for each in cache.by_id.values() if each.type in _OWNED_TYPES)
        advice = _advice(name, {each.name for each in (*users, *records(cache))})
        raise NotFound(f'user "{name}" has no credentials to revoke: {advice}', name=name)
    return [*revoked, *removed]


async def admit_user(cache: CredentialCache, name: str) -> list[Credential]:
    """Lets a revoked user sign in again, and returns the user's records. Raises: ApiError."""

    def revoked_records() -> list[Credential]:
        if is_revoked(cache, name):
            return [each for each in with_aliases(cache, name) if is_revoked(cache, each.name)][:_ALIASES_MAX]
        if with_aliases(cache, name):
            raise PreconditionFailed(f'user "{name}" is not revoked')
        advice = _advice(name, {each.name for each in records(cache) if is_revoked(cache, each.name)})
        raise NotFound(f'no revoked user of a sign-in provider has the name "{name}": {advice}', name=name)

    def plan() -> CredentialChange:
        # Tokens have whole seconds, and those of this second may be from before.
        admitted_seconds = cache.now_seconds() + 1
        admitted: list[Credential] = [copy_of(each) for each in revoked_records()]
        for record in admitted:
            revocation = record.provider_user.revocation
            revocation.is_in_force = False
            revocation.admitted_seconds = admitted_seconds
        return admitted, ()

    # The revocation may have been interrupted before it removed the user's sessions and VPN clients.
    await _remove_owned(cache, {each.name for each in revoked_records()})
    admitted, _ = await cache.change_credentials(plan)
    # After this, a new token is from `admitted_seconds` or later.
    await asyncio.sleep(1)
    return list(admitted)


async def _remove_owned(cache: CredentialCache, names: Collection[str]) -> list[Credential]:
    return await CredentialManager(cache).revoke(
        lambda each: each.type in _OWNED_TYPES and each.name in names
    )


def _may_have_signed_in(cache: CredentialCache, name: str) -> bool:
    """Whether a user without a record has a session or a VPN client that may stem from a provider's token."""
    return any(
        each.session.HasField("provider")
        or (each.type == Credential.VPN_CLIENT and Client.FromString(each.vpn).has_external_owner)
        for each in cache.by_id.values()
        if each.name == name
    )


def _advice(name: str, known: Collection[str]) -> str:
    """Returns the known names that a mistyped one may stand for, or else how to list them."""
    import difflib

    typed = name[:_NAME_CHARS_MAX].strip().casefold()
    by_folded = {each.casefold(): each for each in sorted(known) if each.isprintable()}
    similar = [each for each in by_folded if typed and (typed in each or each in typed)]
    similar = sorted(similar, key=lambda each: abs(len(each) - len(typed)))
    similar = similar or difflib.get_close_matches(typed, by_folded, _SUGGESTIONS_MAX, cutoff=0.85)
    if not similar:
        return "see `orchestra user list`"
    names = " or ".join(f'"{by_folded[each]}"' for each in similar[:_SUGGESTIONS_MAX])
    return f"did you mean {names}? See `orchestra user list`"
