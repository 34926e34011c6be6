"""Decides what a pod may see through Docker's socket: what all of its deployers may read at this moment."""

import asyncio
from collections.abc import Sequence
from typing import Final

from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.errors import Forbidden
from orchestra.features.compose.api.deployers import catch_up, current_users, signing_key, verified_deployers
from orchestra.informers import Informers
from orchestra.objects.kinds import POD
from orchestra.objects.pods.isolation import DEPLOYERS, DOCKER_SOCKET
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.security.access.filters.gate import Gate
from orchestra.security.auth.model import Attributes, User

# The gate's epoch announces a lost right. A new right, or an expired credential, is noticed after this long.
_DECISION_SECONDS: Final = 2.0


class SocketRights:
    """The rights of one pod during one call. Call `check` before each use of the other methods."""

    def __init__(self, gate: Gate, informers: Informers, query: agent.ContainerQuery, key: bytes) -> None:
        self._gate = gate
        self._pods = informers.of(POD)
        self._query = query
        self._key = key
        self._users: Sequence[User] = ()
        self._decisions: dict[Attributes, bool] = {}
        # What `_users` and `_decisions` were derived from, and until when they hold.
        self._basis = (-1, "")
        self._valid_until = 0.0

    @classmethod
    async def open(
        cls, gate: Gate, informers: Informers, store: GuardedStore, query: agent.ContainerQuery
    ) -> "SocketRights":
        """Returns checked rights that include every write so far. Raises: ApiError."""
        rights = cls(gate, informers, query, await signing_key(store))
        deployers = verified_deployers(rights._record(), query.namespace, rights._key)
        gate.authorizer.cache_roles()
        await catch_up(gate, deployers)
        rights.check()
        return rights

    def _record(self) -> str:
        query = self._query
        pod = self._pods.get(query.namespace, query.pod)
        if (
            pod is None
            or (pod.metadata.uid, pod.spec.nodeName) != (query.uid, query.node)
            or pod.status.phase in FINISHED
            # The node itself writes a mirror pod's annotations.
            or mirrored_hash(pod)
            or DOCKER_SOCKET not in pod.metadata.annotations
        ):
            raise Forbidden(f'node "{query.node}" runs no pod "{query.pod}" that has Docker\'s socket')
        return pod.metadata.annotations.get(DEPLOYERS, "")

    def check(self) -> None:
        """Raises Forbidden if the pod may see nothing any more."""
        record = self._record()
        now = asyncio.get_running_loop().time()
        if (self._gate.epoch, record) != self._basis or now >= self._valid_until:
            deployers = verified_deployers(record, self._query.namespace, self._key)
            self._users = current_users(self._gate, deployers)
            self._decisions.clear()
            self._basis = (self._gate.epoch, record)
            self._valid_until = now + _DECISION_SECONDS

    def may_list(self, namespace: str) -> bool:
        everywhere = Attributes("list", "", "pods")
        return self._allows(everywhere) or self._allows(everywhere._replace(namespace=namespace))

    def may_read_log(self, namespace: str, pod: str) -> bool:
        return self._allows(Attributes("get", "", "pods", namespace, pod, subresource="log"))

    def may_read_secret(self, namespace: str, name: str) -> bool:
        return self._allows(Attributes("get", "", "secrets", namespace, name))

    def _allows(self, attributes: Attributes) -> bool:
        if attributes not in self._decisions:
            try:
                is_allowed = all(self._gate.authorizer.allows(user, attributes) for user in self._users)
            except Forbidden:
                # The namespace gives a user too many rules to examine, so the user is refused there too.
                is_allowed = False
            self._decisions[attributes] = is_allowed
        return self._decisions[attributes]
