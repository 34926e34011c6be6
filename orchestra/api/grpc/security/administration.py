"""The Access gRPC service, for administrators: join tokens, users, revocation, and the cluster's keys.

Every master serves it. `protos/orchestra/pb/access_v1.proto` documents the calls, and `trust_v1.proto` the
stored records: the `Trust` record with the cluster's stage, and the `Keyring`.

Below, the word "Secrets" stands for all objects that are encrypted at rest. A master, a node or a Secret is
*behind* if it does not use the newest stage or keys yet.
"""

import contextlib
from collections.abc import Callable, Sequence

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.members import Members
from orchestra.api.grpc.security.identity import checked_join
from orchestra.api.requests.paging import page_of
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import AlreadyExists, Unavailable
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NODE
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb.identity_v1_pb2 import JoinRequest
from orchestra.pb.trust_v1_pb2 import MOVING, OPEN, PREPARING, SECURE, Credential, Keyring, Trust
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.encryption.encrypted_resources import add_resources
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring import trust as trusts
from orchestra.security.auth.tokens import JoinString
from orchestra.security.pki.keys import load_public_key, public_key_of
from orchestra.store.mvcc.errors import Compacted

# The method `Secure` encrypts up to this many leftover Secrets before it responds. If there are more, it
# leaves them all to a background task of the leader.
_LEFTOVER_SECRETS_MAX = 256
_NEXT_STAGE = {OPEN: PREPARING, PREPARING: MOVING, MOVING: SECURE}


