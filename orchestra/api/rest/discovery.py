"""Kubernetes' API discovery: lists the groups, versions and resources that the server has.

It serves both formats. Legacy discovery has one document for each group and version. Aggregated discovery
(`APIGroupDiscoveryList`) has all resources in the response to /api or /apis. Both include custom kinds, and
the APIs that an APIService delegates to an extension API server.
"""

import base64
import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.aggregation.discovery import merge_groups
from orchestra.api.rest.aggregation.documents import wait_for_first_fetch
from orchestra.api.rest.calls import ANY_VERB, RestCall, RestRoute
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import no_such_path
from orchestra.objects.kinds.registry import GROUP_ORDER
from orchestra.objects.kinds.served import CustomKind

_AGGREGATED_DISCOVERY_KIND: Final = "APIGroupDiscoveryList"
# The verbs that are listed for a route which accepts any verb, such as `pods/proxy`.
_PROXY_VERBS: Final = ["create", "delete", "get", "patch", "update"]
_VERBS_WHILE_DELETED: Final = ("delete", "deletecollection", "get", "list", "watch")

# Routes by group name and then by version. The core group's name is "".
Groups = Mapping[str, Mapping[str, Sequence[RestRoute]]]


def add_discovery(routes: Routes) -> None:
    """Adds /api, /apis, their group and version paths, and the list of all paths at `/`."""
    discovery = _Discovery(routes)
    for path in ("/api", "/apis"):
        routes.add_non_resource(path, discovery.root)
        routes.add_non_resource(f"{path}/*", discovery.group_or_version)
    routes.add_non_resource("/", discovery.paths)


def group_routes(routes: Sequence[RestRoute]) -> Groups:
    """Sorts routes into groups and versions, in the order in which clients should prefer them."""
    groups: dict[str, dict[str, list[RestRoute]]] = {}
    for route in routes:
        group, _, version = route.api_version.rpartition("/")
        groups.setdefault(group, {}).setdefault(version, []).append(route)
    # Other groups come last.
    names = sorted(groups, key=lambda name: (*GROUP_ORDER, name).index(name))
    return {
        name: {
            version: sorted(version_routes, key=lambda route: route.name)
            for version, version_routes in groups[name].items()
        }
        for name in names
    }


class _Discovery:
    """The handlers of the discovery paths."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._crds = routes.crd_cache
        # (`routes.kinds.version`, the result of `_groups()` at that time).
        self._cached_groups: tuple[int, Groups] = -1, {}

    async def _groups(self, only_group: str | None = None) -> Groups:
        """Returns all groups, or only one. Includes the kind of every Established CRD."""
        # The group of a custom kind always contains a dot.
        if only_group is None or "." in only_group:
            await self._crds.catch_up()
        if only_group is not None:
            return group_routes(await self._routes.all(only_group))
        change_count = self._routes.kinds.version
        if change_count == self._cached_groups[0]:
            return self._cached_groups[1]
        self._cached_groups = change_count, group_routes(await self._routes.all())
        return self._cached_groups[1]

    def _as_listed(self, routes: Sequence[RestRoute]) -> Sequence[RestRoute]:
        """Returns the routes as discovery lists them.

        Like Kubernetes, it omits create, update and patch while a CustomResourceDefinition is being deleted.
        """
        listed = []
        for route in routes:
            is_subresource = "/" in route.name
            if route.resource and not is_subresource and self._crds.is_deleted(route.resource.stored):
                handlers = {verb: route.handlers[verb] for verb in _VERBS_WHILE_DELETED}
                listed.append(replace(route, handlers=handlers))
            else:
                listed.append(route)
        return listed

    async def root(self, call: RestCall) -> HttpResponse:
        """Answers /api (the core group) or /apis (all other groups), in either format of discovery."""
        response_format = call.negotiate_format(_AGGREGATED_DISCOVERY_KIND)
        is_core = call.target.path.rstrip("/") == "/api"
        local_groups = await self._groups("" if is_core else None)
        aggregator = self._routes.aggregator
        services = {} if is_core else await aggregator.services()
        groups = {
            name: versions
            for name, versions in merge_groups(local_groups, services).items()
            if (name == "") == is_core
        }
        wants_aggregated_discovery = bool(response_format.as_kind)
        if wants_aggregated_discovery:
            fetched = {} if is_core else aggregator.documents(services)
            await wait_for_first_fetch(fetched.values())

            def describe_version(
                name: str, version: str, routes: Sequence[RestRoute] | None
            ) -> dict[str, Any]:
                if routes is None:
                    # An extension API server serves this version.
                    documents = fetched.get(f"{version}.{name}")
                    if documents is not None and documents.discovered:
                        return documents.discovered
                    return {"version": version, "freshness": "Stale"}
                resources = _aggregated_resources(self._as_listed(routes))
                return {"version": version, "resources": resources, "freshness": "Current"}

            items = [
                {
                    "metadata": {"name": name} if name else {},
                    "versions": [describe_version(name, *each) for each in versions.items()],
                }
                for name, versions in groups.items()
            ]
            reply = call.document_response(
                {
                    "kind": _AGGREGATED_DISCOVERY_KIND,
                    "apiVersion": response_format.as_version,
                    "metadata": {},
                    "items": items,
                },
                response_format,
            )
            etag = f'"{hashlib.sha256(reply.body).hexdigest().upper()}"'
            headers = ("etag", etag), ("vary", "Accept")
            if call.has_cached_etag(etag):
                return HttpResponse(304, headers)
            media_type = (
                f"{response_format.media_type};g=apidiscovery.k8s.io;v=v2;as={_AGGREGATED_DISCOVERY_KIND}"
            )
            return reply._replace(headers=(("content-type", media_type), *headers))
        if is_core:
            address = {"clientCIDR": "0.0.0.0/0", "serverAddress": call.request.header("host")}
            return call.document_response(
                {"kind": "APIVersions", "versions": list(groups[""]), "serverAddressByClientCIDRs": [address]}
            )
        listed = [_api_group(name, versions) for name, versions in groups.items()]
        return call.document_response({"kind": "APIGroupList", "apiVersion": "v1", "groups": listed})

    async def group_or_version(self, call: RestCall) -> HttpResponse | None:
        """Answers /api/VERSION, /apis/GROUP or /apis/GROUP/VERSION."""
        root, *parts = call.target.path.strip("/").split("/")
        if root == "api":
            group, version, *extra_segments = ("", *parts)
        else:
            group, version, *extra_segments = (*parts, "")
        if any(extra_segments) or not (group or root == "api"):
            raise no_such_path()
        aggregator = self._routes.aggregator
        local_handler = partial(self._resource_list, group, version)
        if version:
            service = await aggregator.find(group, version)
            if service is None:
                return await local_handler(call)
            return await aggregator.forward(call, service, local_handler)
        versions = merge_groups(await self._groups(group), await aggregator.services(), group).get(group)
        if versions is None:
            raise no_such_path()
        return call.document_response({"kind": "APIGroup", "apiVersion": "v1", **_api_group(group, versions)})

    async def _resource_list(self, group: str, version: str, call: RestCall) -> HttpResponse:
        """Answers with the APIResourceList of a version that this server serves itself."""
        versions = (await self._groups(group)).get(group, {})
        if version not in versions:
            raise no_such_path()
        return call.document_response(
            {
                "kind": "APIResourceList",
                **({"apiVersion": "v1"} if group else {}),
                "groupVersion": versions[version][0].api_version,
                "resources": [
                    _api_resource(route) | self._storage_version_hash(route)
                    for route in self._as_listed(versions[version])
                ],
            }
        )

    def _storage_version_hash(self, route: RestRoute) -> dict[str, str]:
        """Returns the field `storageVersionHash`, which changes when the storage version does."""
        if route.resource is None or "/" in route.name:
            return {}
        kind = route.resource.stored
        definition = self._routes.kinds.definition(kind)
        stored = kind if definition is None else definition.storage
        digest = hashlib.sha256(f"{kind.group}/{stored.version}/{kind.kind}".encode()).digest()
        return {"storageVersionHash": base64.b64encode(digest[:8]).decode()}

    async def paths(self, call: RestCall) -> HttpResponse:
        """Answers `/` with the list of the server's paths."""
        paths = self._routes.paths()
        for name, versions in merge_groups(
            await self._groups(), await self._routes.aggregator.services()
        ).items():
            start = f"/apis/{name}" if name else "/api"
            paths += (start, *(f"{start}/{version}" for version in versions))
        return call.document_response({"paths": sorted(set(paths))})


