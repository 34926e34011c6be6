"""The REST paths below /compose/v1."""

from typing import TYPE_CHECKING

from orchestra.aio.loading import import_in_thread
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.grpc.server import GrpcApi
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.routes import Routes
from orchestra.apiserver import ObjectStore

if TYPE_CHECKING:
    from orchestra.features.compose.api.pasting.handler import ComposePlanner
    from orchestra.features.compose.api.pasting.images import ImageReader


def add_compose(routes: Routes, objects: ObjectStore, server: GrpcApi) -> None:
    """Adds the paths for the dashboard's pasted Compose files. Their code is loaded at first use."""
    planner: ComposePlanner | None = None
    reader: ImageReader | None = None

    async def plan(call: RestCall) -> HttpResponse:
        nonlocal planner
        await import_in_thread("orchestra.features.compose.api.pasting.handler")
        from orchestra.features.compose.api.pasting.handler import ComposePlanner

        if planner is None:
            planner = ComposePlanner(objects)
        return await planner.answer(call)

    async def image(call: RestCall) -> HttpResponse:
        nonlocal reader
        await import_in_thread("orchestra.features.compose.api.pasting.images")
        from orchestra.features.compose.api.pasting.images import ImageReader

        if reader is None:
            reader = ImageReader(objects, server.images)
        return await reader.answer(call)

    routes.add_non_resource("/compose/v1/plan", plan, checks_rights=True, is_posted=True)
    # A pull can take longer than the deadline of an ordinary request.
    routes.add_non_resource("/compose/v1/image", image, checks_rights=True, is_posted=True, is_stream=True)
