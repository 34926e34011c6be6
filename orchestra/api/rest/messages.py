"""Converts the requests and replies of gRPC methods that are also served as JSON, for the dashboard."""

import json
from typing import Final, TypeVar

from google.protobuf.message import Message

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.web import HttpResponse
from orchestra.api.rest import formats
from orchestra.base.errors import BadRequest
from orchestra.objects.query_parameters import Query

M = TypeVar("M", bound=Message)

HEADERS: Final = (("content-type", formats.JSON), ("cache-control", "no-store"))
# A reply that exceeds this size as protobuf is converted to JSON in a thread, off the event loop.
LARGE_REPLY_BYTES: Final = 8 << 10


def fill_request(request: M, query: Query) -> M:
    """Fills a request message from query parameters, and returns it. Raises: BadRequest.

    A parameter has the name of a field, such as `namespace`, or a dotted path, such as `nodes.limit`.
    """
    # Imported on first use, because only the dashboard's requests need it.
    from google.protobuf import json_format

    try:
        return json_format.ParseDict(_fields(request, query, ""), request)
    except json_format.ParseError as error:
        raise BadRequest(f"a parameter is not valid: {str(error)[:200]}") from None


def _fields(message: Message, query: Query, prefix: str) -> dict[str, object]:
    values: dict[str, object] = {}
    for field in message.DESCRIPTOR.fields:
        name = prefix + field.name
        if field.message_type is not None:
            if inner := _fields(getattr(message, field.name), query, f"{name}."):
                values[field.name] = inner
        elif field.type == field.TYPE_BOOL:
            values[field.name] = query.flag(name)
        elif text := query.text(name):
            values[field.name] = text
    return values


def json_of(message: Message) -> bytes:
    from google.protobuf import json_format

    return json.dumps(json_format.MessageToDict(message), separators=(",", ":")).encode()


async def json_reply(message: Message) -> HttpResponse:
    is_large = message.ByteSize() > LARGE_REPLY_BYTES
    return HttpResponse(
        200, HEADERS, await compute_in_thread_if(is_large, lambda: json_of(message), queue_name="encoding")
    )
