"""Serves Orchestra's gRPC service `Insight` as JSON below /insight/v1, for the web dashboard.

Each method is a GET, whose query parameters are the fields of the gRPC request. The overview is a stream of
updates, as JSON lines or WebSocket messages.
"""

import json
from collections.abc import Callable, Iterable
from contextlib import aclosing
from functools import lru_cache, partial
from typing import Final

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.grpc.security.rules import READ_MESH
from orchestra.api.rest import formats
from orchestra.api.rest.calls import WRITE_TIMEOUT_SECONDS, RestCall
from orchestra.api.rest.messages import HEADERS, LARGE_REPLY_BYTES, fill_request, json_of, json_reply
from orchestra.api.rest.pods.websockets import is_websocket
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import failure_status
from orchestra.api.rest.watching import Send, over_websocket
from orchestra.base.errors import ApiError
from orchestra.features.diagnosis.api.service import Insight
from orchestra.features.mesh.api import SitesService
from orchestra.features.mesh.model.status import mesh_data
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.pb import sites_v1_pb2 as sites_pb
from orchestra.security.access.calls import CALLER

# As LARGE_REPLY_BYTES, for an update of the overview.
_LARGE_UPDATE_BYTES: Final = 32 << 10


def add_insight(routes: Routes, insight: Insight, sites: SitesService) -> None:
    """Adds the paths. Every user may request them: the service returns only what that user may read."""

    async def why(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.Why(fill_request(pb.Ref(), call.query), None))

    async def why_url(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.WhyUrl(fill_request(pb.UrlRequest(), call.query), None))

    async def history(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.History(fill_request(pb.HistoryRequest(), call.query), None))

    async def claims(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.Claims(pb.ClaimsRequest(claims=call.query.all("claims")), None))

    async def traffic(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.ListTraffic(fill_request(pb.Ref(), call.query), None))

    async def exposure(call: RestCall) -> HttpResponse:
        return await json_reply(await insight.Exposure(pb.ExposureRequest(), None))

    async def mesh(call: RestCall) -> HttpResponse:
        await CALLER.get().require(READ_MESH)
        status = await sites.Status(sites_pb.StatusRequest(), None)
        encode = partial(_mesh_json, status)
        is_large = status.ByteSize() > LARGE_REPLY_BYTES
        return HttpResponse(200, HEADERS, await compute_in_thread_if(is_large, encode, queue_name="encoding"))

    async def overview(call: RestCall) -> None:
        request = fill_request(pb.OverviewRequest(), call.query)

        async def run(send: Send) -> None:
            try:
                async with aclosing(insight.Overview(request, None)) as updates:
                    async for update in updates:
                        # Each update is a serialized `OverviewUpdate`.
                        is_large = len(update) > _LARGE_UPDATE_BYTES
                        encode = partial(_update_line, update)
                        await send([await compute_in_thread_if(is_large, encode, queue_name="encoding")])
            except ApiError as error:
                # Until the headers are sent, an ordinary HTTP error works.
                if not call.request.has_begun:
                    raise
                status = formats.typed_json(formats.STATUS, failure_status(error).SerializeToString())
                await send([b'{"error":%b}\n' % status])

        async def write(lines: Iterable[bytes]) -> None:
            if not call.request.has_begun:
                await call.request.begin(200, HEADERS)
            await call.request.write(b"".join(lines), WRITE_TIMEOUT_SECONDS)

        if is_websocket(call.request):
            # The default `ResponseFormat` is JSON.
            await over_websocket(call.request, formats.ResponseFormat(), run)
        else:
            await run(write)

    # Every authenticated user reaches the handler. `insight` does the authorization.
    routes.add_non_resource("/insight/v1/overview", overview, checks_rights=True, is_stream=True)
    routes.add_non_resource("/insight/v1/why", why, checks_rights=True)
    routes.add_non_resource("/insight/v1/why-url", why_url, checks_rights=True)
    routes.add_non_resource("/insight/v1/history", history, checks_rights=True)
    routes.add_non_resource("/insight/v1/claims", claims, checks_rights=True)
    routes.add_non_resource("/insight/v1/traffic", traffic, checks_rights=True)
    routes.add_non_resource("/insight/v1/exposure", exposure, checks_rights=True)
    routes.add_non_resource("/insight/v1/mesh", mesh, checks_rights=True)


def _mesh_json(status: sites_pb.MeshStatus) -> bytes:
    return json.dumps(mesh_data(status), separators=(",", ":")).encode()


def _json_with_cached_items(message: Message, field: str, item_json: Callable[[bytes], bytes]) -> bytes:
    """Encodes a message as JSON, using the cached function `item_json` for each item of the repeated `field`.

    It clears `field` in the message, encodes the rest, and appends a comma and the items. So the rest must
    not be empty, or the result would be the invalid JSON `{,...}`.
    """
    items = b",".join([item_json(each.SerializeToString()) for each in getattr(message, field)])
    message.ClearField(field)
    return b'%b,"%b":[%b]}' % (json_of(message)[:-1], field.encode(), items) if items else json_of(message)


# A changed card has mostly the same pods as before, and all open dashboards get the same cards and often the
# same updates. So the JSON of pods, of cards and of updates is cached. The three caches take about 2 MB.
@lru_cache(maxsize=4096)
def _pod_json(pod: bytes) -> bytes:
    return json_of(pb.Pod.FromString(pod))


@lru_cache(maxsize=64)
def _card_json(card: bytes) -> bytes:
    return _json_with_cached_items(pb.Card.FromString(card), "pods", _pod_json)


@lru_cache(maxsize=4)
def _update_line(update: bytes) -> bytes:
    return _json_with_cached_items(pb.OverviewUpdate.FromString(update), "cards", _card_json) + b"\n"
