"""The OpenAPI documents of the REST API, from which clients learn each kind's fields and paths.

Start with `serving.py`. The documents are derived from protobuf descriptors, CRDs and the routes.
"""

from functools import cache
from typing import TYPE_CHECKING

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.routes import Routes

if TYPE_CHECKING:
    from orchestra.api.rest.openapi.serving import OpenApi


def add_openapi(routes: Routes) -> None:
    """Adds /openapi/v2 and /openapi/v3. `serving.py` is not imported until the first request for them."""

    @cache
    def documents() -> "OpenApi":
        from orchestra.api.rest.openapi.serving import OpenApi

        return OpenApi(routes)

    async def answer(call: RestCall) -> HttpResponse | None:
        """Returns the response, or None if it has already been streamed to the client."""
        return await documents().answer(call)

    for path in ("/openapi/v2", "/openapi/v3", "/openapi/v3/*"):
        routes.add_non_resource(path, answer)