class AccessService:
    """Implements the Access service.

    secrets: the key-value store that encrypts objects at rest.
    addresses: returns the masters' API addresses.
    members: the masters' Raft group, or None if the store is an external etcd cluster.
    """

    def __init__(
        self,
        gate: Gate,
        objects: ObjectStore,
        secrets: EncryptedStore,
        addresses: Callable[[], Sequence[str]],
        members: Members | None,
    ) -> None:
        self._gate = gate
        self._keys = gate.keys
        self._credential_cache = gate.credential_cache
        self._credentials = CredentialManager(gate.credential_cache)
        self._objects = objects
        self._secrets = secrets
        self._addresses = addresses
        self._members = members

    async def CreateJoinToken(
        self, request: pb.CreateJoinTokenRequest, context: Context
    ) -> pb.CreateJoinTokenResponse:
        await self._credential_cache.wait_ready()
        if request.master and self._members is not None:
            self._members.check_reachable()
        type_ = Credential.MASTER_TOKEN if request.master else Credential.AGENT_TOKEN
        template = Credential(type=type_, name=request.description, uses_max=request.uses)
        authority_key = public_key_of(self._keys.keyring.authority_keys[self._keys.trust.authorities[-1].id])
        credential, token = await self._credentials.create(template, request.ttl_seconds)
        join = JoinString(token, authority_key, tuple(self._addresses()))
        return pb.CreateJoinTokenResponse(credential=_without_token_hash(credential), join_string=join.text())

    async def CreateUser(self, request: pb.CreateUserRequest, context: Context) -> pb.CreateUserResponse:
        await self._credential_cache.wait_ready()
        template = Credential(
            type=Credential.USER, name=request.name, groups=request.groups, public_key=request.public_key
        )
        credential, token = await self._credentials.create(template, request.ttl_seconds)
        # The trusted CA certificates and, if the request has a public key, a client certificate for it.
        certificate = self._keys.certificate(request.name, request.public_key)
        return pb.CreateUserResponse(
            credential=_without_token_hash(credential),
            token=token,
            certificate=certificate,
            masters=self._addresses(),
        )

    async def ListCredentials(self, request: pb.ListCredentialsRequest, context: Context) -> pb.Credentials:
        await self._credential_cache.wait_ready()
        # Dashboard sessions and the VPN's records are stored as credentials too, but are not listed.
        stored = self._credential_cache.by_id.values()
        credentials = (each for each in stored if not each.HasField("session") and not each.vpn)
        if not request.with_provider_users:
            credentials = (each for each in credentials if each.type != Credential.PROVIDER_USER)
        items, token = page_of([_without_token_hash(each) for each in credentials], request)
        return pb.Credentials(items=items, continue_token=token)

    async def Revoke(self, request: pb.RevokeRequest, context: Context) -> pb.Credentials:
        revocation = await self.RevokeAccess(request, context)
        return pb.Credentials(items=revocation.credentials)

    async def RevokeAccess(self, request: pb.RevokeRequest, context: Context) -> pb.Revocation:
        from orchestra.api.grpc.security.revocation import Revoker

        revoker = Revoker(self._gate, self._objects, self._members, self._change_keyring)
        revocation = await revoker.revoke(request)
        for credential in revocation.credentials:
            credential.CopyFrom(_without_token_hash(credential))
        return revocation

    async def AdmitUser(self, request: pb.AdmitUserRequest, context: Context) -> pb.Credentials:
        from orchestra.security.access.authn.user_revocation import admit_user

        await self._credential_cache.wait_ready()
        return pb.Credentials(items=await admit_user(self._credential_cache, request.name))

    async def _change_keyring(self, change: Callable[[Trust, Keyring], None]) -> None:
        """Applies a change to the Trust record and the keyring, and publishes the keyring to all masters."""

        def change_and_publish(trust: Trust, keyring: Keyring) -> None:
            if keyring.version < trust.keyring_version:
                raise Unavailable("this master does not have the newest keys yet: try again", not_done=True)
            change(trust, keyring)
            trusts.publish_keyring(trust, keyring, self._credential_cache.members())

        await self._credential_cache.change_trust(change_and_publish)

    async def Status(self, request: object, context: Context) -> pb.SecurityStatus:
        await self._credential_cache.catch_up()
        trust = self._keys.trust
        if trust.stage == OPEN:
            return pb.SecurityStatus()
        version = trusts.authorities_version(trust)
        nodes = {node.metadata.name for node in (await self._objects.list(NODE)).items}
        node_credentials = [
            each for each in self._credential_cache.by_id.values() if each.type == Credential.NODE
        ]
        if trust.stage == SECURE:
            # A node without a credential has been revoked, and will never catch up.
            nodes &= {each.name for each in node_credentials}
        return pb.SecurityStatus(
            stage=trust.stage,
            caller_is_local=context.origin().local_uid is not None,
            # A `founding` CA is temporary, and is not shown.
            authorities=[each for each in trust.authorities if not each.founding],
            masters_behind=trusts.masters_behind(trust, self._credential_cache.members()),
            nodes_behind=sorted(nodes - {each.name for each in node_credentials if each.version == version}),
            secret_keys=len(self._keys.keyring.secret_keys),
            secrets_behind=sum([len(page) async for page in self._secrets.pages_to_encrypt()]),
            encrypted=trust.encrypted,
            has_sign_in=self._gate.sign_in.is_configured,
        )

    async def Secure(self, request: pb.SecureRequest, context: Context) -> pb.SecurityStatus:
        """Advances the cluster by one stage, unless a master, a node or a Secret is still behind.

        With `request.force`, it does not wait for nodes.
        """
        status = await self.Status(request, context)
        stage = status.stage
        if stage == MOVING and 0 < status.secrets_behind <= _LEFTOVER_SECRETS_MAX:
            # A Secret can be left over because masters may also serve etcd's API. A client of that API can
            # write one in plain text after the leader's background task has finished.
            await self._secrets.encrypt_all()
        is_waiting = stage == MOVING and (
            status.secrets_behind or (status.nodes_behind and not request.force)
        )
        if stage >= min(request.stage, SECURE) or status.masters_behind or is_waiting:
            return status
        if stage == MOVING:
            await self._drop_history()

        def advance(trust: Trust, keyring: Keyring) -> None:
            trust.stage = max(trust.stage, _NEXT_STAGE[stage])

        await self._credential_cache.change_trust(advance)
        return await self.Status(request, context)

    async def Encrypt(self, request: pb.EncryptRequest, context: Context) -> pb.SecurityStatus:
        await self._credential_cache.wait_ready()
        await self._credential_cache.change_trust(lambda trust, _: add_resources(trust, request.resources))
        status = await self.Status(request, context)
        if not status.masters_behind and not status.secrets_behind:
            await self._drop_history()
        return status

    async def _drop_history(self) -> None:
        """Compacts the store, whose old revisions would carry unencrypted objects into backups."""
        # Compacting discards only the history before a revision. After this dummy write, the current revision
        # is newer than every write that stored or replaced plain text.
        await self._credential_cache.bump_revision()
        with contextlib.suppress(Compacted):
            await self._secrets.compact(self._secrets.revision)

    async def RotateAuthority(
        self, request: pb.RotateAuthorityRequest, context: Context
    ) -> pb.SecurityStatus:
        await self._credential_cache.wait_ready()
        if request.finish:
            # The second step of a rotation: stop trusting all authorities except the newest.
            # `retire_authorities` also removes from `trust.masters` those that have left the cluster.
            await self._credential_cache.change_trust(
                lambda trust, _: trusts.retire_authorities(trust, self._credential_cache.members())
            )
        else:
            await self._change_keyring(
                lambda trust, keyring: trusts.add_authority(
                    trust, keyring, self._credential_cache.now_seconds()
                )
            )
        return await self.Status(request, context)

    async def RotateSecretKey(
        self, request: pb.RotateSecretKeyRequest, context: Context
    ) -> pb.SecurityStatus:
        await self._credential_cache.wait_ready()
        await self._change_keyring(lambda _, keyring: trusts.add_secret_key(keyring))
        return await self.Status(request, context)

    async def ExportKeyring(self, request: pb.ExportKeyringRequest, context: Context) -> Keyring:
        """Returns the private keys and the list of authorities, which are needed to restore a backup."""
        await self._credential_cache.catch_up()
        if self._keys.trust.stage >= MOVING:
            await self._keys.wait_ready()
        return trusts.export_keyring(self._keys.trust, self._keys.keyring)

    async def JoinMaster(self, request: JoinRequest, context: Context) -> Trust:
        await self._credential_cache.wait_ready()
        name = request.name
        key = request.public_key
        # Raises BadRequest for a malformed key.
        load_public_key(key)
        with checked_join(self._gate, name, context) as token_id:
            if self._members is not None:
                self._members.check_reachable()
                if any(each.name == name and each.started for each in self._members.list_members().members):
                    raise AlreadyExists(f"the cluster already has a master named {name}")
            before = self._keys.trust.masters.get(name)
            # A repeated call with the same key does not count as another use of the join token.
            if before is None or before.public_key != key:
                await self._credentials.count_token_use(token_id)

            def add(trust: Trust, keyring: Keyring) -> None:
                trusts.register_master(trust, name, key)
                # This encrypts a copy of the keyring for each master that lacks one. A new cluster has no
                # keyring yet: this creates it once a majority of the masters is registered.
                trusts.distribute_keys(
                    trust, keyring, self._credential_cache.members(), self._credential_cache.now_seconds()
                )

            await self._credential_cache.change_trust(add)
        return self._keys.trust


def _without_token_hash(credential: Credential) -> Credential:
    redacted: Credential = copy_of(credential)
    redacted.token_hash = b""
    if redacted.session.HasField("provider"):
        redacted.session.provider.refresh_token = b""
    return redacted
