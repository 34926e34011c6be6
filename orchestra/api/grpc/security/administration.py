"""The Access service: join tokens, users, revocation, closing an open cluster, and new keys."""

import contextlib
from collections.abc import Callable, Sequence

from orchestra.aio.rpc.contract import Context
from orchestra.api.grpc.members import Members
from orchestra.api.grpc.security.identity import joining
from orchestra.api.requests.paging import page_of
from orchestra.base.errors import AlreadyExists, BadRequest, NotFound, Unavailable
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NODE
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb.identity_v1_pb2 import JoinRequest
from orchestra.pb.trust_v1_pb2 import MOVING, OPEN, PREPARING, SECURE, Credential, Keyring, Trust
from orchestra.security.access.authn.credentials import JOIN_TOKENS, CredentialManager
from orchestra.security.access.encryption.encrypted_resources import add_resources
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring import trust as trusts
from orchestra.security.auth.tokens import JoinString
from orchestra.security.pki.keys import load_public, public_key_of
from orchestra.store.kv.contract import Compacted
from orchestra.store.objects import ObjectStore

_STRAGGLERS_MAX = 256
_NEXT_STAGE = {OPEN: PREPARING, PREPARING: MOVING, MOVING: SECURE}


class AccessService:
    """Any master answers.

    addresses: the masters' API addresses. members: None on an external etcd cluster.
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
        self._records = gate.credential_cache
        self._credentials = CredentialManager(gate.credential_cache)
        self._objects = objects
        self._secrets = secrets
        self._addresses = addresses
        self._members = members

    async def CreateJoinToken(
        self, request: pb.CreateJoinTokenRequest, context: Context
    ) -> pb.CreateJoinTokenResponse:
        await self._records.wait_ready()
        if request.master and self._members is not None:
            self._members.check_reachable()
        type_ = Credential.MASTER_TOKEN if request.master else Credential.AGENT_TOKEN
        wanted = Credential(type=type_, name=request.description, uses_max=request.uses)
        pin = public_key_of(self._keys.keyring.authority_keys[self._keys.trust.authorities[-1].id])
        credential, token = await self._credentials.create(wanted, request.ttl_seconds)
        join = JoinString(token, pin, tuple(self._addresses()))
        return pb.CreateJoinTokenResponse(credential=_shown(credential), join_string=join.text())

    async def CreateUser(self, request: pb.CreateUserRequest, context: Context) -> pb.CreateUserResponse:
        await self._records.wait_ready()
        wanted = Credential(
            type=Credential.USER, name=request.name, groups=request.groups, public_key=request.public_key
        )
        credential, token = await self._credentials.create(wanted, request.ttl_seconds)
        certificate = self._keys.certificate(request.name, request.public_key)
        return pb.CreateUserResponse(
            credential=_shown(credential), token=token, certificate=certificate, masters=self._addresses()
        )

    async def ListCredentials(self, request: pb.ListCredentialsRequest, context: Context) -> pb.Credentials:
        await self._records.wait_ready()
        lasting = (each for each in self._records.by_id.values() if not each.HasField("session"))
        items, token = page_of([_shown(each) for each in lasting], request)
        return pb.Credentials(items=items, continue_token=token)

    async def Revoke(self, request: pb.RevokeRequest, context: Context) -> pb.Credentials:
        await self._records.wait_ready()
        holder = request.WhichOneof("holder")
        revoke = self._credentials.revoke
        if holder is None:
            raise BadRequest("the request names no token, user, node or master")
        name = getattr(request, holder)
        if holder == "master":
            await self._revoke_master(name)
            return pb.Credentials(items=map(_shown, await revoke(lambda each: each.type in JOIN_TOKENS)))
        if holder == "token":
            revoked = await revoke(lambda each: each.type in JOIN_TOKENS and each.id == name)
        else:
            type_ = Credential.USER if holder == "user" else Credential.NODE
            revoked = await revoke(lambda each: (each.type, each.name) == (type_, name))
        if not revoked:
            listing = "get nodes" if holder == "node" else f"{holder} list"
            raise NotFound(
                f'{holder} "{name}" has no credentials to revoke: see `orchestra {listing}`', name=name
            )
        return pb.Credentials(items=map(_shown, revoked))

    async def _revoke_master(self, name: str) -> None:
        if name == self._keys.name:
            raise Unavailable(
                f"master {name} cannot shut itself out: name another one with --server", not_done=True
            )
        if self._members is not None and name in self._records.members():
            await self._members.remove(api.MemberRequest(member=name))
        elif name not in (*self._keys.trust.masters, *self._keys.trust.former):
            raise NotFound(f'master "{name}" not found: see `orchestra member list`', name=name)

        def replace_all(trust: Trust, keyring: Keyring) -> None:
            if name in trust.masters:
                del trust.masters[name]
            trusts.add_authority(trust, keyring, self._records.now_seconds())
            trusts.retire_authorities(trust)
            trusts.add_secret_key(keyring)

        await self._change_keyring(replace_all)

    async def _change_keyring(self, change: Callable[[Trust, Keyring], None]) -> None:
        def published(trust: Trust, keyring: Keyring) -> None:
            if keyring.version < trust.keyring_version:
                raise Unavailable("this master does not have the newest keys yet: try again", not_done=True)
            change(trust, keyring)
            trusts.publish_keyring(trust, keyring, self._records.members())

        await self._records.change_trust(published)

    async def Status(self, request: object, context: Context) -> pb.SecurityStatus:
        await self._records.catch_up()
        trust = self._keys.trust
        if trust.stage == OPEN:
            return pb.SecurityStatus()
        version = trusts.authorities_version(trust)
        nodes = {node.metadata.name for node in (await self._objects.list(NODE)).items}
        known = [each for each in self._records.by_id.values() if each.type == Credential.NODE]
        if trust.stage == SECURE:
            # The others were revoked, and will never catch up.
            nodes &= {each.name for each in known}
        return pb.SecurityStatus(
            stage=trust.stage,
            caller_is_local=await self._gate.is_local(context),
            authorities=[each for each in trust.authorities if not each.founding],
            masters_behind=trusts.masters_behind(trust, self._records.members()),
            nodes_behind=sorted(nodes - {each.name for each in known if each.version == version}),
            secret_keys=len(self._keys.keyring.secret_keys),
            secrets_behind=sum([len(page) async for page in self._secrets.pages_to_encrypt()]),
            encrypted=trust.encrypted,
        )

    async def Secure(self, request: pb.SecureRequest, context: Context) -> pb.SecurityStatus:
        status = await self.Status(request, context)
        stage = status.stage
        if stage == MOVING and 0 < status.secrets_behind <= _STRAGGLERS_MAX:
            # Written by a transaction on etcd's port after the leader's pass.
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

        await self._records.change_trust(advance)
        return await self.Status(request, context)

    async def Encrypt(self, request: pb.EncryptRequest, context: Context) -> pb.SecurityStatus:
        await self._records.wait_ready()
        await self._records.change_trust(lambda trust, _: add_resources(trust, request.resources))
        status = await self.Status(request, context)
        if not status.masters_behind and not status.secrets_behind:
            await self._drop_history()
        return status

    async def _drop_history(self) -> None:
        """The history has in plain text what is encrypted now, and would carry it into backups."""
        await self._records.bump_revision()
        with contextlib.suppress(Compacted):
            await self._secrets.compact(self._secrets.revision)

    async def RotateAuthority(
        self, request: pb.RotateAuthorityRequest, context: Context
    ) -> pb.SecurityStatus:
        await self._records.wait_ready()
        if request.finish:
            await self._records.change_trust(
                lambda trust, _: trusts.retire_authorities(trust, self._records.members())
            )
        else:
            await self._change_keyring(
                lambda trust, keyring: trusts.add_authority(trust, keyring, self._records.now_seconds())
            )
        return await self.Status(request, context)

    async def RotateSecretKey(
        self, request: pb.RotateSecretKeyRequest, context: Context
    ) -> pb.SecurityStatus:
        await self._records.wait_ready()
        await self._change_keyring(lambda _, keyring: trusts.add_secret_key(keyring))
        return await self.Status(request, context)

    async def ExportKeyring(self, request: pb.ExportKeyringRequest, context: Context) -> Keyring:
        await self._records.catch_up()
        if self._keys.trust.stage >= MOVING:
            await self._keys.wait_ready()
        return trusts.export_keyring(self._keys.trust, self._keys.keyring)

    async def JoinMaster(self, request: JoinRequest, context: Context) -> Trust:
        await self._records.wait_ready()
        name = request.name
        key = request.public_key
        load_public(key)
        with joining(self._gate, name, context) as token:
            if self._members is not None:
                self._members.check_reachable()
                if any(each.name == name and each.started for each in self._members.listed().members):
                    raise AlreadyExists(f"the cluster already has a master named {name}")
            before = self._keys.trust.masters.get(name)
            if before is None or before.public_key != key:
                await self._credentials.count_token_use(token)

            def add(trust: Trust, keyring: Keyring) -> None:
                trusts.register_master(trust, name, key)
                trusts.distribute_keys(trust, keyring, self._records.members(), self._records.now_seconds())

            await self._records.change_trust(add)
        return self._keys.trust


def _shown(credential: Credential) -> Credential:
    shown: Credential = copy_of(credential)
    shown.token_hash = b""
    return shown
