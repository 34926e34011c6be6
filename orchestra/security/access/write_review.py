"""Checks of a write that depend on its caller: no escalation, bounded counts, and warnings."""

import asyncio
from collections.abc import Sequence
from ipaddress import ip_address
from itertools import islice
from time import perf_counter
from typing import Final

from orchestra.base.errors import Forbidden, forbidden, not_found
from orchestra.objects.codec import to_manifest
from orchestra.objects.kinds import (
    BY_NAME,
    CERTIFICATE_SIGNING_REQUEST,
    CLUSTER_ROLE,
    CLUSTER_ROLE_BINDING,
    CLUSTER_TRUST_BUNDLE,
    NAMESPACE,
    POD,
    ROLE,
    ROLE_BINDING,
    SECRET,
    SERVICE,
    SERVICE_CIDR,
    ApiObject,
    Kind,
)
from orchestra.objects.network.cluster_ips import addresses_of
from orchestra.objects.network.ranges import joined, service_networks
from orchestra.objects.pods.security_levels import LABEL_PREFIX, level_of, violations
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import rbac
from orchestra.security.access.audit import REQUEST
from orchestra.security.access.calls import CALLER
from orchestra.security.access.gate import Gate
from orchestra.security.access.signing import require_for_signer, review_request
from orchestra.security.auth.model import EVERYTHING, Attributes, User
from orchestra.security.auth.rules import allows, rights_of
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import Range

# The single rights that one role of somebody who is no cluster-admin may have. `admin` has about 400.
_RIGHTS_MAX: Final = 5000
_SHOWN_MAX: Final = 10
_TURN_SECONDS: Final = 0.002


