"""Revokes a join token, a user, a node or a master, and replaces the keys that the holder has known.

Each step can be repeated, so a command that has failed halfway can be run again.
"""

import contextlib
import os
from collections.abc import Awaitable, Callable, Collection

from orchestra.api.grpc.members import Members
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, NotFound, Unavailable
from orchestra.objects.kinds import NODE, SECRET
from orchestra.objects.network.session_keys import KEY_BYTES, SESSION_KEYS_KEY, read_session_keys
from orchestra.objects.nodes import is_marked_as_master
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import access_v1_pb2 as pb
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from orchestra.pb.trust_v1_pb2 import Credential, Keyring, Trust
from orchestra.pb.vpn_v1_pb2 import Gateway
from orchestra.security.access.authn.credentials import JOIN_TOKENS, CredentialManager
from orchestra.security.access.authn.user_revocation import revoke_user
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring import trust as trusts
from orchestra.security.access.keyring.store_layout import VPN_GATEWAY_ID
from orchestra.security.auth.serving_names import canonical_set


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
        await self._gate.catch_up()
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
        unready = {
            each.metadata.name for each in self._gate.authorizer.cache(NODE).list() if not is_ready(each)
        }
        if result.replaced_session_keys:
            result.unready_nodes[:] = sorted(unready & self._cache.by_node.keys())
        result.vpn_gateway = self._affected_gateway(result.credentials, unready)
        return result

    def _affected_gateway(self, removed: Collection[Credential], unready: Collection[str]) -> str:
        """Returns the VPN gateway's node if it is revoked, or cannot learn that clients were removed."""
        record = self._cache.by_id.get(VPN_GATEWAY_ID)
        if record is None:
            return ""
        gateway = Gateway.FromString(record.vpn)
        is_revoked = any((each.type, each.name) == (Credential.NODE, gateway.node) for each in removed)
        has_lost_clients = any(each.type == Credential.VPN_CLIENT for each in removed)
        return gateway.node if is_revoked or (has_lost_clients and gateway.node in unready) else ""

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
        revoked = await revoke_user(
            self._cache, request.user, has_provider=result.has_sign_in, force=request.force
        )
        result.credentials.extend(revoked)
        if any(each.type == Credential.PROVIDER_USER for each in revoked):
            # The proxies verify cookies by themselves, and know no revocations.
            await self._replace_session_keys(result, with_master_key=False)

    async def _revoke_node(self, name: str, result: pb.Revocation) -> None:
        result.credentials.extend(await self._remove_nodes({name}))
        # An earlier attempt may have failed between these two steps.
        if result.credentials or self._gate.authorizer.cache(NODE).get("", name) is not None:
            await self._replace_session_keys(result, with_master_key=False)
        if not result.credentials:
            advice = "see `orchestra get nodes`"
            if result.replaced_session_keys:
                advice = "it is revoked already. The session keys were replaced again"
            raise NotFound(f'node "{name}" has no credentials to revoke: {advice}', name=name)

    async def _remove_nodes(self, names: Collection[str]) -> list[Credential]:
        return await self._remove(lambda each: each.type == Credential.NODE and each.name in names)

    async def _revoke_master(self, name: str, result: pb.Revocation) -> None:
        """Removes a master, and replaces the authority, the key for Secrets and the session keys."""
        keys = self._gate.keys
        if name == keys.name:
            raise Unavailable(
                f"master {name} cannot revoke itself: name another one with --server", not_done=True
            )
        nodes = self._nodes_of_master(name)
        if self._members is not None and name in self._cache.members():
            await self._members.remove(api.MemberRequest(member=name))
        elif name not in (*keys.trust.masters, *keys.trust.former):
            raise NotFound(f'master "{name}" not found: see `orchestra member list`', name=name)

        def replace_all(trust: Trust, keyring: Keyring) -> None:
            if name in trust.masters:
                trusts.drop_master(trust, name)
            trusts.add_authority(trust, keyring, self._cache.now_seconds())
            # Retires all authorities except the new one: certificates that they signed are then refused.
            trusts.retire_authorities(trust)
            trusts.add_secret_key(keyring)

        await self._change_keyring(replace_all)
        result.credentials.extend(await self._remove(lambda each: each.type in JOIN_TOKENS))
        # A node's credential on the same disk would get the new session keys, and access to the mesh.
        result.credentials.extend(await self._remove_nodes(nodes))
        await self._replace_session_keys(result, with_master_key=True)

    def _nodes_of_master(self, name: str) -> set[str]:
        """Returns the names of the nodes on a master's machine. A former master's addresses are unknown."""
        hosts = {each: canonical_set(master.hosts) for each, master in self._gate.keys.trust.masters.items()}
        own_hosts = hosts.pop(name, set()).difference(hosts, *hosts.values())
        nodes = {name}
        for node in self._gate.authorizer.cache(NODE).list():
            node_hosts = canonical_set(
                (node.metadata.name, *(each.address for each in node.status.addresses))
            )
            if is_marked_as_master(node) and node.metadata.name not in hosts and node_hosts & own_hosts:
                nodes.add(node.metadata.name)
        return nodes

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
