"""The admission plugin that records the scope of each new port and host name. See `objects/exposure`."""

from collections.abc import Collection, Sequence
from typing import Any, Final

from orchestra.apiserver.admission.contract import CREATE, DELETE, UPDATE, Operation, Request
from orchestra.apiserver.admission.lookups import LookupCache, LookupPlugin, NodeSummary
from orchestra.apiserver.admission.plugins.exposure_memories import ExposureMemories
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.options import WriteOptions
from orchestra.objects import kinds
from orchestra.objects.exposure import notices
from orchestra.objects.exposure.defaults import of_host
from orchestra.objects.exposure.memory import OTHER_KEYS, Memory, remembered_scope
from orchestra.objects.exposure.nodes import NodePlace, place_of
from orchestra.objects.exposure.policy import Policy, stored_policy
from orchestra.objects.exposure.scopes import (
    LONE,
    SCOPE_ANNOTATION,
    UNRECORDED,
    ScopeRecord,
    narrower,
    resolved,
    sites_scope,
)
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE, PUBLIC, Verdict, decide
from orchestra.objects.generic.exposed import (
    WORKLOADS,
    can_expose,
    has_hosts,
    has_unknown_ports,
    keys_of,
    pod_spec,
    routes_of,
    workload_owner,
)
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.network.gateways import MANAGED_BY, MANAGER
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.objects.own_names import RESTORER
from orchestra.objects.pods.static_pods import MIRROR
from orchestra.pb import core, meta

# A pod's controller can have a controller, as a ReplicaSet has its Deployment.
_OWNER_LEVELS: Final = 2


