"""The service Insight as JSON, below /insight/v1. Its requests are the parameters of a GET."""

import json
from collections.abc import Callable, Iterable
from contextlib import aclosing
from functools import lru_cache, partial
from typing import Any, Final, TypeVar

from google.protobuf import json_format
from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.requests.insight import Insight
from orchestra.api.rest import formats
from orchestra.api.rest.calls import SILENCE_SECONDS, Call
from orchestra.api.rest.pods.websockets import is_websocket
from orchestra.api.rest.request_info import Query
from orchestra.api.rest.routes import Routes
from orchestra.api.rest.status import failure
from orchestra.api.rest.watching import Send, over_websocket
from orchestra.base.errors import ApiError, BadRequest
from orchestra.pb import insight_v1_pb2 as pb

M = TypeVar("M", bound=Message)

_HEADERS: Final = (("content-type", formats.JSON), ("cache-control", "no-store"))
# A larger answer is encoded in a thread.
_LARGE_BYTES: Final = 32 << 10


def add_insight(routes: Routes, insight: Insight) -> None:
    """Adds the paths. Every user may ask, and gets what its rights allow."""

    async def why(call: Call) -> HttpResponse:
        return await _reply(await insight.Why(request_of(pb.Ref(), call.query)))

    async def why_url(call: Call) -> HttpResponse:
        return await _reply(await insight.WhyUrl(request_of(pb.UrlRequest(), call.query)))

    async def history(call: Call) -> HttpResponse:
        return await _reply(await insight.History(request_of(pb.HistoryRequest(), call.query)))

    async def overview(call: Call) -> None:
        request = request_of(pb.OverviewRequest(), call.query)

        async def run(send: Send) -> None:
            try:
                async with aclosing(insight.Overview(request)) as updates:
                    async for update in updates:
                        is_large = len(update) > _LARGE_BYTES
                        await send([await compute_in_thread_if(is_large, partial(_line, update), "encoding")])
            except ApiError as error:
                if not call.request.has_begun:
                    raise
                status = formats.typed_json(formats.STATUS, failure(error).SerializeToString())
                await send([b'{"error":%b}\n' % status])

        async def write(lines: Iterable[bytes]) -> None:
            if not call.request.has_begun:
                await call.request.begin(200, _HEADERS)
            await call.request.write(b"".join(lines), SILENCE_SECONDS)

        await (
            over_websocket(call.request, formats.Format(), run) if is_websocket(call.request) else run(write)
        )

    routes.add_page("/insight/v1/overview", overview, checks_rights=True, is_stream=True)
    routes.add_page("/insight/v1/why", why, checks_rights=True)
    routes.add_page("/insight/v1/why-url", why_url, checks_rights=True)
    routes.add_page("/insight/v1/history", history, checks_rights=True)


def request_of(request: M, query: Query) -> M:
    """Fills a request from parameters such as `namespace` and `nodes.limit`. Raises: BadRequest."""
    try:
        return json_format.ParseDict(_fields(request, query, ""), request)
    except json_format.ParseError as error:
        raise BadRequest(f"a parameter is not valid: {str(error)[:200]}") from None


def _fields(message: Message, query: Query, prefix: str) -> dict[str, object]:
    found: dict[str, object] = {}
    for field in message.DESCRIPTOR.fields:
        name = prefix + field.name
        if field.message_type is not None:
            if inner := _fields(getattr(message, field.name), query, f"{name}."):
                found[field.name] = inner
        elif field.type == field.TYPE_BOOL:
            found[field.name] = query.flag(name)
        elif text := query.text(name):
            found[field.name] = text
    return found


def _json(message: Message) -> bytes:
    return json.dumps(json_format.MessageToDict(message), separators=(",", ":")).encode()


def _json_with(message: Any, field: str, json_of: Callable[[bytes], bytes]) -> bytes:
    """Encodes a message that has other fields too. `json_of` makes the items of `field` from their bytes."""
    items = b",".join([json_of(each.SerializeToString()) for each in getattr(message, field)])
    message.ClearField(field)
    return b'%b,"%b":[%b]}' % (_json(message)[:-1], field.encode(), items) if items else _json(message)


# A changed card has mostly the same pods as before, and all pages get the same cards and often the same
# updates. Together these memories take about 2 MB.
@lru_cache(maxsize=4096)
def _pod_json(pod: bytes) -> bytes:
    return _json(pb.Pod.FromString(pod))


@lru_cache(maxsize=64)
def _card_json(card: bytes) -> bytes:
    return _json_with(pb.Card.FromString(card), "pods", _pod_json)


@lru_cache(maxsize=4)
def _line(update: bytes) -> bytes:
    return _json_with(pb.OverviewUpdate.FromString(update), "cards", _card_json) + b"\n"


async def _reply(message: Message) -> HttpResponse:
    is_large = message.ByteSize() > _LARGE_BYTES // 4
    return HttpResponse(
        200, _HEADERS, await compute_in_thread_if(is_large, lambda: _json(message), "encoding")
    )
