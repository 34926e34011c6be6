"""Rejects a gRPC request with too many values before it is parsed.

A value is one field or list element, at any depth. Two bytes can encode an empty message, which takes
hundreds of bytes once it is parsed. So parsing a request of 4 MiB could take a gigabyte, and pause the event
loop for most of a second.
"""

import asyncio
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

from google.protobuf.descriptor import Descriptor, MethodDescriptor
from google.protobuf.message import DecodeError

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.rpc.contract import Code, Context, Method
from orchestra.aio.rpc.status import abort
from orchestra.base.errors import BadRequest, too_many_values
from orchestra.objects.codec.wire import count_values
from orchestra.pb import PARSE_ERRORS

# The default limit. After parsing, each kind of API object is checked against a lower limit of its own.
OBJECT_VALUES_MAX: Final = 300_000
# The limit for etcd's API. An etcd Txn request has fewer than 4,000 values, unless it contains other Txns.
ETCD_VALUES_MAX: Final = 10_000
# A request of up to this size is parsed in a few milliseconds, whatever it holds.
_SHORT_BYTES: Final = 32 << 10
# Counting up to this many values is fast enough for the event loop.
_FEW_VALUES: Final = 1000
# The messages of a stream are counted on the event loop, so they have a lower limit.
_STREAMED_VALUES_MAX: Final = 10_000
# The gRPC services whose streams have no limit. "Agents" receives large batches of statuses from the agents.
# An unauthorized caller is refused before any of its messages is parsed.
_UNLIMITED_STREAMS: Final = ("Agents",)


class _Unparsed(NamedTuple):
    """A long request whose values have not been counted yet."""

    data: bytes


def with_value_limit(
    descriptor: MethodDescriptor,
    method: Method,
    values_max: int = OBJECT_VALUES_MAX,
    refusal: tuple[Code, str] | None = None,
) -> Method:
    """Wraps a method so that it parses only requests of at most `values_max` values.

    `refusal` is the status code and message for a larger request, in place of the default error. Neither
    argument applies to a method that takes a stream of requests, whose limit is `_STREAMED_VALUES_MAX`.
    """
    if method.streams_requests and descriptor.containing_service.name in _UNLIMITED_STREAMS:
        return method
    message = descriptor.input_type
    # `method.decode` is None if the handler takes the raw bytes.
    decode = method.decode or bytes
    # A value takes two bytes at least.
    short_bytes = min(_SHORT_BYTES, 2 * values_max)

    def decode_streamed(data: bytes) -> Any:
        if len(data) > _SHORT_BYTES and _has_more_values(message, data, _STREAMED_VALUES_MAX):
            raise DecodeError(f"it has more than {_STREAMED_VALUES_MAX} values")
        return decode(data)

    def decode_if_short(data: bytes) -> Any:
        return decode(data) if len(data) <= short_bytes else _Unparsed(data)

    async def count_and_handle(data: bytes, context: Context) -> Any:
        if await _has_more_values_async(message, data, values_max):
            if refusal is not None:
                await context.abort(*refusal)
            await abort(context, too_many_values("the request", values_max))
        try:
            request = decode(data)
        except PARSE_ERRORS as error:
            await abort(context, BadRequest(f"the request is not valid protobuf: {error}"))
        # Parsing many values takes long, and so does the copy that most handlers make first. Yield, so that
        # the two do not add up to one pause of the event loop.
        await asyncio.sleep(0)
        return await method.handler(request, context)

    def handle(request: Any, context: Context) -> Any:
        if type(request) is _Unparsed:
            return count_and_handle(request.data, context)
        return method.handler(request, context)

    if method.streams_requests:
        return replace(method, decode=decode_streamed)
    return replace(method, decode=decode_if_short, handler=handle)


async def _has_more_values_async(message: Descriptor, data: bytes, limit: int) -> bool:
    """Like `_has_more_values`, but counts in a thread if there are many values."""
    # Most long requests are a few long strings, and need no thread.
    if not _has_more_values(message, data, _FEW_VALUES):
        return False
    return await compute_in_thread(partial(_has_more_values, message, data, limit), queue_name="counting")


def _has_more_values(message: Descriptor, data: bytes, limit: int) -> bool:
    try:
        # The counting stops once it exceeds `limit`.
        return count_values(message, data, limit) > limit
    except ValueError:
        # The data is malformed. The parser stops at the same position, and reports the error.
        return False
