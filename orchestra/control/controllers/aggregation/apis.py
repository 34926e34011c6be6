"""The kinds of the available aggregated servers, and a cache of the metadata of their objects."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing
from typing import Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.controllers.aggregation.client import OBJECTS_MAX, Client, RemoteKind, RemoteObject
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.objects.aggregation import is_aggregated, is_available, why_unavailable
from orchestra.objects.kinds import API_SERVICE
from orchestra.pb import apiregistration, meta
from orchestra.store.informer import Handler, latest
from orchestra.store.objects.extension_client import aggregated_server, routine_calls

log = get_logger("controllers.aggregation")

# This annotation of an APIService names the resources that its server keeps in namespaces. It outlasts the
# server and the leader, and tells whether the deletion of a namespace has to wait for a server that is down.
KEEPS: Final = "orchestra.dev/namespaced-resources"
# Each takes a connection. Of a server with more kinds, the others are only deleted with their namespace.
_WATCHED_MAX: Final = 64


class Emptied(NamedTuple):
    """What is left of a namespace at the aggregated servers, and why some of them could not be asked."""

    left: dict[RemoteKind, Sequence[RemoteObject]]
    undiscovered: list[str]
    undeleted: list[str]


class AggregatedApis:
    """What the leader knows of aggregated servers. Give `run` to a supervisor."""

    def __init__(self, context: ControllerContext) -> None:
        self.client = Client(context.objects.remote)
        self.services = context.informers.of(API_SERVICE)
        # The garbage collector sets these. They tell of an object that has changed, of a kind that has been
        # listed, and of an object whose server is no longer watched.
        self.on_change: Handler = lambda old, new: None
        self.on_kind: Callable[[RemoteKind], None] = lambda kind: None
        self.on_unseen: Callable[[RemoteObject], None] = lambda obj: None
        self._rng = context.objects.rng
        # By the name of the APIService.
        self._kinds: dict[str, tuple[RemoteKind, ...]] = {}
        # One version of each kind, by group and kind.
        self._watched: dict[tuple[str, str], RemoteKind] = {}
        self._caches: dict[RemoteKind, dict[Key, RemoteObject]] = {}
        self._by_owner: dict[str, dict[tuple[RemoteKind, Key], RemoteObject]] = {}
        self._changed = asyncio.Event()
        self._versions: set[str] = set()
        self.services.subscribe(self._service_changed)

    def _service_changed(
        self, old: apiregistration.APIService | None, new: apiregistration.APIService | None
    ) -> None:
        spec = latest(old, new).spec
        if new is not None and is_aggregated(new):
            self._versions.add(f"{spec.group}/{spec.version}")
        else:
            self._versions.discard(f"{spec.group}/{spec.version}")
        self._changed.set()

    async def discover(self, api: apiregistration.APIService) -> Sequence[RemoteKind]:
        """Asks a server for its kinds, and remembers them. Raises: ApiError."""
        kinds = await self.client.kinds(api)
        if self._kinds.get(api.metadata.name) != kinds:
            self._kinds[api.metadata.name] = kinds
            self._changed.set()
        return kinds

    async def _kinds_of(self, api: apiregistration.APIService) -> Sequence[RemoteKind]:
        if not is_available(api):
            raise Unavailable(why_unavailable(api))
        known = self._kinds.get(api.metadata.name)
        if known is not None and all(each.server == aggregated_server(api) for each in known):
            return known
        return await self.discover(api)

    def _aggregated(self) -> list[apiregistration.APIService]:
        """Returns the APIServices that lead to other servers, the preferred version of a group first."""
        found = filter(is_aggregated, self.services.list())
        return sorted(found, key=lambda each: (-each.spec.versionPriority, each.metadata.name))

    def serves(self, api_version: str) -> bool:
        """Whether a version of a group belongs to an aggregated server, be that available or not."""
        return api_version in self._versions

    def kind_named(self, group: str, kind: str) -> RemoteKind | None:
        """Returns the kind of an owner, if a server that is available has it."""
        return self._watched.get((group, kind))

    def get(self, kind: RemoteKind, namespace: str, name: str) -> RemoteObject | None:
        """Returns a cached object."""
        return self._caches.get(kind, {}).get((namespace, name))

    def objects(self) -> list[RemoteObject]:
        """Returns all cached objects."""
        return [obj for cache in self._caches.values() for obj in cache.values()]

    def dependents(self, uid: str) -> list[RemoteObject]:
        """Returns the cached objects that have this owner."""
        return list(self._by_owner.get(uid, {}).values())

    async def dependents_now(self, owner: meta.ObjectMeta) -> list[RemoteObject]:
        """Asks the available servers for the dependents of an owner. Raises: ApiError."""
        found: dict[str, RemoteObject] = {}
        for api in filter(is_available, self._aggregated()):
            for kind in await self._kinds_of(api):
                if kind.listed.supports("watch") and (kind.namespaced or not owner.namespace):
                    for obj in (await self.client.list(kind, owner.namespace))[0]:
                        if any(each.uid == owner.uid for each in obj.metadata.ownerReferences):
                            found.setdefault(obj.metadata.uid, obj)
        return list(found.values())

    async def empty(self, namespace: str, *, of_own_servers: bool) -> Emptied:
        """Deletes a namespace's objects at the servers that run in it, or else at all others."""
        result = Emptied({}, [], [])
        seen = set[tuple[str, str]]()
        for api in self._aggregated():
            if (
                KEEPS not in api.metadata.annotations
                or (api.spec.service.namespace == namespace) != of_own_servers
            ):
                continue
            try:
                kinds = await self._kinds_of(api)
            except ApiError as error:
                result.undiscovered.append(
                    f"{api.spec.group}/{api.spec.version}: {error}: mend its server, or give up its objects "
                    f"with `kubectl delete apiservice {api.metadata.name}`"
                )
                continue
            try:
                for kind in kinds:
                    if kind.namespaced and (kind.group, kind.plural) not in seen:
                        seen.add((kind.group, kind.plural))
                        if left := await self._empty_kind(kind, namespace):
                            result.left[kind] = left
            except ApiError as error:
                result.undeleted.append(f"the APIService {api.metadata.name}: {error}")
        return result

    async def _empty_kind(self, kind: RemoteKind, namespace: str) -> Sequence[RemoteObject]:
        found, _ = await self.client.list(kind, namespace)
        if all(obj.metadata.HasField("deletionTimestamp") for obj in found):
            return found
        if kind.listed.supports("deletecollection"):
            await self.client.delete(kind, namespace, "", meta.DeleteOptions(propagationPolicy="Background"))
        else:
            for obj in found:
                await unless_gone(self.client.delete(kind, namespace, obj.metadata.name, delete_options(obj)))
        return (await self.client.list(kind, namespace))[0]

    async def run(self) -> None:
        """Watches the kinds of the available servers, until cancelled."""
        tasks: dict[RemoteKind, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                self._changed.clear()
                self._choose_kinds()
                wanted = dict.fromkeys(self._watched.values())
                if ended := [tasks.pop(kind) for kind in list(tasks) if kind not in wanted]:
                    for task in ended:
                        task.cancel()
                    await asyncio.wait(ended)
                for kind in wanted:
                    if kind not in tasks:
                        tasks[kind] = group.create_task(self._follow(kind))
                await self._changed.wait()

    def _choose_kinds(self) -> None:
        apis = {api.metadata.name: api for api in self._aggregated()}
        self._kinds = {name: kinds for name, kinds in self._kinds.items() if name in apis}
        self._watched = {}
        for name, api in apis.items():
            kinds = [each for each in self._kinds.get(name, ()) if each.listed.supports("watch")]
            for kind in kinds[:_WATCHED_MAX] if is_available(api) else ():
                self._watched.setdefault((kind.group, kind.kind), kind)

    async def _follow(self, kind: RemoteKind) -> None:
        cache = self._caches[kind] = {}
        backoff = Backoff(500, 30_000, rng=self._rng)
        has_warned = False
        try:
            while True:
                try:
                    with routine_calls():
                        version = await self._fill(kind, cache)
                        while True:
                            version = await self._watch(kind, cache, version)
                            backoff.reset()
                            await asyncio.sleep(1)
                except ApiError as error:
                    (log.debug if has_warned else log.info)("cannot watch", kind=kind, why=error)
                    has_warned = True
                await asyncio.sleep(backoff.next_ms() / 1000)
        finally:
            for key, obj in list(cache.items()):
                self._put(kind, key, None)
                self.on_unseen(obj)
            del self._caches[kind]

    async def _fill(self, kind: RemoteKind, cache: dict[Key, RemoteObject]) -> str:
        listed, version = await self.client.list(kind)
        fresh: dict[Key, RemoteObject | None] = dict.fromkeys(cache) | {key_of(obj): obj for obj in listed}
        for count, (key, obj) in enumerate(fresh.items()):
            self._change(kind, key, obj)
            if count % 500 == 0:
                await asyncio.sleep(0)
        self.on_kind(kind)
        return version

    async def _watch(self, kind: RemoteKind, cache: dict[Key, RemoteObject], version: str) -> str:
        async with aclosing(self.client.watch(kind, version)) as events:
            async for type_, obj in events:
                version = obj.metadata.resourceVersion or version
                if type_ != "BOOKMARK":
                    self._change(kind, key_of(obj), None if type_ == "DELETED" else obj)
                if len(cache) > OBJECTS_MAX:
                    raise Unavailable(f"the server of {kind} has more than {OBJECTS_MAX} objects")
        return version

    def _change(self, kind: RemoteKind, key: Key, new: RemoteObject | None) -> None:
        if (old := self._put(kind, key, new)) == new:
            return
        if old is not None and new is not None and old.metadata.uid != new.metadata.uid:
            self.on_change(old, None)
            old = None
        self.on_change(old, new)

    def _put(self, kind: RemoteKind, key: Key, new: RemoteObject | None) -> RemoteObject | None:
        """Changes the cache and the index, and returns what was there."""
        old = self._caches[kind].pop(key, None)
        for uid in {each.uid for each in old.metadata.ownerReferences} if old is not None else ():
            del self._by_owner[uid][kind, key]
            if not self._by_owner[uid]:
                del self._by_owner[uid]
        if new is not None:
            self._caches[kind][key] = new
            for owner in new.metadata.ownerReferences:
                self._by_owner.setdefault(owner.uid, {})[kind, key] = new
        return old
