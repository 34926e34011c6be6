"""The admission plugin that records the scope of each new port and host name. See `objects/exposure`."""

import asyncio
from collections.abc import Collection
from typing import Final

from orchestra.objects import kinds
from orchestra.objects.codec.content import content_of
from orchestra.objects.exposure import defaults, notices
from orchestra.objects.exposure.nodes import NodePlace, place_of
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION, UNRECORDED, ScopeRecord
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE, PUBLIC
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.network.gateways import GROUP as GATEWAY_GROUP
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.pb import core, custom, meta, networking
from orchestra.store.objects.admission.contract import CREATE, UPDATE, Operation, Request
from orchestra.store.objects.admission.lookups import LookupCache, LookupPlugin

_WORKLOADS: Final = {
    (each.api_version, each.kind): each
    for each in (
        kinds.DEPLOYMENT,
        kinds.REPLICA_SET,
        kinds.REPLICATION_CONTROLLER,
        kinds.STATEFUL_SET,
        kinds.DAEMON_SET,
        kinds.JOB,
        kinds.CRON_JOB,
    )
}
_BUILT_IN: Final = (kinds.SERVICE, kinds.INGRESS, kinds.POD, *_WORKLOADS.values())
# A UDPRoute is served by its Gateway's Service.
_ROUTES: Final = ("HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute")
_GATEWAY: Final = "Gateway"
# A pod's controller can have a controller, as a ReplicaSet has its Deployment.
_OWNER_LEVELS: Final = 2
# With more nodes than this, their list is reused for some seconds, so that a write's cost stays bounded.
_FEW_NODES: Final = 32
_NODES_REUSE_SECONDS: Final = 10.0


class ExposureScopes(LookupPlugin[ApiObject]):
    """Maintains SCOPE_ANNOTATION, whatever the client has sent, and warns when something becomes public.

    A pod takes the annotations of its top-level workload. Otherwise a DaemonSet's hostPort would become
    public on each VM that joins, because the pod there is new.
    """

    operations = (CREATE, UPDATE)

    def __init__(self, lookups: LookupCache) -> None:
        super().__init__(lookups)
        self._nodes: dict[str, NodePlace] = {}
        self._nodes_expire_at = 0.0

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        can_expose = kind in _BUILT_IN or (kind.group == GATEWAY_GROUP and kind.kind in (_GATEWAY, *_ROUTES))
        return can_expose and super().wants(kind, operation, subresource)

    async def mutate(self, request: Request[ApiObject]) -> None:
        metadata = request.obj.metadata
        keys = _keys_of(request.obj)
        if not keys and SCOPE_ANNOTATION not in metadata.annotations:
            return
        is_controlled = _workload_owner(metadata) is not None
        if is_controlled and request.kind in _WORKLOADS.values():
            # Its controller copies annotations to it, and its pods do not use them.
            return
        old = request.old
        old_keys = set() if old is None else _keys_of(old)
        record = ScopeRecord.parse("" if old is None else old.metadata.annotations.get(SCOPE_ANNOTATION, ""))
        workload = await self._top_workload(request) if is_controlled and old is None else None
        if workload is not None:
            record = ScopeRecord.parse(workload.annotations.get(SCOPE_ANNOTATION, ""))
            if EXPOSURE in workload.annotations:
                metadata.annotations.setdefault(EXPOSURE, workload.annotations[EXPOSURE])
        else:
            audience = None
            if keys - old_keys:
                await self._read_nodes()
                audience = await self._audience(request)
            record = record.updated(old_keys, keys, audience.scope if audience else UNRECORDED)
        if text := str(record):
            metadata.annotations[SCOPE_ANNOTATION] = text
        else:
            metadata.annotations.pop(SCOPE_ANNOTATION, None)

    async def admit(self, request: Request[ApiObject]) -> None:
        obj = request.obj
        choice = obj.metadata.annotations.get(EXPOSURE, "")
        if choice not in ("", PUBLIC, PRIVATE):
            raise request.forbidden(f'the annotation {EXPOSURE} must be "{PUBLIC}" or "{PRIVATE}"')
        keys = _keys_of(obj)
        if choice or not keys or _workload_owner(obj.metadata) is not None:
            return
        keys -= set() if request.old is None else _keys_of(request.old)
        # `mutate` has just read the nodes.
        audience = await self._audience(request) if keys else None
        if notice := audience and _notice(obj, keys, audience):
            name = f"{request.kind.kind.lower()}/{request.name}"
            request.write_options.warn(
                f"{name} is public: {notice}. "
                f"To prevent that, run `orchestra exposure private -n {request.namespace} {name}`"
            )

    async def _read_nodes(self) -> None:
        now = asyncio.get_running_loop().time()
        if now >= self._nodes_expire_at:
            nodes = await self._lookups.list_uncached(kinds.NODE)
            self._nodes = {node.metadata.name: place_of(node, is_alone=len(nodes) == 1) for node in nodes}
            self._nodes_expire_at = now + _NODES_REUSE_SECONDS if len(nodes) > _FEW_NODES else 0.0

    async def _audience(self, request: Request[ApiObject]) -> notices.Audience | None:
        """Returns None if the cluster has no policy."""
        policy = stored_policy(await self._lookups.get(request, kinds.SERVICE_CIDR, KUBERNETES))
        if policy is None:
            return None
        public = {name: node for name, node in self._nodes.items() if node.is_public}
        return notices.Audience(public, policy, policy.scope_to_record(self._nodes.values()))

    async def _top_workload(self, request: Request[ApiObject]) -> meta.ObjectMeta | None:
        """Returns the metadata of the last workload in a pod's chain of controllers."""
        found = None
        for _ in range(_OWNER_LEVELS):
            reference = _workload_owner(request.obj.metadata if found is None else found)
            if reference is None:
                break
            kind = _WORKLOADS[reference.apiVersion, reference.kind]
            owner = await self._lookups.get_uncached(kind, reference.name, request.namespace)
            if owner is None:
                break
            found = owner.metadata
        return found


def _workload_owner(metadata: meta.ObjectMeta) -> meta.OwnerReference | None:
    controllers = (each for each in metadata.ownerReferences if each.controller)
    return next((each for each in controllers if (each.apiVersion, each.kind) in _WORKLOADS), None)


def _pod_spec(obj: ApiObject) -> core.PodSpec:
    template = obj if isinstance(obj, core.Pod) else template_of(obj)
    assert template is not None
    return template.spec


def _keys_of(obj: ApiObject) -> set[str]:
    if isinstance(obj, core.Service):
        return defaults.keys_of_service(obj)
    if isinstance(obj, networking.Ingress):
        hosts = [rule.host for rule in obj.spec.rules]
        return defaults.keys_of_hosts([*hosts, ""] if obj.spec.HasField("defaultBackend") else hosts)
    if isinstance(obj, custom.CustomObject):
        if obj.kind == _GATEWAY:
            return set()
        # The object has not been validated yet.
        spec = content_of(obj).get("spec")
        names = spec.get("hostnames") if isinstance(spec, dict) else None
        return defaults.keys_of_hosts(map(str, names if isinstance(names, list) else ()))
    return {defaults.HOST_PORTS} if any(defaults.host_ports(_pod_spec(obj))) else set()


def _notice(obj: ApiObject, new_keys: Collection[str], audience: notices.Audience) -> str:
    if isinstance(obj, core.Service):
        return notices.about_service(obj, audience)
    if isinstance(obj, networking.Ingress | custom.CustomObject):
        return notices.about_hosts(new_keys, audience)
    return notices.about_host_ports(_pod_spec(obj), audience)