class ExposureScopes(LookupPlugin[ApiObject]):
    """Maintains SCOPE_ANNOTATION and the memories of deleted objects, and warns of what becomes public.

    A pod takes the annotations of its top-level workload. Otherwise a DaemonSet's hostPort would become
    public on each VM that joins, because the pod there is new.
    """

    operations = (CREATE, UPDATE, DELETE)

    def __init__(self, lookups: LookupCache, store: GuardedStore) -> None:
        super().__init__(lookups)
        self._memories = ExposureMemories(store)
        self._nodes = NodeSummary(lookups, _places_of)

    def wants(self, kind: Kind, operation: Operation, subresource: str) -> bool:
        return can_expose(kind) and super().wants(kind, operation, subresource)

    async def mutate(self, request: Request[ApiObject]) -> None:
        if request.operation is DELETE:
            return
        metadata = request.obj.metadata
        keys = keys_of(request.obj)
        old_keys = set() if request.old is None else keys_of(request.old)
        memory = Memory()
        if _may_return(request, keys - old_keys):
            memory = (await self._memories.recall(request)).with_overflow(
                await self._memories.overflow(request)
            )
        if memory.is_private and not (metadata.annotations.get(EXPOSURE) or has_unknown_ports(request.obj)):
            metadata.annotations[EXPOSURE] = PRIVATE
            _warn(request, "is private, like an object that was deleted before it", "undo that", "default")
        if not keys and SCOPE_ANNOTATION not in metadata.annotations:
            return
        is_controlled = workload_owner(metadata) is not None
        if is_controlled and request.kind in WORKLOADS.values():
            # Its controller copies annotations to it, and its pods do not use them.
            return
        workload = await self._top_workload(request) if is_controlled and request.old is None else None
        if workload is not None:
            record = _record_of(workload)
            if EXPOSURE in workload.annotations:
                metadata.annotations.setdefault(EXPOSURE, workload.annotations[EXPOSURE])
        else:
            record = await self._new_record(request, old_keys, keys, memory)
        if text := str(record):
            metadata.annotations[SCOPE_ANNOTATION] = text
        else:
            metadata.annotations.pop(SCOPE_ANNOTATION, None)

    async def _new_record(
        self, request: Request[ApiObject], old_keys: set[str], keys: set[str], memory: Memory
    ) -> ScopeRecord:
        """Gives new keys the cluster's scope, unless a memory or the client's own annotation is narrower."""
        metadata = request.obj.metadata
        stored = ScopeRecord.parse("") if request.old is None else _record_of(request.old.metadata)
        has_claim = bool(metadata.annotations.get(SCOPE_ANNOTATION)) and (
            request.old is None or _record_of(metadata) != stored
        )
        new_keys = keys - old_keys
        if new_keys:
            await self._nodes.read()
        audience = await self._audience(request) if new_keys or has_claim else None
        if audience is None:
            return stored.updated(old_keys, keys, UNRECORDED)
        default_scope = audience.policy.default_scope
        is_named_route = has_hosts(request.obj) and _is_remembered(request)
        others = await self._memories.of_namespace(request.namespace) if new_keys and is_named_route else ()
        limits = {key: remembered_scope(key, memory, others) if key in new_keys else LONE for key in keys}
        if isinstance(request.obj, core.Service) and new_keys:
            limit = await self._limit_of_ports(request, old_keys, audience)
            limits = {key: narrower(each, limit) for key, each in limits.items()}
        record = stored.updated(old_keys, keys, audience.scope).narrowed(limits, default_scope)
        if has_claim:
            claim = _record_of(metadata)
            record = record.narrowed({key: claim.scope_of(key) for key in keys}, default_scope)
        return record

    async def _limit_of_ports(
        self, request: Request[ApiObject], old_keys: set[str], audience: notices.Audience
    ) -> str:
        """Returns the widest scope for a Service's new ports, which must not publish what was at home."""
        old = request.old
        limit = LONE
        if old is not None and old_keys:
            limit = resolved(_record_of(old.metadata).first, audience.policy.default_scope)
        if audience.nodes and audience.home_sites and await self._belongs_to_home(request, audience):
            return narrower(limit, sites_scope(audience.home_sites))
        return limit

    async def _belongs_to_home(self, request: Request[ApiObject], audience: notices.Audience) -> bool:
        """Whether a Service is older than the public nodes, or an Ingress leads a private name to it."""
        if request.obj.metadata.labels.get(MANAGED_BY) == MANAGER:
            # The proxy behind it decides for each name.
            return False
        places = audience.nodes.values()
        joined_seconds = min(place.joined_seconds for place in places)
        if request.old is not None and request.old.metadata.creationTimestamp.seconds < joined_seconds:
            return True
        verdicts = (
            decide(route.exposure, of_host(route.host), place, audience.policy)
            for ingress in await self._lookups.list_uncached(kinds.INGRESS, request.namespace)
            for route in routes_of(ingress)
            if route.service == request.name
            for place in places
        )
        return Verdict.PRIVATE in verdicts

    async def admit(self, request: Request[ApiObject]) -> None:
        if _is_remembered(request):
            await self._update_memory(request)
        if request.operation is DELETE:
            return
        obj = request.obj
        choice = obj.metadata.annotations.get(EXPOSURE, "")
        if choice not in ("", PUBLIC, PRIVATE):
            raise request.forbidden(f'the annotation {EXPOSURE} must be "{PUBLIC}" or "{PRIVATE}"')
        _refuse_futile_choice(request)
        keys = keys_of(obj)
        if choice or not keys or workload_owner(obj.metadata) is not None:
            return
        keys -= set() if request.old is None else keys_of(request.old)
        # `mutate` has just read the nodes.
        audience = await self._audience(request) if keys else None
        if audience is None:
            return
        record = _record_of(obj.metadata)
        for scope in sorted({record.scope_of(key) for key in keys}):
            group = [key for key in keys if record.scope_of(key) == scope]
            if notice := _notice(obj, group, audience._replace(scope=scope)):
                _warn(request, notice, "prevent that", PRIVATE)
            elif _notice(obj, group, audience):
                _warn(request, "belongs to the home, and stays off the public nodes", "publish it", PUBLIC)

    async def _update_memory(self, request: Request[ApiObject]) -> None:
        """Remembers what the write removes, and forgets what it brings back."""
        old = request.old
        keys = set() if request.removes else _memory_keys(request.obj)
        old_keys = set() if old is None else _memory_keys(old)
        choice = "" if old is None else old.metadata.annotations.get(EXPOSURE, "")
        # The memory of pods with generated names is for all of them.
        returns = _may_return(request, keys - old_keys) and not request.obj.metadata.generateName
        if not (returns or old_keys - keys or (request.removes and choice)):
            return
        before = after = await self._memories.recall(request)
        if returns:
            after = after.without_returned(keys - old_keys)
        policy = await self._policy(request) if old is not None else None
        if old is not None and policy is not None:
            record = _record_of(old.metadata)
            after = after.with_lost(
                {
                    key: LONE if choice == PUBLIC else resolved(record.scope_of(key), policy.default_scope)
                    for key in old_keys - keys
                }
            )
        if request.removes:
            after = after._replace(is_private=choice not in ("", PUBLIC))
        await self._memories.replace(request, before, after)

    async def _policy(self, request: Request[ApiObject]) -> Policy | None:
        return stored_policy(await self._lookups.get(request, kinds.SERVICE_CIDR, KUBERNETES))

    async def _audience(self, request: Request[ApiObject]) -> notices.Audience | None:
        """Returns None if the cluster has no policy."""
        policy = await self._policy(request)
        if policy is None:
            return None
        nodes = self._nodes.latest
        public = {name: node for name, node in nodes.items() if node.is_public}
        home_sites = frozenset(site for node in nodes.values() if not node.is_public for site in node.sites)
        return notices.Audience(public, policy, policy.scope_to_record(nodes.values()), home_sites)

    async def _top_workload(self, request: Request[ApiObject]) -> meta.ObjectMeta | None:
        """Returns the metadata of the last workload in a pod's chain of controllers."""
        found = None
        for _ in range(_OWNER_LEVELS):
            reference = workload_owner(request.obj.metadata if found is None else found)
            if reference is None:
                break
            kind = WORKLOADS[reference.apiVersion, reference.kind]
            owner = await self._lookups.get_uncached(kind, reference.name, request.namespace)
            if owner is None:
                break
            found = owner.metadata
        return found


