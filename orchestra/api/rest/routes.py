"""The routing table of Kubernetes' REST API: resources, subresources, and non-resource paths.

The routes of stored kinds are derived from the store's registry of kinds, which changes with the
CustomResourceDefinitions. All others are added when the API is assembled.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.objects import Watches
from orchestra.api.rest.aggregation.services import Aggregator
from orchestra.api.rest.calls import Handler, RestCall, RestRoute
from orchestra.api.rest.reading import ReadHandlers
from orchestra.api.rest.watching import WatchHandler
from orchestra.api.rest.writing import WriteHandlers
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import BadRequest, Invalid
from orchestra.objects.kinds import NAMESPACE, POD, Kind
from orchestra.objects.kinds.resources import Resource
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import autoscaling, core, policy


class NonResourceRoute(NamedTuple):
    """The route for a non-resource path, such as /version."""

    handler: Handler
    # Whether the path is served without credentials.
    is_public: bool = False
    # Whether the handler does its own authorization, so that every authenticated user may call it.
    checks_rights: bool = False
    # Whether requests are long-running, and so have no deadline.
    is_stream: bool = False
    # Whether it answers POST requests instead of GET requests.
    is_posted: bool = False


class Routes:
    """Finds the route of a request.

    A kind's routes are built at their first use, because that imports the Python code for that kind.
    """

    def __init__(self, objects: ObjectStore, watches: Watches, aggregator: Aggregator) -> None:
        self.aggregator = aggregator
        self.kinds = objects.kinds
        self.crd_cache = objects.crd_cache
        self._reading = ReadHandlers(objects)
        self._writing = WriteHandlers(objects)
        self._watching = WatchHandler(watches, objects.clock)
        # The routes passed to `add`, by (apiVersion, route name).
        self._added: dict[tuple[str, str], RestRoute] = {}
        # The routes built so far, by stored kind, then by served version, then by subresource ("" for none).
        self._built: dict[Kind, dict[Resource, Mapping[str, RestRoute]]] = {}
        self.kinds.follow(self._forget)
        # By path. A key that ends with "/*" matches every path below it.
        self._non_resource_routes: dict[str, NonResourceRoute] = {}
        binding = {"create": self._writing.bind}
        self.add(
            RestRoute("v1", "bindings", "Binding", lambda: core.Binding, namespaced=True, handlers=binding),
            RestRoute(
                "v1", "pods/binding", "Binding", lambda: core.Binding, namespaced=True, handlers=binding
            ),
        )

    def add(self, *routes: RestRoute) -> None:
        """Adds routes that are not derived from a stored kind, such as `pods/log` or `tokenreviews`."""
        self._added.update(((route.api_version, route.name), route) for route in routes)

    def add_non_resource(self, path: str, handler: Handler, **flags: bool) -> None:
        """Adds a non-resource path. If it ends with "/*", the handler gets all paths below it.

        `flags` are the boolean fields of NonResourceRoute.
        """
        self._non_resource_routes[path] = NonResourceRoute(handler, **flags)

    def find(self, group: str, version: str, plural: str, subresource: str) -> RestRoute | None:
        """Returns the route of a resource or a subresource, or None if the server has none."""
        resource = self.kinds.find(group, version, plural)
        route = None if resource is None else self._routes_of(resource).get(subresource)
        name = f"{plural}/{subresource}" if subresource else plural
        return route or self._added.get((f"{group}/{version}" if group else version, name))

    def find_non_resource(self, path: str) -> NonResourceRoute | None:
        """Returns the route of a non-resource path, or None if the server has none."""
        path = path.rstrip("/") or "/"
        wildcard_matches = (
            route
            for pattern, route in self._non_resource_routes.items()
            if pattern[-1] == "*" and path.startswith(pattern[:-1])
        )
        return self._non_resource_routes.get(path) or next(wildcard_matches, None)

    def paths(self) -> list[str]:
        """Returns the non-resource paths, except for the root and for wildcards."""
        return [path for path in self._non_resource_routes if path != "/" and path[-1] != "*"]

    async def all(self, group: str | None = None) -> Sequence[RestRoute]:
        """Returns every route, or those of one group. Other tasks can run while it builds them."""
        built: list[RestRoute] = []
        for resource in self.kinds.resources(group):
            if resource.stored not in self._built:
                await asyncio.sleep(0)
            # A custom kind may have been deleted meanwhile.
            if resource.stored in self.kinds:
                built += self._routes_of(resource).values()
        added = self._added.values()
        return (*built, *(each for each in added if group in (None, each.api_version.rpartition("/")[0])))

    def _forget(self, kind: Kind) -> None:
        """Drops the routes of a kind whose definition has changed or is gone."""
        self._built.pop(kind, None)

    def _routes_of(self, resource: Resource) -> Mapping[str, RestRoute]:
        """Returns the routes of a resource by subresource, and builds them if necessary."""
        by_resource = self._built.setdefault(resource.stored, {})
        routes = by_resource.get(resource)
        if routes is None:
            routes = {route.name.partition("/")[2]: route for route in self._build_routes(resource)}
            by_resource[resource] = routes
        return routes

    async def _write_with_newest_schema(self, write: Handler, call: RestCall) -> HttpResponse | None:
        """Runs the write of a custom object. If it is rejected, retries it once if the schema was outdated.

        The CustomResourceDefinition may have been changed through another master, and this one may not have
        seen the change yet.
        """
        try:
            return await write(call)
        except (BadRequest, Invalid):
            await self.crd_cache.catch_up()
            target = call.target
            route = self.find(target.group, target.version, target.plural, target.subresource)
            # `call.resource` is the Resource of the failed attempt. If the new route has the same one, the
            # definition has not changed, so the error stands.
            if route is None or route.resource is call.resource or route.namespaced != call.route.namespaced:
                raise
        call.route = route
        return await write(call)

    def _build_routes(self, resource: Resource) -> Iterator[RestRoute]:
        reading = self._reading
        writing = self._writing
        kind = resource.stored
        version = resource.api_version
        namespaced = resource.namespaced

        def object_route(name: str, handlers: Mapping[str, Handler]) -> RestRoute:
            """Returns a route whose requests and responses carry the whole object."""
            return RestRoute(
                version,
                name,
                resource.kind,
                lambda: resource.message,
                namespaced,
                handlers,
                resource=resource,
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
            verbs |= {
                verb: partial(self._write_with_newest_schema, verbs[verb])
                for verb in ("create", "patch", "update")
            }
        served = [verb for verb in resource.verbs if (kind, verb) != (NAMESPACE, "deletecollection")]
        yield object_route(resource.plural, {verb: verbs[verb] for verb in served})
        subresources = ["status"] if resource.has_status else []
        subresources += strategy_of(kind).subresources
        for subresource in subresources:
            served = ["update"] if subresource == "finalize" else ["get", "patch", "update"]
            yield object_route(f"{resource.plural}/{subresource}", {verb: verbs[verb] for verb in served})
        if resource.scalable:
            scale = {"get": writing.get_scale, "patch": writing.patch_scale, "update": writing.update_scale}
            name = f"{resource.plural}/scale"
            yield RestRoute(
                version,
                name,
                "Scale",
                lambda: autoscaling.Scale,
                namespaced=namespaced,
                handlers=scale,
                kind_api_version="autoscaling/v1",
                resource=resource,
            )
        if kind is POD:
            evict = {"create": writing.evict}
            yield RestRoute(
                version,
                "pods/eviction",
                "Eviction",
                lambda: policy.Eviction,
                namespaced=True,
                handlers=evict,
                kind_api_version="policy/v1",
                resource=resource,
            )
