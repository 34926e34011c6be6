"""The table of the REST API: a route for each resource and subresource, and a handler for each other path."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import Watches
from orchestra.api.rest.aggregation.services import Aggregator
from orchestra.api.rest.calls import Call, Handler, Route
from orchestra.api.rest.reading import Reading
from orchestra.api.rest.watching import Watching
from orchestra.api.rest.writing import Writing
from orchestra.base.errors import BadRequest, Invalid
from orchestra.objects.kinds import NAMESPACE, POD, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import autoscaling, core, policy
from orchestra.store.objects import ObjectStore


class Page(NamedTuple):
    """What answers a GET of a path that is no resource. A public one needs no credentials."""

    handler: Handler
    is_public: bool = False
    # Every user may ask for it, because its handler checks the rights itself.
    checks_rights: bool = False
    is_stream: bool = False


class Routes:
    """Finds the route of a request. The routes of stored kinds follow the registry; others are added.

    A kind's routes are made when they are first needed, because that loads the kind's modules.
    """

    def __init__(self, objects: ObjectStore, watches: Watches, aggregator: Aggregator) -> None:
        self.aggregator = aggregator
        self.kinds = objects.kinds
        self.defined = objects.defined
        self._reading = Reading(objects)
        self._writing = Writing(objects)
        self._watching = Watching(watches, objects.clock)
        self._added: dict[tuple[str, str], Route] = {}
        self._made: dict[Kind, dict[Resource, Mapping[str, Route]]] = {}
        self.kinds.follow(self._forget)
        self._pages: dict[str, Page] = {}
        binding = {"create": self._writing.bind}
        self.add(
            Route("v1", "bindings", "Binding", lambda: core.Binding, True, binding),
            Route("v1", "pods/binding", "Binding", lambda: core.Binding, True, binding),
        )

    def add(self, *routes: Route) -> None:
        """Adds routes that do not follow from a stored kind, such as `pods/log` or `tokenreviews`."""
        self._added.update(((route.api_version, route.name), route) for route in routes)

    def add_page(self, path: str, handler: Handler, **traits: bool) -> None:
        """Adds a Page. If the path ends with "/*", it answers everything below it."""
        self._pages[path] = Page(handler, **traits)

    def find(self, group: str, version: str, plural: str, subresource: str) -> Route | None:
        """Returns the route of a resource or a subresource, or None if the server has none."""
        resource = self.kinds.find(group, version, plural)
        route = None if resource is None else self._of(resource).get(subresource)
        name = f"{plural}/{subresource}" if subresource else plural
        return route or self._added.get((f"{group}/{version}" if group else version, name))

    def page(self, path: str) -> Page | None:
        """Returns what answers a path, or None if nothing does."""
        path = path.rstrip("/") or "/"
        below = (
            page for start, page in self._pages.items() if start[-1] == "*" and path.startswith(start[:-1])
        )
        return self._pages.get(path) or next(below, None)

    def paths(self) -> list[str]:
        """Returns the paths that have a handler of their own."""
        return [path for path in self._pages if path != "/" and path[-1] != "*"]

    async def all(self, group: str | None = None) -> Sequence[Route]:
        """Returns every route, or those of a group. Other tasks run between the kinds that have to load."""
        made: list[Route] = []
        for resource in self.kinds.resources(group):
            if resource.stored not in self._made:
                await asyncio.sleep(0)
            if resource.stored in self.kinds:
                made += self._of(resource).values()
        added = self._added.values()
        return (*made, *(each for each in added if group in (None, each.api_version.rpartition("/")[0])))

    def _forget(self, kind: Kind) -> None:
        self._made.pop(kind, None)

    def _of(self, resource: Resource) -> Mapping[str, Route]:
        forms = self._made.setdefault(resource.stored, {})
        found = forms.get(resource)
        if found is None:
            found = forms[resource] = {route.name.partition("/")[2]: route for route in self._make(resource)}
        return found

    async def _by_newest(self, write: Handler, call: Call) -> HttpResponse | None:
        """Runs a write of a custom object, and again if it was refused by a schema that is outdated."""
        try:
            return await write(call)
        except (BadRequest, Invalid):
            await self.defined.catch_up()
            target = call.target
            route = self.find(target.group, target.version, target.plural, target.subresource)
            if route is None or route.resource is call.resource or route.namespaced != call.route.namespaced:
                raise
        call.route = route
        return await write(call)

    def _make(self, resource: Resource) -> Iterator[Route]:
        reading = self._reading
        writing = self._writing
        kind = resource.stored
        version = resource.api_version
        namespaced = resource.namespaced

        def whole(name: str, handlers: Mapping[str, Handler]) -> Route:
            return Route(
                version, name, resource.kind, lambda: resource.message, namespaced, handlers, "", resource
            )

        verbs: dict[str, Handler] = {
            "create": writing.create,
            "delete": writing.delete,
            "deletecollection": writing.delete_collection,
            "get": reading.get,
            "list": reading.list,
            "patch": writing.patch,
            "update": writing.update,
            "watch": self._watching.watch,
        }
        if not kind.is_built_in:
            verbs |= {verb: partial(self._by_newest, verbs[verb]) for verb in ("create", "patch", "update")}
        served = [verb for verb in resource.verbs if (kind, verb) != (NAMESPACE, "deletecollection")]
        yield whole(resource.plural, {verb: verbs[verb] for verb in served})
        for part in (*["status"] * resource.has_status, *strategy_of(kind).subresources):
            served = ["update"] if part == "finalize" else ["get", "patch", "update"]
            yield whole(f"{resource.plural}/{part}", {verb: verbs[verb] for verb in served})
        if resource.scalable:
            scale = {"get": writing.get_scale, "patch": writing.patch_scale, "update": writing.update_scale}
            name = f"{resource.plural}/scale"
            yield Route(
                version,
                name,
                "Scale",
                lambda: autoscaling.Scale,
                namespaced,
                scale,
                "autoscaling/v1",
                resource,
            )
        if kind is POD:
            evict = {"create": writing.evict}
            yield Route(
                version,
                "pods/eviction",
                "Eviction",
                lambda: policy.Eviction,
                True,
                evict,
                "policy/v1",
                resource,
            )
