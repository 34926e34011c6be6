"""Finds the APIService that answers a request, and the ones that discovery and OpenAPI show."""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.outbound import Outbound
from orchestra.api.requests.rights import selected_name
from orchestra.api.rest.aggregation.documents import Documents
from orchestra.api.rest.calls import ANY_VERB, Call, Handler, Route
from orchestra.base.errors import NotFound, Unavailable
from orchestra.objects.aggregation import (
    METRICS_API_SERVICE,
    is_aggregated,
    is_available,
    is_built_in,
    is_proxied,
    why_unavailable,
)
from orchestra.objects.kinds import API_SERVICE
from orchestra.security.auth.model import Attributes
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.pb import apiregistration

_NAME: Final = re.compile(r"[-a-z0-9.]{1,320}")
# Kubernetes sets no time limit for these subresources.
_LONG_RUNNING: Final = ("attach", "exec", "log", "portforward", "proxy")
# An APIService takes over what the masters serve themselves within this time.
_RECENT_SECONDS: Final = 1.0


class Aggregator:
    """The APIServices as one master sees them. It reads them when it needs them, and watches nothing."""

    def __init__(self, objects: ObjectStore, outbound: Outbound) -> None:
        self._objects = objects
        self._outbound = outbound
        self._documents: dict[str, Documents] = {}
        # The names of the aggregated ones, and when they were read.
        self._recent: frozenset[str] = frozenset()
        self._recent_at = -_RECENT_SECONDS

    async def services(self) -> "Mapping[str, apiregistration.APIService]":
        """Reads all APIServices, by name. Raises: ApiError."""
        found = {each.metadata.name: each for each in (await self._objects.list(API_SERVICE)).items}
        self._recent = frozenset(name for name, each in found.items() if is_aggregated(each))
        return found

    async def find(
        self, group: str, version: str, *, is_served: bool = False
    ) -> "apiregistration.APIService | None":
        """Returns the APIService to whose server a version of a group belongs, or None. Raises: ApiError.

        `is_served` says that the master has it too, so that a request should not cost another read.
        """
        name = f"{version}.{group}"
        if is_built_in(name) or "." in version or not _NAME.fullmatch(name):
            return None
        if is_served:
            now = asyncio.get_running_loop().time()
            if now - self._recent_at >= _RECENT_SECONDS:
                self._recent_at = now
                await self.services()
            if name not in self._recent:
                return None
        try:
            service = await self._objects.get(API_SERVICE, "", name)
        except NotFound:
            return None
        return service if is_proxied(service) else None

    def route(self, call: Call, service: "apiregistration.APIService", own: Handler) -> Route:
        """Returns the route of a request that is passed on. `own` is what the master would answer it with."""
        target = call.target
        own_route = getattr(call, "route", None)

        async def answer(call: Call) -> HttpResponse | None:
            if own_route is not None:
                call.route = own_route
            return await self.pass_on(call, service, own, is_stream=is_stream)

        is_stream = target.verb == "watch" or target.subresource in _LONG_RUNNING
        is_stream = is_stream or bool(call.request.header("upgrade"))
        path = f"{target.group}/{target.version}", target.plural
        handlers = {ANY_VERB: answer}
        return Route(*path, "", None, bool(target.namespace), handlers, is_stream=is_stream, rights=_selected)

    async def pass_on(
        self, call: Call, service: "apiregistration.APIService", own: Handler, *, is_stream: bool = False
    ) -> HttpResponse | None:
        """Lets the server of an APIService answer a request that has passed the gate. Raises: ApiError.

        `own` answers in the place of a metrics server that cannot be reached.
        """
        if not is_available(service):
            raise Unavailable(f"service unavailable: {why_unavailable(service)}")
        proxy = await import_in_thread("orchestra.api.rest.aggregation.proxy")
        try:
            await proxy.pass_on(call, await self._outbound.pools(), service, is_stream=is_stream)
        except Unavailable:
            if service.metadata.name != METRICS_API_SERVICE or call.request.has_begun:
                raise
            return await own(call)
        return None

    def documents(self, services: "Mapping[str, apiregistration.APIService]") -> Mapping[str, Documents]:
        """Takes all APIServices, and returns the documents of the available ones, which it keeps current."""
        before, self._documents = self._documents, {}
        for name, service in services.items():
            if is_aggregated(service) and is_available(service):
                is_known = name in before and before[name].is_of(service)
                self._documents[name] = before.pop(name) if is_known else Documents(self._objects, service)
        for outdated in before.values():
            outdated.stop()
        return self._documents

    def stop(self) -> None:
        """Stops fetching."""
        self.documents({})


def _selected(call: Call, asked: Attributes) -> Sequence[Attributes]:
    """A list or a watch that selects one name needs the right to that name only."""
    if asked.verb not in ("list", "watch") or asked.name:
        return (asked,)
    return (asked._replace(name=selected_name(call.query.text("fieldSelector"))),)
