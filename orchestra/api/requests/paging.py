"""Paging of gRPC responses, so that each fits into the 4 MiB that gRPC libraries accept by default.

`wants_pages` and `page_of` split a list only if the request has a `limit`, because other callers expect the
whole list.
"""

import zlib
from collections.abc import Sequence
from typing import Final, Protocol, TypeVar

from google.protobuf.message import Message

from orchestra.aio.rpc.limits import GRPC_DEFAULT_RESPONSE_BYTES_MAX
from orchestra.base.errors import BadRequest, Expired

# The limit on the total size of a page's items. It leaves 4096 bytes for the continue token and other fields.
PAGE_BYTES_MAX: Final = GRPC_DEFAULT_RESPONSE_BYTES_MAX - 4096
# The most that protobuf adds to an item of a page: tags and lengths.
ITEM_OVERHEAD_BYTES: Final = 16

Item = TypeVar("Item", bound=Message)


class PageRequest(Protocol):
    """A request with the fields `limit` and `continue_token`."""

    limit: int
    continue_token: str


def wants_pages(request: PageRequest) -> bool:
    """Whether a request asks for one page rather than the whole list. Raises: BadRequest."""
    if request.limit < 0:
        raise BadRequest(f"limit must not be negative: {request.limit}")
    if request.continue_token and not request.limit:
        raise BadRequest("continue_token needs a limit")
    return request.limit > 0


def page_of(items: Sequence[Item], request: PageRequest) -> tuple[Sequence[Item], str]:
    """Returns the requested page of a list that is in memory, and the token of the next page or "".

    Raises: BadRequest; Expired if the list has changed so that the page would skip or repeat an item.
    """
    if not wants_pages(request):
        return items, ""
    start = _position_of(request.continue_token, items) if request.continue_token else 0
    end = start
    size = 0
    for item in items[start : start + request.limit]:
        size += item.ByteSize() + ITEM_OVERHEAD_BYTES
        if size > PAGE_BYTES_MAX and end > start:
            break
        end += 1
    return items[start:end], _token(items, end) if end < len(items) else ""


def _token(items: Sequence[Message], position: int) -> str:
    """Returns a continue token: a position in the list, with a checksum of the item before it."""
    return f"{position}-{zlib.crc32(items[position - 1].SerializeToString(deterministic=True)):08x}"


def _position_of(token: str, items: Sequence[Message]) -> int:
    digits = token.partition("-")[0]
    if not (digits.isascii() and digits.isdecimal() and len(digits) < 10 and int(digits)):
        raise BadRequest(f'continue_token "{token[:32]}" is not valid: use one that the server gave')
    position = int(digits)
    if position > len(items) or _token(items, position) != token:
        raise Expired("the list has changed since its last page: read it again without continue_token")
    return position
