"""Tracks the kinds of the available aggregated API servers, and caches the metadata of their objects.

An aggregated server stores its objects itself, so the masters' informers do not have them. Its kinds are
refreshed with each check of its availability.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import aclosing
from typing import Final, NamedTuple

from orchestra.aio.backoff import Backoff
from orchestra.apiserver.extension_client import aggregated_server, routine_calls
from orchestra.base.errors import ApiError, Unavailable
from orchestra.base.log import get_logger
from orchestra.control.controllers.aggregation.client import (
    OBJECTS_MAX,
    AggregatedApiClient,
    RemoteKind,
    RemoteObject,
)
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.informers import Handler, latest
from orchestra.objects.aggregation import is_aggregated, is_available, why_unavailable
from orchestra.objects.kinds import API_SERVICE
from orchestra.pb import apiregistration, meta

log = get_logger("controllers.aggregation")

# On an APIService: the namespaced resources of its server. It is absent if the server has none, or has never
# responded. A namespace's deletion waits only for servers that have the annotation. It is stored in the API
# so that a master that restarts during an outage still has it.
NAMESPACED_RESOURCES_ANNOTATION: Final = "orchestra.dev/namespaced-resources"
# The most kinds of one server that are watched, since each watch takes a connection. Objects of further kinds
# are not garbage collected, but they are still deleted with their namespace.
_WATCHED_KINDS_MAX: Final = 64


class NamespaceDeletionResult(NamedTuple):
    """The result of deleting a namespace's objects from the aggregated servers."""

    # The objects that still exist, for example because they have finalizers.
    remaining: dict[RemoteKind, Sequence[RemoteObject]]
    # An error message for each server whose kinds could not be discovered.
    undiscovered: list[str]
    # An error message for each server that failed to list or to delete objects.
    undeleted: list[str]


