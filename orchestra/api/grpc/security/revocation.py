"""Revokes a join token, a user, a node or a master, and replaces the keys that the holder has known.

Each step can be repeated, so a command that has failed halfway can be run again.
"""

import contextlib
import os
from collections.abc import Awaitable, Callable

from orchestra.api.grpc.members import Members
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.objects.browser_sign_in.session_keys import KEY_BYTES, SESSION_KEYS_KEY, read_session_keys
from orchestra.objects.kinds import NODE, SECRET
from orchestra.objects.network.sites import MESH_KEY
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from orchestra.pb.sites_v1_pb2 import StoredMesh
from orchestra.pb.trust_v1_pb2 import Credential, Keyring, Trust
from orchestra.security.access.authn.credentials import JOIN_TOKENS, CredentialManager
from orchestra.security.access.authn.user_revocation import revoke_user
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring import trust as trusts
from orchestra.store.objects import ObjectStore


class Revoker:
    """Carries out a RevokeRequest. Every method may raise ApiError.

    members: the masters' Raft group, or None if the store is an external etcd cluster.
    change_keyring: applies a change to the Trust record and the keyring, and publishes the keyring.
    """

    def __init__(
        self,
        gate: Gate,
        objects: ObjectStore,
        members: Members | None,
        change_keyring: Callable[[Callable[[Trust, Keyring], None]], Awaitable[None]],
    ) -> None:
        self._gate = gate
        self._cache = gate.credential_cache
        self._remove = CredentialManager(gate.credential_cache).revoke
        self._objects = objects
        self._members = members
        self._change_keyring = change_keyring

    async def revoke(self, request: pb.RevokeRequest) -> pb.Revocation:
        """Returns what has ended. The credentials in the result still have their secrets."""
        await self._cache.wait_ready()
        result = pb.Revocation(has_sign_in=self._gate.sign_in.is_configured)
        holder = request.WhichOneof("holder")
        if request.force and holder != "user":
            raise BadRequest("only a user can be revoked by force")
        if holder == "token":
            await self._revoke_token(request.token, result)
        elif holder == "user":
            await self._revoke_user(request, result)
        elif holder == "node":
            await self._revoke_node(request.node, result)
        elif holder == "master":
            await self._revoke_master(request.master, result)
        else:
            raise BadRequest("the request names no token, user, node or master")
        return result

    async def _revoke_token(self, id_: str, result: pb.Revocation) -> None:
        result.credentials.extend(
            await self._remove(lambda each: each.type in JOIN_TOKENS and each.id == id_)
        )
        if not result.credentials:
            raise NotFound(
                f'token "{id_}" has no credentials to revoke: see `orchestra token list`', name=id_
            )

    async def _revoke_user(self, request: pb.RevokeRequest, result: pb.Revocation) -> None:
        await self._gate.provider_users.flush()
        revoked = await revoke_user(self._cache, request.user, force=request.force)
        result.credentials.extend(revoked)
        if any(each.type == Credential.PROVIDER_USER for each in revoked):
            result.older_masters[:] = trusts.masters_without_user_revocation(
                self._gate.keys.trust, self._cache.members()
            )
            # The proxies verify cookies by themselves, and know no revocations.
            await self._replace_session_keys(result, with_master_key=False)

    async def _revoke_node(self, name: str, result: pb.Revocation) -> None:
        result.credentials.extend(await self._remove_node(name))
        if not result.credentials:
            raise NotFound(
                f'node "{name}" has no credentials to revoke: see `orchestra get nodes`', name=name
            )
        await self._replace_session_keys(result, with_master_key=False)

    async def _remove_node(self, name: str) -> list[Credential]:
        return await self._remove(lambda each: (each.type, each.name) == (Credential.NODE, name))

    async def _revoke_master(self, name: str, result: pb.Revocation) -> None:
        """Removes a master, and replaces the authority, the key for Secrets and the session keys."""
        keys = self._gate.keys
        if name == keys.name:
            raise Unavailable(
                f"master {name} cannot revoke itself: name another one with --server", not_done=True
            )
        if self._members is not None and name in self._cache.members():
            await self._members.remove(api.MemberRequest(member=name))
        elif name not in (*keys.trust.masters, *keys.trust.former):
            raise NotFound(f'master "{name}" not found: see `orchestra member list`', name=name)

        def replace_all(trust: Trust, keyring: Keyring) -> None:
            if name in trust.masters:
                del trust.masters[name]
            trusts.add_authority(trust, keyring, self._cache.now_seconds())
            # Retires all authorities except the new one: certificates that they signed are then refused.
            trusts.retire_authorities(trust)
            trusts.add_secret_key(keyring)

        await self._change_keyring(replace_all)
        result.credentials.extend(await self._remove(lambda each: each.type in JOIN_TOKENS))
        # The WireGuard key on the same disk would give access to every node and pod.
        if await self._is_mesh_member(name):
            result.credentials.extend(await self._remove_node(name))
        await self._replace_session_keys(result, with_master_key=True)

    async def _is_mesh_member(self, name: str) -> bool:
        found = await self._objects.guarded_store.get(MESH_KEY)
        members = () if found is None else StoredMesh.FromString(found.value).members
        return any(each.member.name == name for each in members)

    async def _replace_session_keys(self, result: pb.Revocation, *, with_master_key: bool) -> None:
        """Ends the sessions of all protected applications, and with the master key those of the dashboard."""

        def replace(secret: core.Secret) -> bool:
            keys = read_session_keys(secret)
            if keys is None:
                # The leader replaces a damaged Secret.
                return False
            master_key = os.urandom(KEY_BYTES) if with_master_key else keys.master_key
            secret.data.update(
                keys._replace(proxy_key=os.urandom(KEY_BYTES), master_key=master_key).secret_data()
            )
            return True

        with contextlib.suppress(NotFound):
            await self._objects.guarded(guards=()).mutate(SECRET, *SESSION_KEYS_KEY, replace)
            result.replaced_session_keys = True
        if result.replaced_session_keys:
            nodes = (await self._objects.list(NODE)).items
            unready = {each.metadata.name for each in nodes if not is_ready(each)}
            result.unready_nodes[:] = sorted(unready & self._cache.by_node.keys())
