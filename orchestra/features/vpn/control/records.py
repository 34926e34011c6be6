"""Stores the clients and the gateway of the VPN for laptops and phones.

Each is a `Credential` whose field `vpn` has its encoded record. So every master caches them, changes are
atomic, and revoking a user removes the user's clients too. Such a credential has neither a token nor a
certificate, and authenticates no call to the API.

A client's *owner* is the user whose roles decide what it reaches. An owner is *external* if the store has no
credential of that user, as with OpenID Connect. The cluster does not learn when such a user leaves, so these
clients expire.
"""

from collections.abc import Callable, Collection
from ipaddress import IPv4Network
from itertools import chain
from typing import Final, NamedTuple

from orchestra.base.errors import AlreadyExists, BadRequest, NotFound, PreconditionFailed, Unauthorized
from orchestra.objects.copying import copy_of
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credential_cache import CredentialCache, CredentialChange
from orchestra.security.access.authn.credentials import TTL_SECONDS_MAX, CredentialManager
from orchestra.security.access.authn.provider_users import is_revoked
from orchestra.security.access.calls import Caller
from orchestra.security.access.keyring.store_layout import VPN_GATEWAY_ID
from orchestra.security.auth.model import AUTHENTICATED, LOCAL_PREFIX, UNSECURED

CLIENTS_MAX: Final = 500
CLIENTS_PER_OWNER_MAX: Final = 10
# The lifetime of a client with an external owner. Only a cluster-admin may choose a longer one.
EXTERNAL_TTL_SECONDS: Final = 7 * 86400
# An expired client can be renewed for this long. It is deleted when a client is added after that.
_EXPIRED_RETENTION_SECONDS: Final = 30 * 86400
# The most bytes of an owner's name and groups together.
_OWNER_BYTES_MAX: Final = 16 << 10
# The offset of the first client's address in the VPN's range. The offset 1 is the gateway's.
_FIRST_OFFSET: Final = 2
# The most clients that one transaction changes.
_CHANGES_MAX: Final = 100
_GATEWAY_CHANGED: Final = "the VPN's gateway has just been changed: try again"


class Owner(NamedTuple):
    """The user who will own a new client."""

    name: str
    groups: tuple[str, ...]
    # The Unix time at which the client expires, or 0 for never.
    expires_seconds: int
    is_external: bool
    # The ID of the user's stored credential, or "" if there is none.
    credential: str
    # Whether the user adds the client, and so has the right to.
    is_caller: bool


def is_expired(client: pb.Client, now_seconds: int) -> bool:
    return 0 < client.expires_seconds <= now_seconds


def _id_of(owner: str, name: str) -> str:
    return f"vpn-client/{name}/{owner}"


def _credential_of(client: pb.Client) -> Credential:
    # `expires_seconds` stays unset, because expired credentials are deleted earlier than expired clients.
    return Credential(
        id=_id_of(client.owner, client.name),
        type=Credential.VPN_CLIENT,
        name=client.owner,
        created_seconds=client.created_seconds,
        vpn=client.SerializeToString(),
    )


def _gateway_credential(gateway: pb.Gateway) -> Credential:
    return Credential(id=VPN_GATEWAY_ID, type=Credential.VPN_GATEWAY, vpn=gateway.SerializeToString())


def free_address(cidr: str, taken: Collection[str], after: str) -> str:
    """Returns the first free address that follows `after`, wrapping around. Raises: PreconditionFailed."""
    addresses = [str(each) for each in IPv4Network(cidr)][_FIRST_OFFSET:-1]
    start = addresses.index(after) + 1 if after in addresses else 0
    for address in chain(addresses[start:], addresses[:start]):
        if address not in taken:
            return address
    raise PreconditionFailed(f"the VPN's range {cidr} is full: remove some clients")


