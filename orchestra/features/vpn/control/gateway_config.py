"""Computes the configuration of the VPN's gateway: the clients, and the Services that each may reach.

The configuration has *grants*, which name namespaces and Services as RBAC rules do, and no addresses. The
gateway's agent looks those up, so a change of a Service costs the leader nothing. An *access* is a set of
grants, which all clients with the same grants share.
"""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import first_of
from orchestra.base.errors import Forbidden
from orchestra.features.vpn.control.records import VpnRecords
from orchestra.features.vpn.control.service_grants import (
    ALL_SERVICES,
    ServiceGrant,
    granted_names,
    simplified,
)
from orchestra.objects.kinds import CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ROLE_BINDING
from orchestra.pb import rbac
from orchestra.pb import vpn_v1_pb2 as pb
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authz.authorizer import CachingAuthorizer
from orchestra.security.auth.model import ORCHESTRA_API_GROUP, Attributes, User
from orchestra.security.auth.rules import binding_subject_keys, user_subject_keys

# The most grants of one user or group, and of all accesses together. It keeps the configuration below 2 MB.
GRANTS_MAX: Final = 10_000
# A longer resourceName cannot name a Service and one of its ports.
_NAME_CHARS_MAX: Final = 140
# After an evaluation, the next one waits for this many times its duration, and for at most the second number.
_PAUSE_FACTOR: Final = 4
_PAUSE_SECONDS_MAX: Final = 2.0

# The grants of an access, or None if there are more than GRANTS_MAX.
Grants = frozenset[ServiceGrant] | None


def _subjects_of(client: pb.Client) -> list[str]:
    """Returns the keys of the owner and of its groups, as /User/NAME and /Group/NAME."""
    return user_subject_keys(User(client.owner, tuple(client.groups)), "")


def _grants_of(client: pb.Client, by_subject: Mapping[str, set[ServiceGrant]]) -> Grants:
    sources = [by_subject[key] for key in _subjects_of(client) if key in by_subject]
    is_superuser = User(client.owner, tuple(client.groups)).is_superuser
    if is_superuser or any(ALL_SERVICES in each for each in sources):
        return frozenset((ALL_SERVICES,))
    if sum(map(len, sources)) > GRANTS_MAX:
        return None
    return simplified(set().union(*sources))


def build_config(cidr: str, clients: Sequence[tuple[pb.Client, Grants]]) -> pb.GatewayConfig:
    """Returns the configuration for these clients.

    The smallest accesses are served first, so that a user with very many grants cannot crowd out the others.
    """
    config = pb.GatewayConfig(cidr=cidr)
    index_of: dict[Grants, int] = {}
    room = GRANTS_MAX
    for client, grants in sorted(clients, key=lambda each: len(each[1] or ())):
        if grants not in index_of:
            index_of[grants] = len(config.accesses)
            access = config.accesses.add()
            if grants is None or len(grants) > room:
                access.is_over_limit = True
            else:
                room -= len(grants)
                for namespace, resource_name in sorted(grants):
                    access.grants.add(namespace=namespace, resource_name=resource_name)
        config.peers.add(
            public_key=client.public_key,
            address=client.address,
            expires_seconds=client.expires_seconds,
            access=index_of[grants],
        )
    return config


