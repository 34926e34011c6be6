"""Errors as Kubernetes' Status objects, with their HTTP codes. Pure."""

import math
from collections.abc import Mapping
from typing import Any, Final, cast

from orchestra.base.errors import (
    ApiError,
    BadRequest,
    Expired,
    Invalid,
    NotFound,
    PreconditionFailed,
    TooLarge,
    Violation,
    invalid,
)
from orchestra.objects.validation.causes import CombinatorViolation
from orchestra.pb import meta
from orchestra.pb.rest_v1_pb2 import Status

_CODES: Final = {
    "BadRequest": 400,
    "Unauthorized": 401,
    "Forbidden": 403,
    "NotFound": 404,
    "MethodNotAllowed": 405,
    "NotAcceptable": 406,
    "AlreadyExists": 409,
    "Conflict": 409,
    "Expired": 410,
    "RequestEntityTooLarge": 413,
    "UnsupportedMediaType": 415,
    "Invalid": 422,
    "TooManyRequests": 429,
    "ServiceUnavailable": 503,
    "Timeout": 504,
}
_CAUSES_MAX: Final = 200
_TEXT_CHARS_MAX: Final = 64 << 10


class NotAcceptable(BadRequest):
    """The response exists in none of the forms that the client accepts."""


class UnsupportedMediaType(BadRequest):
    """The request's body is of a type that this path does not take."""


# These have another reason over REST than over gRPC.
_REASONS: Final[Mapping[type[ApiError], str]] = {
    PreconditionFailed: "Conflict",
    TooLarge: "RequestEntityTooLarge",
    NotAcceptable: "NotAcceptable",
    UnsupportedMediaType: "UnsupportedMediaType",
}


def no_such_path() -> NotFound:
    """Returns the error for a path that the server does not have, in the words that clients look for."""
    return NotFound("the server could not find the requested resource")


def invalid_options(kind: str, field: str, message: str, reason: str) -> Invalid:
    """Returns the error for a parameter of a request. `kind` is Kubernetes' name for those of its verb."""
    return invalid(f"{kind}.meta.k8s.io", "", [Violation(field, message, reason)])


def failure(error: ApiError, group: str = "") -> Status:
    """Returns the Status of an error. `group` is that of the request's path, for an error that names none."""
    if error.given_status is not None:
        return Status(metadata=meta.ListMeta(), status="Failure", **cast("Any", error.given_status))
    error = _with_nil_paths(error)
    reason = _REASONS.get(type(error), error.reason)
    status = Status(
        status="Failure", message=_text(error.message), reason=reason, code=_CODES.get(reason, 500)
    )
    status.metadata.SetInParent()
    if isinstance(error, Expired) and error.continue_:
        setattr(status.metadata, "continue", error.continue_)
    details = status.details
    kind, _, own_group = error.kind.partition(".")
    if not own_group and group and error.message.startswith(f"{kind}.{group} "):
        own_group = group
    elif not own_group and kind[:1].isupper():
        own_group = "autoscaling" if kind == "Scale" else group
        if own_group and error.message.startswith(f'{kind} "'):
            status.message = _text(f"{kind}.{own_group}{error.message.removeprefix(kind)}")
    for field, value in (("name", error.name), ("group", own_group), ("kind", kind)):
        if value:
            setattr(details, field, _text(value))
    for each in error.violations[:_CAUSES_MAX]:
        details.causes.add(reason=each.reason, message=_text(each.message), field=_text(each.path) or None)
    # Clients repeat a request that has this, also a write.
    if error.retry_after_ms and (error.not_done or status.code == 429):
        details.retryAfterSeconds = math.ceil(error.retry_after_ms / 1000)
    return status


def _with_nil_paths(error: ApiError) -> ApiError:
    """Names the field `<nil>` where Kubernetes does. The tests of operators compare such messages."""
    worded = [
        each._replace(path="<nil>") if not each.path or isinstance(each, CombinatorViolation) else each
        for each in error.violations
    ]
    if worded == list(error.violations) or not error.message_lists_violations:
        return error
    return invalid(error.kind, error.name, worded)


def success(code: int | None = None) -> Status:
    """Returns the Status of a request that has succeeded and has no object to show."""
    return Status(metadata=meta.ListMeta(), status="Success", code=code)


def _text(text: str) -> str:
    """Bounds a text, and replaces what has no UTF-8 form: it may quote the request."""
    return text[:_TEXT_CHARS_MAX].encode(errors="replace").decode()