class AggregatedApis:
    """The kinds and the cached objects of all aggregated servers. `run` keeps the cache current."""

    def __init__(self, context: ControllerContext) -> None:
        self.client = AggregatedApiClient(context.objects.remote)
        self.api_services = context.informers.of(API_SERVICE)
        # The garbage collector sets these three callbacks. This one is called when a cached object is added,
        # changed or deleted.
        self.on_change: Handler = lambda old, new: None
        # Called after all objects of a kind have been listed into the cache.
        self.on_kind_listed: Callable[[RemoteKind], None] = lambda kind: None
        # Called for each object that leaves the cache because its kind is no longer watched.
        self.on_unwatched: Callable[[RemoteObject], None] = lambda obj: None
        self._rng = context.rng
        # The discovered kinds, by the name of the APIService.
        self._kinds: dict[str, tuple[RemoteKind, ...]] = {}
        # The watched version of each kind, by API group and kind name.
        self._watched: dict[tuple[str, str], RemoteKind] = {}
        # For each watched kind, its objects by namespace and name.
        self._caches: dict[RemoteKind, dict[Key, RemoteObject]] = {}
        # The same objects, by the uid of each of their owners.
        self._by_owner: dict[str, dict[tuple[RemoteKind, Key], RemoteObject]] = {}
        # Set when `run` has to choose again which kinds to watch.
        self._kinds_changed = asyncio.Event()
        # The `GROUP/VERSION` of each APIService that has an aggregated server.
        self._group_versions: set[str] = set()
        self.api_services.subscribe(self._api_service_changed)

    def _api_service_changed(
        self, old: apiregistration.APIService | None, new: apiregistration.APIService | None
    ) -> None:
        spec = latest(old, new).spec
        if new is not None and is_aggregated(new):
            self._group_versions.add(f"{spec.group}/{spec.version}")
        else:
            self._group_versions.discard(f"{spec.group}/{spec.version}")
        self._kinds_changed.set()

    async def discover(self, api: apiregistration.APIService) -> Sequence[RemoteKind]:
        """Asks a server for its kinds, and remembers them. Raises: ApiError."""
        kinds = await self.client.kinds(api)
        if self._kinds.get(api.metadata.name) != kinds:
            self._kinds[api.metadata.name] = kinds
            self._kinds_changed.set()
        return kinds

    async def _kinds_of(self, api: apiregistration.APIService) -> Sequence[RemoteKind]:
        if not is_available(api):
            raise Unavailable(why_unavailable(api))
        discovered = self._kinds.get(api.metadata.name)
        # Each kind records the Service and the TLS settings with which it was discovered (`server`). It is
        # outdated if the APIService now has others.
        if discovered is not None and all(each.server == aggregated_server(api) for each in discovered):
            return discovered
        return await self.discover(api)

    def _aggregated_api_services(self) -> list[apiregistration.APIService]:
        """Returns the APIServices that have an aggregated server, a group's preferred version first."""
        found = filter(is_aggregated, self.api_services.list())
        return sorted(found, key=lambda each: (-each.spec.versionPriority, each.metadata.name))

    def serves(self, api_version: str) -> bool:
        """Whether `GROUP/VERSION` belongs to an aggregated server, even if that server is unavailable."""
        return api_version in self._group_versions

    def kind_named(self, group: str, kind: str) -> RemoteKind | None:
        """Returns the watched kind with this group and name, or None if no available server has it."""
        return self._watched.get((group, kind))

    def get(self, kind: RemoteKind, namespace: str, name: str) -> RemoteObject | None:
        """Returns a cached object."""
        return self._caches.get(kind, {}).get((namespace, name))

    def objects(self) -> list[RemoteObject]:
        """Returns all cached objects."""
        return [obj for cache in self._caches.values() for obj in cache.values()]

    def dependents(self, uid: str) -> list[RemoteObject]:
        """Returns the cached objects that have an owner with this uid."""
        return list(self._by_owner.get(uid, {}).values())

    async def fetch_dependents(self, owner: meta.ObjectMeta) -> list[RemoteObject]:
        """Lists an owner's dependents from the available servers, bypassing the cache. Raises: ApiError."""
        found: dict[str, RemoteObject] = {}
        for api in filter(is_available, self._aggregated_api_services()):
            for kind in await self._kinds_of(api):
                if kind.discovery_entry.supports("watch") and (kind.namespaced or not owner.namespace):
                    objects, _resource_version = await self.client.list(kind, owner.namespace)
                    for obj in objects:
                        if any(each.uid == owner.uid for each in obj.metadata.ownerReferences):
                            found.setdefault(obj.metadata.uid, obj)
        return list(found.values())

    async def delete_namespace_content(
        self, namespace: str, *, from_servers_in_namespace: bool
    ) -> NamespaceDeletionResult:
        """Deletes all objects of a namespace from aggregated servers.

        An aggregated server may itself run in the namespace, and stops when the namespace's pods are deleted.
        So before the namespace controller deletes the pods, it passes `from_servers_in_namespace=True`, which
        selects only the servers whose Service is in the namespace. False selects all the other servers.
        """
        result = NamespaceDeletionResult({}, [], [])
        # The group and the plural of each handled resource. Its other versions are skipped.
        seen = set[tuple[str, str]]()
        for api in self._aggregated_api_services():
            is_in_namespace = api.spec.service.namespace == namespace
            if (
                NAMESPACED_RESOURCES_ANNOTATION not in api.metadata.annotations
                or is_in_namespace != from_servers_in_namespace
            ):
                continue
            try:
                kinds = await self._kinds_of(api)
            except ApiError as error:
                result.undiscovered.append(
                    f"{api.spec.group}/{api.spec.version}: {error}: fix its server, or give up its objects "
                    f"with `kubectl delete apiservice {api.metadata.name}`"
                )
                continue
            try:
                for kind in kinds:
                    if kind.namespaced and (kind.group, kind.plural) not in seen:
                        seen.add((kind.group, kind.plural))
                        if left := await self._delete_all_of_kind(kind, namespace):
                            result.remaining[kind] = left
            except ApiError as error:
                result.undeleted.append(f"the APIService {api.metadata.name}: {error}")
        return result

    async def _delete_all_of_kind(self, kind: RemoteKind, namespace: str) -> Sequence[RemoteObject]:
        """Deletes a namespace's objects of one kind, and returns the objects that still exist afterwards."""
        found, _resource_version = await self.client.list(kind, namespace)
        if all(obj.metadata.HasField("deletionTimestamp") for obj in found):
            return found
        if kind.discovery_entry.supports("deletecollection"):
            # The empty name stands for the whole collection.
            await self.client.delete(kind, namespace, "", meta.DeleteOptions(propagationPolicy="Background"))
        else:
            for obj in found:
                await unless_gone(self.client.delete(kind, namespace, obj.metadata.name, delete_options(obj)))
        remaining, _resource_version = await self.client.list(kind, namespace)
        return remaining

    async def run(self) -> None:
        """Watches the kinds of the available servers, until cancelled."""
        tasks: dict[RemoteKind, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            while True:
                self._kinds_changed.clear()
                self._choose_kinds()
                wanted = dict.fromkeys(self._watched.values())
                if ended := [tasks.pop(kind) for kind in list(tasks) if kind not in wanted]:
                    for task in ended:
                        task.cancel()
                    await asyncio.wait(ended)
                for kind in wanted:
                    if kind not in tasks:
                        tasks[kind] = group.create_task(self._list_and_watch(kind))
                await self._kinds_changed.wait()

    def _choose_kinds(self) -> None:
        """Recomputes `_watched`, and forgets the kinds of APIServices that are gone."""
        apis = {api.metadata.name: api for api in self._aggregated_api_services()}
        self._kinds = {name: kinds for name, kinds in self._kinds.items() if name in apis}
        self._watched = {}
        for name, api in apis.items():
            if is_available(api):
                kinds = [each for each in self._kinds.get(name, ()) if each.discovery_entry.supports("watch")]
                for kind in kinds[:_WATCHED_KINDS_MAX]:
                    self._watched.setdefault((kind.group, kind.kind), kind)

    async def _list_and_watch(self, kind: RemoteKind) -> None:
        """Keeps the cache of one kind current until cancelled, like a client-go reflector."""
        cache = self._caches[kind] = {}
        backoff = Backoff(500, 30_000, rng=self._rng)  # In milliseconds.
        has_logged_failure = False
        try:
            while True:
                try:
                    # These requests are background traffic, which neither starts a server that was scaled to
                    # zero nor keeps it running.
                    with routine_calls():
                        resource_version = await self._relist(kind, cache)
                        while True:
                            resource_version = await self._watch(kind, cache, resource_version)
                            backoff.reset()
                            # Avoids a busy loop if the server ends each watch immediately.
                            await asyncio.sleep(1)
                except ApiError as error:
                    write_log = log.debug if has_logged_failure else log.info
                    write_log("cannot watch", kind=kind, why=error)
                    has_logged_failure = True
                await asyncio.sleep(backoff.next_ms() / 1000)
        finally:
            for key, obj in list(cache.items()):
                self._put(kind, key, None)
                self.on_unwatched(obj)
            del self._caches[kind]

    async def _relist(self, kind: RemoteKind, cache: dict[Key, RemoteObject]) -> str:
        """Replaces the cache's content by a new list. Returns the resourceVersion from which to watch."""
        listed, resource_version = await self.client.list(kind)
        # A cached object that is missing from the list maps to None, and is removed.
        fresh: dict[Key, RemoteObject | None] = dict.fromkeys(cache) | {key_of(obj): obj for obj in listed}
        for count, (key, obj) in enumerate(fresh.items()):
            self._apply_change(kind, key, obj)
            if count % 500 == 0:
                await asyncio.sleep(0)  # Lets other tasks run.
        self.on_kind_listed(kind)
        return resource_version

    async def _watch(self, kind: RemoteKind, cache: dict[Key, RemoteObject], resource_version: str) -> str:
        """Applies watch events to the cache until the watch ends. Returns the last resourceVersion."""
        async with aclosing(self.client.watch(kind, resource_version)) as events:
            async for type_, obj in events:
                resource_version = obj.metadata.resourceVersion or resource_version
                if type_ != "BOOKMARK":
                    self._apply_change(kind, key_of(obj), None if type_ == "DELETED" else obj)
                # OBJECTS_MAX limits the memory that one kind's cache can take.
                if len(cache) > OBJECTS_MAX:
                    raise Unavailable(f"the server of {kind} has more than {OBJECTS_MAX} objects")
        return resource_version

    def _apply_change(self, kind: RemoteKind, key: Key, new: RemoteObject | None) -> None:
        """Stores an object's new state, None if it is deleted, and calls `on_change` if the state differs."""
        if (old := self._put(kind, key, new)) == new:
            return
        if old is not None and new is not None and old.metadata.uid != new.metadata.uid:
            # The object was deleted, and a new one has taken its name.
            self.on_change(old, None)
            old = None
        self.on_change(old, new)

    def _put(self, kind: RemoteKind, key: Key, new: RemoteObject | None) -> RemoteObject | None:
        """Updates the cache and the index of owners. Returns the object that was cached before."""
        old = self._caches[kind].pop(key, None)
        if old is not None:
            for uid in {each.uid for each in old.metadata.ownerReferences}:
                del self._by_owner[uid][kind, key]
                if not self._by_owner[uid]:
                    del self._by_owner[uid]
        if new is not None:
            self._caches[kind][key] = new
            for owner in new.metadata.ownerReferences:
                self._by_owner.setdefault(owner.uid, {})[kind, key] = new
        return old