def keep_private(
    kind: Kind, new: ApiObject, old: ApiObject, options: WriteOptions, patch: Any = None
) -> None:
    """Puts `private` back into an object that a client's update or parsed `patch` would open in passing.

    `kubectl replace`, `rollout undo` and Helm replace all annotations at once. Only another choice in an
    update, or a patch that names the annotation, is the owner's decision.
    """
    if old.metadata.annotations.get(EXPOSURE) != PRIVATE or not (options.manager and can_expose(kind)):
        return
    choice = new.metadata.annotations.get(EXPOSURE)
    if choice != PRIVATE and not (choice if patch is None else _names_choice(patch)):
        new.metadata.annotations[EXPOSURE] = PRIVATE
        options.warn(
            _warning(kind, old.metadata.namespace, old.metadata.name, "stays private", "undo that", "default")
        )


def _names_choice(patch: Any) -> bool:
    """Whether a patch, which has been applied without error, names the annotation itself."""
    if isinstance(patch, list):
        path = "/metadata/annotations/" + EXPOSURE.replace("/", "~1")
        return any(each.get("path") == path and each.get("op") != "test" for each in patch)
    return EXPOSURE in ((patch.get("metadata") or {}).get("annotations") or ())


def _places_of(nodes: Sequence[core.Node]) -> dict[str, NodePlace]:
    return {node.metadata.name: place_of(node, is_alone=len(nodes) == 1) for node in nodes}


def _warn(request: Request[ApiObject], statement: str, purpose: str, subcommand: str) -> None:
    text = _warning(request.kind, request.namespace, request.name, statement, purpose, subcommand)
    request.warn_if_stored(text)


def _warning(kind: Kind, namespace: str, name: str, statement: str, purpose: str, subcommand: str) -> str:
    name = f"{kind.kind.lower()}/{name}"
    return f"{name} {statement}. To {purpose}, run `orchestra exposure {subcommand} -n {namespace} {name}`"


def _refuse_futile_choice(request: Request[ApiObject]) -> None:
    """Refuses `private` where it would close nothing. What is stored stays valid, also in a restore."""

    def is_futile(obj: ApiObject) -> bool:
        if not has_unknown_ports(obj):
            return False
        return any(
            each.metadata.annotations.get(EXPOSURE) == PRIVATE for each in (obj, template_of(obj) or obj)
        )

    is_by_user = request.write_options.manager not in ("", RESTORER) and _is_remembered(request)
    if is_by_user and is_futile(request.obj) and not (request.old is not None and is_futile(request.old)):
        raise request.forbidden(
            f"{EXPOSURE}: {PRIVATE} closes only the declared ports of a pod with hostNetwork, and this one "
            "has none: list them in the containers' `ports`, or remove hostNetwork"
        )


def _record_of(metadata: meta.ObjectMeta) -> ScopeRecord:
    return ScopeRecord.parse(metadata.annotations.get(SCOPE_ANNOTATION, ""))


def _is_remembered(request: Request[ApiObject]) -> bool:
    """Whether an object has a memory. That of a controlled pod or workload is its top-level workload's."""
    metadata = request.obj.metadata
    if request.kind is kinds.POD or request.kind in WORKLOADS.values():
        return workload_owner(metadata) is None and MIRROR not in metadata.annotations
    # The Ingress for a certificate challenge has a generated name, and must not stay where its host once was.
    return not metadata.generateName


def _may_return(request: Request[ApiObject], new_keys: Collection[str]) -> bool:
    """Whether a write may bring back something that is remembered. Most pods are created without a read."""
    is_new = request.old is None and request.kind is not kinds.POD
    return (is_new or bool(new_keys)) and _is_remembered(request)


def _memory_keys(obj: ApiObject) -> set[str]:
    """Returns an object's keys in its memory, where a Service of another type is still the same."""
    keys = keys_of(obj)
    return keys if has_hosts(obj) or not keys else {OTHER_KEYS}


def _notice(obj: ApiObject, new_keys: Collection[str], audience: notices.Audience) -> str:
    if isinstance(obj, core.Service):
        return notices.about_service(obj, audience)
    if has_hosts(obj):
        return notices.about_hosts(new_keys, audience)
    return notices.about_host_ports(pod_spec(obj), audience)
