"""Maps the Store's errors to the API's."""

from collections.abc import Callable, Mapping
from typing import Any

from orchestra.base.errors import (
    ApiError,
    BadRequest,
    DeadlineExceeded,
    Expired,
    InternalError,
    TooLarge,
    Unavailable,
)
from orchestra.store.kv.contract import (
    Compacted,
    FutureRevision,
    LeaseNotFound,
    NotProposed,
    Refused,
    StoreUnavailable,
)
from orchestra.store.mvcc.errors import Corrupt, RequestTooLarge, SpaceExceeded

RETRY_AFTER_MS = 200

# The message of a write whose guards do not hold.
NOT_THE_LEADER = "no longer the leader: nothing was written; retry with the master that leads now"


def _expired(error: Compacted) -> ApiError:
    return Expired(
        f"the requested resource version is too old: the oldest kept is {error.compact_revision}; list again"
    )


_TABLE: Mapping[type[Exception], Callable[[Any], ApiError]] = {
    Compacted: _expired,
    FutureRevision: lambda error: BadRequest(f"resource version is in the future: {error}"),
    LeaseNotFound: lambda error: Unavailable(
        f"the lease has expired: {error}", retry_after_ms=RETRY_AFTER_MS
    ),
    RequestTooLarge: lambda error: TooLarge(f"the object is too large to be stored: {error}"),
    SpaceExceeded: lambda error: Unavailable(f"the store is full: {error}", retry_after_ms=RETRY_AFTER_MS),
    Corrupt: lambda error: Unavailable(f"the store refuses writes: {error}", retry_after_ms=RETRY_AFTER_MS),
    Refused: lambda error: InternalError(f"the store refused the request: {error}"),
    StoreUnavailable: lambda error: Unavailable(
        f"the store is unavailable: {error}",
        retry_after_ms=RETRY_AFTER_MS,
        not_done=isinstance(error, NotProposed),
    ),
    TimeoutError: lambda error: DeadlineExceeded(
        "the store did not answer in time; a write may or may not have been applied: read, then retry"
    ),
}

_KNOWN = tuple(_TABLE)


def api_error(error: Exception) -> ApiError:
    """The API's error for one of the Store's: the first row of the table that matches."""
    for known, made in _TABLE.items():
        if isinstance(error, known):
            return made(error)
    return InternalError(f"the store has failed: {error}")


class _Mapping:
    """A class, because a generator would cost each call of the store several times as much."""

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, _KNOWN):
            raise api_error(error) from error


def mapped() -> _Mapping:
    """Turns the Store's errors raised in the block into the API's, with the cause chained."""
    return _Mapping()