def _api_group(name: str, versions: Iterable[str]) -> dict[str, Any]:
    """Returns the fields of an APIGroup. The first version is the preferred one."""
    listed = [{"groupVersion": f"{name}/{version}", "version": version} for version in versions]
    return {"name": name, "versions": listed, "preferredVersion": listed[0]}


def _verbs(route: RestRoute) -> list[str]:
    if route.is_custom:
        return [verb for verb in CustomKind.verbs if verb in route.handlers]
    return _PROXY_VERBS if ANY_VERB in route.handlers else sorted(route.handlers)


def _aliases(route: RestRoute) -> dict[str, Any]:
    """Returns the short names and categories by which kubectl also finds a resource."""
    resource = None if "/" in route.name else route.resource
    aliases = {
        "shortNames": resource.short_names if resource else route.short_names,
        "categories": resource.categories if resource else (),
    }
    return {key: list(names) for key, names in aliases.items() if names}


def _singular(route: RestRoute) -> str:
    if "/" in route.name or route.api_version.startswith("metrics.k8s.io/"):
        # The resources of metrics.k8s.io are also called `pods` and `nodes`. They must not claim the singular
        # names `pod` and `node` too.
        return ""
    return route.resource.singular if route.resource else route.kind.lower()


def _api_resource(route: RestRoute) -> dict[str, Any]:
    """Returns a route as an APIResource of legacy discovery."""
    group, _, version = route.kind_api_version.rpartition("/")
    return {
        "name": route.name,
        "singularName": _singular(route),
        "namespaced": route.namespaced,
        **({"group": group, "version": version} if route.kind_api_version else {}),
        "kind": route.kind,
        "verbs": _verbs(route),
        **_aliases(route),
    }


def _aggregated_resources(routes: Sequence[RestRoute]) -> list[dict[str, Any]]:
    """Returns routes as the resources of aggregated discovery. A resource must precede its subresources."""
    resources: dict[str, dict[str, Any]] = {}
    for route in routes:
        plural, _, subresource = route.name.partition("/")
        # Kubernetes names the group and version of a custom kind, and leaves out those of a built-in one.
        api_version = route.kind_api_version or (route.api_version if route.is_custom else "")
        group, _, version = api_version.rpartition("/")
        common_fields = {
            "responseKind": {"group": group, "version": version, "kind": route.kind},
            "verbs": _verbs(route),
        }
        if subresource:
            resources[plural].setdefault("subresources", []).append(
                {"subresource": subresource, **common_fields}
            )
        else:
            scope = "Namespaced" if route.namespaced else "Cluster"
            resources[plural] = {
                "resource": plural,
                "scope": scope,
                "singularResource": _singular(route),
                **common_fields,
                **_aliases(route),
            }
    return list(resources.values())
