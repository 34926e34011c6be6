"""Discovery: tells clients which groups, versions and resources the server has, in both of its forms."""

import base64
import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.aggregation.discovery import merged
from orchestra.api.rest.aggregation.documents import first_fetch
from orchestra.api.rest.calls import ANY_VERB, Call, Route
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import no_such_path
from orchestra.objects.kinds.registry import GROUP_ORDER
from orchestra.objects.kinds.served import CustomKind

_AGGREGATED: Final = "APIGroupDiscoveryList"
_PROXY_VERBS: Final = ["create", "delete", "get", "patch", "update"]
_VERBS_WHILE_DELETED: Final = ("delete", "deletecollection", "get", "list", "watch")

# The routes of each version of each group.
Groups = Mapping[str, Mapping[str, Sequence[Route]]]


def add_discovery(routes: Routes) -> None:
    """Adds /api, /apis, the paths below them that name no resource, and the list of paths at the root."""
    discovery = _Discovery(routes)
    for path in ("/api", "/apis"):
        routes.add_page(path, discovery.root)
        routes.add_page(f"{path}/*", discovery.below)
    routes.add_page("/", discovery.paths)


def grouped(routes: Sequence[Route]) -> Groups:
    """Sorts routes into groups and versions, in the order in which clients are to prefer them."""
    groups: dict[str, dict[str, list[Route]]] = {}
    for route in routes:
        group, _, version = route.api_version.rpartition("/")
        groups.setdefault(group, {}).setdefault(version, []).append(route)
    names = sorted(groups, key=lambda name: (*GROUP_ORDER, name).index(name))
    return {
        name: {
            version: sorted(found, key=lambda route: route.name) for version, found in groups[name].items()
        }
        for name in names
    }


class _Discovery:
    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        # The registry's version, and the groups at that version.
        self._known: tuple[int, Groups] = -1, {}

    async def _groups(self, only: str | None = None) -> Groups:
        """Returns all groups or one, with every kind that any master has established."""
        if only is None or "." in only:
            await self._routes.defined.catch_up()
        if only is not None:
            return grouped(await self._routes.all(only))
        if (version := self._routes.kinds.version) == self._known[0]:
            return self._known[1]
        self._known = version, grouped(await self._routes.all())
        return self._known[1]

    def _shown(self, routes: Sequence[Route]) -> Sequence[Route]:
        """Leaves out the verbs that Kubernetes does not list while a kind's definition is being deleted."""
        return [
            replace(route, handlers={verb: route.handlers[verb] for verb in _VERBS_WHILE_DELETED})
            if route.resource
            and "/" not in route.name
            and self._routes.defined.is_deleted(route.resource.stored)
            else route
            for route in routes
        ]

    async def root(self, call: Call) -> HttpResponse:
        form = call.format(_AGGREGATED)
        is_core = call.target.path.rstrip("/") == "/api"
        own = await self._groups("" if is_core else None)
        aggregator = self._routes.aggregator
        services = {} if is_core else await aggregator.services()
        groups = {name: found for name, found in merged(own, services).items() if bool(name) != is_core}
        if form.as_kind:
            fetched = {} if is_core else aggregator.documents(services)
            await first_fetch(fetched.values())

            def shown(name: str, version: str, routes: Sequence[Route] | None) -> dict[str, Any]:
                if routes is None:
                    documents = fetched.get(f"{version}.{name}")
                    return (documents and documents.discovered) or {"version": version, "freshness": "Stale"}
                resources = _aggregated_resources(self._shown(routes))
                return {"version": version, "resources": resources, "freshness": "Current"}

            items = [
                {
                    "metadata": {"name": name} if name else {},
                    "versions": [shown(name, *each) for each in versions.items()],
                }
                for name, versions in groups.items()
            ]
            reply = call.document(
                {"kind": _AGGREGATED, "apiVersion": form.as_version, "metadata": {}, "items": items}, form
            )
            tag = f'"{hashlib.sha256(reply.body).hexdigest().upper()}"'
            headers = ("etag", tag), ("vary", "Accept")
            if call.has_tag(tag):
                return HttpResponse(304, headers)
            media = f"{form.media};g=apidiscovery.k8s.io;v=v2;as={_AGGREGATED}"
            return reply._replace(headers=(("content-type", media), *headers))
        if is_core:
            address = {"clientCIDR": "0.0.0.0/0", "serverAddress": call.request.header("host")}
            return call.document(
                {"kind": "APIVersions", "versions": list(groups[""]), "serverAddressByClientCIDRs": [address]}
            )
        listed = [_group(name, versions) for name, versions in groups.items()]
        return call.document({"kind": "APIGroupList", "apiVersion": "v1", "groups": listed})

    async def below(self, call: Call) -> HttpResponse | None:
        root, *parts = call.target.path.strip("/").split("/")
        group, version, *more = ("", *parts) if root == "api" else (*parts, "")
        if any(more) or not (group or root == "api"):
            raise no_such_path()
        aggregator = self._routes.aggregator
        own = partial(self._resources, group, version)
        if version:
            service = await aggregator.find(group, version)
            return await (own(call) if service is None else aggregator.pass_on(call, service, own))
        versions = merged(await self._groups(group), await aggregator.services(), group).get(group)
        if versions is None:
            raise no_such_path()
        return call.document({"kind": "APIGroup", "apiVersion": "v1", **_group(group, versions)})

    async def _resources(self, group: str, version: str, call: Call) -> HttpResponse:
        if version not in (versions := (await self._groups(group)).get(group, {})):
            raise no_such_path()
        return call.document(
            {
                "kind": "APIResourceList",
                **({"apiVersion": "v1"} if group else {}),
                "groupVersion": versions[version][0].api_version,
                "resources": [
                    _resource(route) | self._stored_as(route) for route in self._shown(versions[version])
                ],
            }
        )

    def _stored_as(self, route: Route) -> dict[str, str]:
        """Returns the hash by which a client notices that objects are now stored in another version."""
        if route.resource is None or "/" in route.name:
            return {}
        kind = route.resource.stored
        stored = kind if (defined := self._routes.kinds.definition(kind)) is None else defined.storage
        digest = hashlib.sha256(f"{kind.group}/{stored.version}/{kind.kind}".encode()).digest()
        return {"storageVersionHash": base64.b64encode(digest[:8]).decode()}

    async def paths(self, call: Call) -> HttpResponse:
        paths = self._routes.paths()
        for name, versions in merged(await self._groups(), await self._routes.aggregator.services()).items():
            start = f"/apis/{name}" if name else "/api"
            paths += (start, *(f"{start}/{version}" for version in versions))
        return call.document({"paths": sorted(set(paths))})


