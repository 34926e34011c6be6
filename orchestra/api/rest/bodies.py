"""Reads the bodies of requests, and decodes large ones, in bounded memory and without holding up the loop."""

from collections import Counter
from collections.abc import Callable
from typing import Final, TypeVar

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.rpc.web import Request
from orchestra.base.errors import BadRequest, TooLarge, TooManyRequests
from orchestra.base.offloading import weight

T = TypeVar("T")

# As in Kubernetes: twice the largest object, since JSON is longer than what is stored.
BODY_BYTES_MAX: Final = 3 << 20
# A body up to this size is not counted, and one up to this `weight` is decoded within a few milliseconds.
SMALL_BYTES: Final = 16 << 10
_CALLER_BYTES_MAX: Final = 48 << 20
_ALL_BYTES_MAX: Final = 4 * _CALLER_BYTES_MAX


class Bodies:
    """The large bodies that a master holds. Bound: _CALLER_BYTES_MAX for a caller, _ALL_BYTES_MAX in all."""

    def __init__(self) -> None:
        self._held: Counter[str] = Counter()
        self._total = 0

    async def read(self, request: Request, caller: str) -> bytes:
        """Reads a whole body, which counts until `release`. Raises: BadRequest, TooManyRequests."""
        length = request.header("content-length")
        if len(length) > 18 or (length.isdecimal() and int(length) > BODY_BYTES_MAX):
            raise _too_large()
        body = bytearray()
        counted = 0
        try:
            while part := await request.read():
                body += part
                if len(body) > BODY_BYTES_MAX:
                    raise _too_large()
                if len(body) > SMALL_BYTES:
                    self._count(caller, len(body) - counted)
                    counted = len(body)
                    self._check_room(caller)
            counted = 0
        except ConnectionError as error:
            raise BadRequest(f"the request's body broke off: {error}") from None
        finally:
            if counted:
                self._count(caller, -counted)
        return bytes(body)

    def release(self, caller: str, body: bytes) -> None:
        """Stops counting a body whose request has ended."""
        if len(body) > SMALL_BYTES:
            self._count(caller, -len(body))

    async def decode(self, body: bytes, decode: Callable[[], T], *, is_long: bool = False) -> T:
        """Runs a body's decoder: for a large body in a thread, and one at a time."""
        return await compute_in_thread_if(is_long or weight(body) > SMALL_BYTES, decode, "decoding")

    def _count(self, caller: str, change: int) -> None:
        self._total += change
        self._held[caller] += change
        if not self._held[caller]:
            del self._held[caller]

    def _check_room(self, caller: str) -> None:
        if self._held[caller] > _CALLER_BYTES_MAX or self._total > _ALL_BYTES_MAX:
            raise TooManyRequests(
                "this master holds too many large requests at once: try again",
                retry_after_ms=1000,
                not_done=True,
            )


def _too_large() -> TooLarge:
    return TooLarge(f"Request entity too large: limit is {BODY_BYTES_MAX}")