class ConfigWatcher:
    """Evaluates the clients again whenever they, the roles or the bindings change, or a client expires.

    It first removes the clients whose owners have lost the right to them.

    `publish` takes the encoded GatewayConfigs of the gateway and its relay by node, or none without clients.
    """

    def __init__(
        self,
        credentials: CredentialCache,
        authorizer: CachingAuthorizer,
        publish: Callable[[Mapping[str, bytes]], None],
    ) -> None:
        self._credentials = credentials
        self._records = VpnRecords(credentials)
        self._authorizer = authorizer
        self._publish = publish
        self._roles_changed = asyncio.Event()

    async def run(self) -> None:
        """Runs until it is cancelled. Raises: ApiError or StoreUnavailable if the roles cannot be read."""
        loop = asyncio.get_running_loop()
        with contextlib.ExitStack() as stack:
            for kind in (CLUSTER_ROLE, CLUSTER_ROLE_BINDING, ROLE, ROLE_BINDING):
                cache = self._authorizer.cache(kind)
                stack.callback(cache.subscribe(lambda old, new: self._roles_changed.set(), replays=False))
            await self._authorizer.catch_up()
            evaluated = None
            while True:
                # A change during the awaits below must lead to another round.
                revision = self._credentials.revision
                have_roles_changed = self._roles_changed.is_set()
                self._roles_changed.clear()
                await self._follow_rights()
                gateway = self._records.gateway()
                clients = [each for each in self._records.clients() if not self._records.why_disabled(each)]
                began = loop.time()
                # Most changes of credentials do not concern the VPN.
                if have_roles_changed or evaluated != (gateway, clients):
                    evaluated = gateway, clients
                    await self._evaluate(gateway, clients)
                await asyncio.sleep(min((loop.time() - began) * _PAUSE_FACTOR, _PAUSE_SECONDS_MAX))
                await self._wait_for_work(revision, clients)

    async def _follow_rights(self) -> None:
        clients = self._records.clients()
        if all(each.depends_on_right == self._has_right(each) for each in clients):
            return
        # Another master may have stored a client, by a binding that these caches do not have yet.
        await self._authorizer.catch_up()
        known = {each.public_key for each in clients}
        await self._records.follow_rights(
            lambda each: self._has_right(each) if each.public_key in known else each.depends_on_right
        )

    def _has_right(self, client: pb.Client) -> bool:
        adding = Attributes("create", ORCHESTRA_API_GROUP, "vpnclients", name=client.name)
        try:
            return self._authorizer.allows(User(client.owner, tuple(client.groups)), adding)
        except Forbidden:
            # The owner has too many roles to evaluate, so the API refuses the owner's calls too.
            return False

    async def _wait_for_work(self, revision: int, clients: Iterable[pb.Client]) -> None:
        expiry = min((each.expires_seconds for each in clients if each.expires_seconds), default=None)
        seconds = None if expiry is None else expiry - self._credentials.now_seconds()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await first_of(self._credentials.wait_for_change(revision), self._roles_changed.wait())

    async def _evaluate(self, gateway: pb.Gateway | None, clients: Sequence[pb.Client]) -> None:
        if gateway is None or not clients:
            self._publish({})
            return
        by_subject = await self._grants_by_subject({key for each in clients for key in _subjects_of(each)})
        evaluated = []
        # Equal sets of grants share one object, which bounds the memory.
        distinct: dict[Grants, Grants] = {}
        for client in clients:
            await yield_if_due()
            grants = _grants_of(client, by_subject)
            evaluated.append((client, distinct.setdefault(grants, grants)))
        config = build_config(gateway.cidr, evaluated)
        config.endpoint_host = gateway.endpoint.rpartition(":")[0]
        configs = {gateway.node: config}
        if gateway.relay:
            configs[gateway.relay] = pb.GatewayConfig(cidr=gateway.cidr, relay_to=gateway.node)
        self._publish({node: each.SerializeToString() for node, each in configs.items()})

    async def _grants_by_subject(self, subjects: Collection[str]) -> dict[str, set[ServiceGrant]]:
        """Returns the grants of these users and groups. It reads each binding and each role only once."""
        authorizer = self._authorizer
        by_subject: dict[str, set[ServiceGrant]] = {}
        names_by_role: dict[tuple[str, str], list[str]] = {}
        bindings: list[rbac.ClusterRoleBinding | rbac.RoleBinding] = [
            *authorizer.cache(CLUSTER_ROLE_BINDING).list(),
            *authorizer.cache(ROLE_BINDING).list(),
        ]
        for binding in bindings:
            await yield_if_due()
            namespace = binding.metadata.namespace
            keys = {key.removeprefix(namespace) for key in binding_subject_keys(binding)}
            bound = [key for key in keys if key in subjects]
            role = authorizer.role_of(binding) if bound else None
            if role is None:
                continue
            role_key = role.metadata.namespace, role.metadata.name
            if role_key not in names_by_role:
                names = granted_names(role.rules)
                names_by_role[role_key] = [each for each in names if len(each) <= _NAME_CHARS_MAX]
            for key in bound:
                await yield_if_due()
                grants = by_subject.setdefault(key, set())
                # One grant beyond the limit is enough to tell that it is exceeded.
                if len(grants) <= GRANTS_MAX:
                    names_to_add = names_by_role[role_key][: GRANTS_MAX + 1]
                    grants.update(ServiceGrant(namespace, name) for name in names_to_add)
        return by_subject
