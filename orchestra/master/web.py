"""Sends each HTTP request on a master's port to the image registry, the dashboard or the REST API."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpHandler, HttpRequest, HttpResponse
from orchestra.api.grpc.server import ApiServer
from orchestra.images.registry.service import RegistryService
from orchestra.master.backend import StoreBackend
from orchestra.store.objects import ObjectStore

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.api.rest.server import RestApi


class WebDoors:
    """The doors that speak plain HTTP. The REST API loads with its first request, not at the start."""

    def __init__(
        self,
        backend: StoreBackend,
        objects: ObjectStore,
        registry: RegistryService,
        server: Callable[[], ApiServer],
    ) -> None:
        self._backend = backend
        self._objects = objects
        self._registry = registry
        self._server = server
        self._rest: RestApi | None = None
        self._dashboard: HttpHandler | None = None

    async def answer(self, request: HttpRequest) -> HttpResponse | None:
        """Answers a request that is no gRPC call."""
        if request.target.startswith("/v2"):
            return await self._registry.answer(request)
        if request.target.startswith("/dashboard"):
            return await (self._dashboard or await self._open_dashboard())(request)
        if (
            request.target == "/"
            and "text/html" in request.header("accept")
            and not request.header("authorization")
        ):
            return HttpResponse(302, (("location", "dashboard/"),))
        return await self._answer_rest(request)

    async def _answer_rest(self, request: HttpRequest) -> HttpResponse | None:
        return await (self._rest or await self._open_rest()).answer(request)

    async def _open_dashboard(self) -> HttpHandler:
        door = await import_in_thread("orchestra.api.rest.dashboard.handler")
        answer: HttpHandler = door.Dashboard(self._answer_rest, self._backend.gate).answer
        self._dashboard = answer
        return answer

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of the REST API, if it has been used."""
        if self._rest is not None:
            self._rest.add_metrics(metrics)

    def stop(self) -> None:
        """Ends the streams of the REST API."""
        if self._rest is not None:
            self._rest.stop()

    async def _open_rest(self) -> "RestApi":
        assembly = await import_in_thread("orchestra.api.rest.assembly")
        contact = self._backend.contact
        if self._rest is None:
            self._rest = assembly.rest_api(
                self._objects, self._server(), self._backend.gate, lambda: contact.problem
            )
            contact.on_loss.append(self._rest.end_watches)
        return self._rest