class WriteReview:
    """The Review of the API's ObjectStore. Controllers write past it."""

    def __init__(self, gate: Gate, store: Store) -> None:
        self._gate = gate
        self._store = store

    async def __call__(self, kind: Kind, new: ApiObject, old: ApiObject | None) -> None:
        caller, metadata = CALLER.get(), new.metadata
        user = caller.user
        if self._gate.audit.level == REQUEST and kind is not SECRET:
            caller.annotate("requestObject", to_manifest(new))
        if not user.is_superuser:
            if old is None:
                # An apply has only asked for the right to patch.
                await caller.require(Attributes("create", kind.group, kind.plural, metadata.namespace))
            await self._check_count(user, kind, new, old)
            if kind in (ROLE, CLUSTER_ROLE):
                await self._check_role(user, kind, new, old)
            elif kind in (ROLE_BINDING, CLUSTER_ROLE_BINDING):
                await self._check_binding(user, kind, new)
            elif kind is CLUSTER_TRUST_BUNDLE and new.spec.signerName:
                await require_for_signer("attest", new.spec.signerName)
        if kind is CERTIFICATE_SIGNING_REQUEST and (why := await review_request(new, old)):
            raise _forbidden(kind, new, why)
        await self._warn(kind, new, old)
        if kind is SERVICE:
            await self._warn_of_addresses(new, old)

    async def _warn_of_addresses(self, new: ApiObject, old: ApiObject | None) -> None:
        for address in (each for each in addresses_of(new) if each not in addresses_of(old)):
            cidrs = self._gate.policy.cache(SERVICE_CIDR)
            await cidrs.wait_revision(self._store.revision)
            networks = service_networks(cidrs.list())
            if networks and not any(ip_address(address) in each for each in networks):
                CALLER.get().warn(
                    f"the cluster IP {address} is outside of the service range {joined(networks)}: "
                    "it hides any machine with that address from pods and nodes"
                )

    async def _check_count(self, user: User, kind: Kind, new: ApiObject, old: ApiObject | None) -> None:
        limit, wrong = self._gate.limits.objects, ""
        if not limit:
            return
        if kind.scalable and new.spec.replicas > max(limit, 0 if old is None else old.spec.replicas):
            wrong = f"it asks for more than {limit} replicas"
        elif old is None:
            prefix = kind.key(new.metadata.namespace, "").encode()
            found = await self._store.range(
                Range(prefix, prefix_end(prefix), count_only=True, serializable=True)
            )
            if found.count >= limit:
                wrong = f"there are already {limit} {kind.plural}{' in this namespace' * kind.namespaced}"
        if wrong and not await self._gate.allows(user, EVERYTHING):
            raise _forbidden(
                kind, new, f"exceeded quota: {wrong}, the limit of the master's --caller-objects"
            )

    async def _check_role(self, user: User, kind: Kind, new: ApiObject, old: ApiObject | None) -> None:
        if await self._gate.allows(
            user, Attributes("escalate", kind.group, kind.plural, new.metadata.namespace, new.metadata.name)
        ):
            return
        if kind is CLUSTER_ROLE and any(
            each is not None and each.HasField("aggregationRule") for each in (new, old)
        ):
            raise _forbidden(kind, new, "must have cluster-admin privileges to use the aggregationRule")
        await self._check_held(user, kind, new, new.rules)

    async def _check_binding(self, user: User, kind: Kind, new: ApiObject) -> None:
        roles, name = BY_NAME[new.roleRef.kind], new.roleRef.name
        # A denial also brings the caches up to date, for the role below.
        if await self._gate.allows(
            user, Attributes("bind", roles.group, roles.plural, new.metadata.namespace, name)
        ):
            return
        role = self._gate.policy.role_of(new)
        if role is None:
            raise not_found(roles.resource, name)
        await self._check_held(user, kind, new, role.rules)

    async def _check_held(
        self, user: User, kind: Kind, new: ApiObject, rules: Sequence[rbac.PolicyRule]
    ) -> None:
        granted = list(islice(rights_of(rules), _RIGHTS_MAX + 1))
        if len(granted) > _RIGHTS_MAX:
            raise _forbidden(kind, new, f"it grants more than {_RIGHTS_MAX} single rights: split the role")
        held = list(self._gate.policy.rules_of(user, new.metadata.namespace))
        missing, turn_ends = [], 0.0
        for right in granted:
            if not allows(held, right):
                missing.append(_words(right))
            if len(missing) > _SHOWN_MAX:
                break
            if (now := perf_counter()) > turn_ends:
                turn_ends = now + _TURN_SECONDS
                await asyncio.sleep(0)
        if missing:
            shown = ", ".join(missing[:_SHOWN_MAX]) + ", …" * (len(missing) > _SHOWN_MAX)
            raise _forbidden(
                kind,
                new,
                f'user "{user.name}" is attempting to grant RBAC permissions not currently held: {shown}',
            )

    async def _warn(self, kind: Kind, new: ApiObject, old: ApiObject | None) -> None:
        pod = new if kind is POD else strategy_of(kind).pod_template(new)
        if pod is None or (kind is POD and old is not None and old.spec == new.spec):
            return
        namespaces = self._gate.policy.cache(NAMESPACE)
        await namespaces.wait_revision(1)
        if (namespace := namespaces.get("", new.metadata.namespace)) is None:
            return
        if wrong := violations(pod, level_of(namespace.metadata.labels, "warn")):
            CALLER.get().warn(f"would violate {wrong}")
        if wrong := violations(pod, level_of(namespace.metadata.labels, "audit")):
            CALLER.get().annotate(
                "annotations", {f"{LABEL_PREFIX}audit-violations": f"would violate {wrong}"}
            )


def _words(right: Attributes) -> str:
    resource = ".".join(filter(None, (right.resource, right.group)))
    return " ".join(
        filter(
            None, (right.verb, right.path, "/".join(filter(None, (resource, right.subresource))), right.name)
        )
    )


def _forbidden(kind: Kind, obj: ApiObject, why: str) -> Forbidden:
    name = obj.metadata.name
    return forbidden(kind.resource, name, why)
