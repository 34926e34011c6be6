"""The OpenAPI documents, from which clients learn the fields of each kind, how to patch it, and its paths.

`definitions` and `operations` derive them from the descriptors and the routes, and `custom` from the schemas
of custom kinds. `documents` and `gnostic` encode them, and `serving` keeps and sends them.
"""

from functools import cache
from typing import TYPE_CHECKING

from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest.calls import Call
from orchestra.api.rest.routes import Routes

if TYPE_CHECKING:
    from orchestra.api.rest.openapi.serving import OpenApi


def add_openapi(routes: Routes) -> None:
    """Adds /openapi/v2 and /openapi/v3. Their code and all descriptions load with the first request."""

    @cache
    def documents() -> "OpenApi":
        from orchestra.api.rest.openapi.serving import OpenApi

        return OpenApi(routes)

    async def answer(call: Call) -> HttpResponse | None:
        return await documents().answer(call)

    for path in ("/openapi/v2", "/openapi/v3", "/openapi/v3/*"):
        routes.add_page(path, answer)