class VpnRecords:
    """Reads the records from this master's cache, and changes them. Every method may raise ApiError."""

    def __init__(self, cache: CredentialCache) -> None:
        self._cache = cache

    def gateway(self) -> pb.Gateway | None:
        """Returns the gateway's settings, or None if the cluster has never had a VPN."""
        credential = self._cache.by_id.get(VPN_GATEWAY_ID)
        return None if credential is None else pb.Gateway.FromString(credential.vpn)

    def clients(self) -> list[pb.Client]:
        """Returns all clients, including the expired ones, sorted by owner and name."""
        stored = (each for each in self._cache.by_id.values() if each.type == Credential.VPN_CLIENT)
        clients = (pb.Client.FromString(each.vpn) for each in stored)
        return sorted(clients, key=lambda each: (each.owner, each.name))

    def why_disabled(self, client: pb.Client) -> str:
        """Returns why the gateway must not accept a client, or ""."""
        if is_expired(client, self._cache.now_seconds()):
            return "it has expired"
        if is_revoked(self._cache, client.owner):
            return "its owner is revoked"
        if client.owner == UNSECURED.name and self._cache.keys.is_secure:
            return "it was added without credentials, before the cluster was secured"
        return ""

    def _find(self, owner: str, name: str) -> pb.Client:
        credential = self._cache.by_id.get(_id_of(owner, name))
        if credential is None:
            raise NotFound(f'"{owner}" has no VPN client "{name}": see `orchestra vpn list`', name=name)
        return pb.Client.FromString(credential.vpn)

    def owner_for(self, caller: Caller, wanted: pb.Ownership, *, is_admin: bool) -> Owner:
        """Returns the owner and the expiry of a client that the caller adds or renews.

        The caller's right to name another owner must have been checked. `is_admin` means cluster-admin.
        """
        now = self._cache.now_seconds()
        name = wanted.owner or caller.user.name
        is_caller = name == caller.user.name
        is_local = name == UNSECURED.name or name.startswith(LOCAL_PREFIX)
        if name.startswith("system:") and not (is_caller and is_local):
            raise BadRequest(f'a VPN client belongs to a person, and "{name}" is a reserved name')
        if not is_caller and not self._cache.keys.is_secure:
            # Anybody can call an open cluster. Such a client would outlast `orchestra cluster secure` unseen.
            raise PreconditionFailed("an open cluster has no users: run `orchestra cluster secure` first")
        if not 0 <= wanted.ttl_seconds <= TTL_SECONDS_MAX:
            raise BadRequest("the time to live must be between 0 and 100 years")
        stored = self._own_credential(caller) if is_caller else self._longest_credential(name)
        if wanted.groups and (is_caller or stored is not None):
            raise BadRequest(f'the groups of "{name}" come from the credentials of that user: omit --groups')
        if is_caller:
            groups = caller.user.groups
        else:
            groups = (*(wanted.groups if stored is None else stored.groups), AUTHENTICATED)
        text = "".join((name, *groups))
        if not text.isprintable() or len(text.encode()) > _OWNER_BYTES_MAX:
            raise BadRequest("the owner's name and groups must be printable, and at most 16 KiB together")
        is_external = stored is None and not (is_local and caller.user == caller.actor)
        if is_external and wanted.ttl_seconds > EXTERNAL_TTL_SECONDS and not is_admin:
            raise BadRequest(
                f'a VPN client of "{name}" lasts at most {EXTERNAL_TTL_SECONDS // 86400} days, unless an '
                "administrator adds it: `orchestra vpn renew` extends it"
            )
        ttl = wanted.ttl_seconds or (EXTERNAL_TTL_SECONDS if is_external else 0)
        ends = (now + ttl if ttl else 0, 0 if stored is None else stored.expires_seconds)
        expires = min(filter(None, ends), default=0)
        return Owner(name, groups, expires, is_external, "" if stored is None else stored.id, is_caller)

    def _own_credential(self, caller: Caller) -> Credential | None:
        if caller.credential and caller.credential not in self._cache.by_id:
            raise Unauthorized("your credentials have been revoked")
        return self._cache.by_id.get(caller.credential)

    def _longest_credential(self, user: str) -> Credential | None:
        """Returns the user's stored credential that expires last, ignoring dashboard sessions."""
        found = CredentialManager(self._cache).find_by_name(Credential.USER, user)
        longest = max(
            (each for each in found if not each.HasField("session")),
            key=lambda each: (not each.expires_seconds, each.expires_seconds),
            default=None,
        )
        if longest is not None and 0 < longest.expires_seconds <= self._cache.now_seconds():
            raise PreconditionFailed(f'the credentials of "{user}" have expired')
        return longest

    def _assign(self, client: pb.Client, owner: Owner) -> None:
        """Copies the owner into a client. It runs within a plan, so no client outlives a revocation."""
        if owner.credential and owner.credential not in self._cache.by_id:
            raise Unauthorized(f'the credentials of "{owner.name}" have been revoked')
        if is_revoked(self._cache, owner.name):
            raise PreconditionFailed(
                f'user "{owner.name}" is revoked: run `orchestra user admit {owner.name}` first'
            )
        client.owner = owner.name
        client.groups[:] = owner.groups
        client.expires_seconds = owner.expires_seconds
        client.has_external_owner = owner.is_external
        client.depends_on_right |= owner.is_caller

    async def add(self, wanted: pb.Client, owner: Owner, gateway: pb.Gateway) -> pb.Client:
        """Stores a client with a free address, and also `gateway` if the cluster has none yet."""
        client: pb.Client = copy_of(wanted)

        def plan() -> CredentialChange:
            now = self._cache.now_seconds()
            stored_gateway = self.gateway()
            if stored_gateway is not None and stored_gateway != gateway:
                raise PreconditionFailed(_GATEWAY_CHANGED)
            self._assign(client, owner)
            client.created_seconds = now
            existing = self.clients()
            outdated = [each for each in existing if is_expired(each, now - _EXPIRED_RETENTION_SECONDS)]
            _check_addition(client, [each for each in existing if each not in outdated])
            # Addresses are given out in turn, so that a removed client's address is not reused at once.
            newest = max(existing, key=lambda each: each.created_seconds, default=pb.Client())
            client.address = free_address(gateway.cidr, {each.address for each in existing}, newest.address)
            written = [_credential_of(client)]
            if stored_gateway is None:
                written.append(_gateway_credential(gateway))
            # One key must not be written and removed.
            removed = [each for each in map(_credential_of, outdated) if each.id != written[0].id]
            return written, removed[:_CHANGES_MAX]

        await self._cache.change_credentials(plan)
        return client

    async def renew(self, name: str, owner: Owner) -> pb.Client:
        """Stores a client's new expiry and groups."""

        def plan() -> CredentialChange:
            client = self._find(owner.name, name)
            self._assign(client, owner)
            return [_credential_of(client)], ()

        written, _ = await self._cache.change_credentials(plan)
        return pb.Client.FromString(written[0].vpn)

    async def remove(self, owner: str, name: str) -> pb.Client:
        """Removes a client, and returns it."""
        _, removed = await self._cache.change_credentials(
            lambda: ((), [_credential_of(self._find(owner, name))])
        )
        return pb.Client.FromString(removed[0].vpn)

    async def follow_rights(self, has_right: Callable[[pb.Client], bool]) -> None:
        """Removes the clients whose owners have lost the right to add them, and marks those that have it."""

        def plan() -> CredentialChange:
            changed = [each for each in self.clients() if each.depends_on_right != has_right(each)]
            written = []
            removed = []
            for client in changed[:_CHANGES_MAX]:
                if client.depends_on_right:
                    removed.append(_credential_of(client))
                else:
                    client.depends_on_right = True
                    written.append(_credential_of(client))
            return written, removed

        while any(await self._cache.change_credentials(plan)):
            pass

    async def discard(self, client: pb.Client, *, with_gateway: bool) -> None:
        """Undoes `add`. `with_gateway` also removes the gateway's settings, unless other clients use them."""

        def plan() -> CredentialChange:
            removed = [
                _credential_of(each) for each in self.clients() if each.public_key == client.public_key
            ]
            if with_gateway and len(self.clients()) == len(removed):
                removed.append(_gateway_credential(pb.Gateway()))
            return (), removed

        await self._cache.change_credentials(plan)

    async def set_gateway(self, old: pb.Gateway | None, new: pb.Gateway) -> None:
        """Replaces the gateway's settings, provided that they are still `old`."""

        def plan() -> CredentialChange:
            if self.gateway() != old:
                raise PreconditionFailed(_GATEWAY_CHANGED)
            if old is not None and new.cidr != old.cidr and self.clients():
                raise PreconditionFailed("the clients have addresses in the VPN's range: remove them first")
            return [_gateway_credential(new)], ()

        await self._cache.change_credentials(plan)


def _check_addition(client: pb.Client, existing: Collection[pb.Client]) -> None:
    own = [each for each in existing if each.owner == client.owner]
    if any(each.name == client.name for each in own):
        raise AlreadyExists(
            f'"{client.owner}" already has a VPN client "{client.name}": choose another name, or remove that '
            "one with `orchestra vpn remove`"
        )
    if client.public_key in (client.gateway_key, *(each.public_key for each in existing)):
        raise AlreadyExists("this key is already in use in the VPN: generate a new one")
    if len(own) >= CLIENTS_PER_OWNER_MAX:
        raise PreconditionFailed(
            f'"{client.owner}" has {CLIENTS_PER_OWNER_MAX} VPN clients, which is the limit: remove one'
        )
    if len(existing) >= CLIENTS_MAX:
        raise PreconditionFailed(f"the cluster has {CLIENTS_MAX} VPN clients, which is the limit: remove one")