def _group(name: str, versions: Iterable[str]) -> dict[str, Any]:
    listed = [{"groupVersion": f"{name}/{version}", "version": version} for version in versions]
    return {"name": name, "versions": listed, "preferredVersion": listed[0]}


def _verbs(route: Route) -> list[str]:
    if route.is_custom:
        return [verb for verb in CustomKind.verbs if verb in route.handlers]
    return _PROXY_VERBS if ANY_VERB in route.handlers else sorted(route.handlers)


def _aliases(route: Route) -> dict[str, Any]:
    """Returns the other names by which kubectl finds a resource."""
    named = None if "/" in route.name else route.resource
    found = {"shortNames": (named or route).short_names, "categories": named.categories if named else ()}
    return {key: list(names) for key, names in found.items() if names}


def _singular(route: Route) -> str:
    if "/" in route.name or route.api_version.startswith("metrics.k8s.io/"):
        # The metrics are named like pods and nodes, and must not take their singulars too.
        return ""
    return route.resource.singular if route.resource else route.kind.lower()


def _resource(route: Route) -> dict[str, Any]:
    group, _, version = route.kind_version.rpartition("/")
    return {
        "name": route.name,
        "singularName": _singular(route),
        "namespaced": route.namespaced,
        **({"group": group, "version": version} if route.kind_version else {}),
        "kind": route.kind,
        "verbs": _verbs(route),
        **_aliases(route),
    }


def _aggregated_resources(routes: Sequence[Route]) -> list[dict[str, Any]]:
    resources: dict[str, dict[str, Any]] = {}
    for route in routes:
        plural, _, subresource = route.name.partition("/")
        # Kubernetes names the group and version of a custom kind, and leaves out those of a built-in one.
        group, _, version = (route.kind_version or route.api_version * route.is_custom).rpartition("/")
        shared = {
            "responseKind": {"group": group, "version": version, "kind": route.kind},
            "verbs": _verbs(route),
        }
        if subresource:
            resources[plural].setdefault("subresources", []).append({"subresource": subresource, **shared})
        else:
            scope = "Namespaced" if route.namespaced else "Cluster"
            resources[plural] = {
                "resource": plural,
                "scope": scope,
                "singularResource": _singular(route),
                **shared,
                **_aliases(route),
            }
    return list(resources.values())
