"""Routes each non-gRPC request on a master's port to the image registry, the dashboard or the REST API."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpHandler, HttpRequest, HttpResponse
from orchestra.apiserver import ObjectStore
from orchestra.features.registry.api.service import RegistryService
from orchestra.master.backend import StoreBackend
from orchestra.master.services import FeatureServices

if TYPE_CHECKING:
    from orchestra.api.rest.server import RestApi


class HttpDispatcher:
    """Dispatches HTTP requests by path. The REST API and the dashboard are imported at their first request.

    `services` is a function because they are created after this object.
    """

    def __init__(
        self,
        backend: StoreBackend,
        objects: ObjectStore,
        registry: RegistryService,
        services: Callable[[], FeatureServices],
        flags: Callable[[], dict[str, str]],
    ) -> None:
        self._backend = backend
        self._objects = objects
        self._registry = registry
        self._services = services
        self._flags = flags
        self._rest: RestApi | None = None
        self._dashboard: HttpHandler | None = None

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Returns the response to a request, or None if the handler has already streamed its response."""
        # Paths under /v2 belong to the OCI distribution API.
        if request.target.startswith("/v2"):
            return await self._registry.answer(request)
        if request.target.startswith("/dashboard"):
            dashboard = self._dashboard or await self._open_dashboard()
            return await dashboard(request)
        # Send a browser to the dashboard.
        if (
            request.target == "/"
            and "text/html" in request.header("accept")
            and not request.header("authorization")
        ):
            return HttpResponse(302, (("location", "dashboard/"),))
        return await self._answer_rest(request)

    async def _answer_rest(self, request: HttpRequest) -> HttpResponse | None:
        rest = self._rest or await self._open_rest()
        return await rest.answer(request)

    async def _open_dashboard(self) -> HttpHandler:
        await import_in_thread("orchestra.features.dashboard.api.handler")
        from orchestra.features.dashboard.api.handler import Dashboard

        self._dashboard = Dashboard(self._answer_rest, self._backend.gate, self._objects).answer
        return self._dashboard

    def stop(self) -> None:
        """Ends the REST API's streaming responses, such as watches, which would delay the shutdown."""
        if self._rest is not None:
            self._rest.stop()

    async def _open_rest(self) -> "RestApi":
        await import_in_thread("orchestra.master.routes")
        from orchestra.master.routes import rest_api

        contact = self._backend.contact
        # A concurrent request may have set `_rest` during the import.
        if self._rest is None:
            self._rest = rest_api(
                self._objects, self._services(), self._backend.gate, lambda: contact.problem, self._flags
            )
            # End the watches when this master is cut off, so that their clients reconnect to another master.
            contact.on_loss.append(self._rest.end_watches)
        return self._rest
