"""Converts Orchestra's API errors to Kubernetes' Status objects, with their HTTP status codes.

It does no I/O.
"""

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

# The HTTP status for each reason of a Status. Any other reason is a 500.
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
# A Status lists at most this many causes.
_CAUSES_MAX: Final = 200
# Messages, names and field paths in a Status are truncated to this length.
_TEXT_CHARS_MAX: Final = 64 << 10


class NotAcceptable(BadRequest):
    """The response is not available in any format that the client accepts."""


class UnsupportedMediaType(BadRequest):
    """The request's body has a media type that this path does not accept."""


# A Status normally gets the error's `reason` attribute as its reason. These errors get a different one.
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
    """Returns the error for an invalid query parameter. `kind` is ListOptions, CreateOptions or the like."""
    return invalid(f"{kind}.meta.k8s.io", name="", violations=[Violation(field, message, reason)])


def failure_status(error: ApiError, group: str = "") -> Status:
    """Returns the Status of an error. `group` is the URL path's API group, for an error that names none."""
    if error.given_status is not None:
        # The error carries a ready-made Status, such as an admission webhook's denial.
        return Status(metadata=meta.ListMeta(), status="Failure", **cast("Any", error.given_status))
    error = _with_nil_paths(error)
    reason = _REASONS.get(type(error), error.reason)
    status = Status(
        status="Failure", message=_sanitize(error.message), reason=reason, code=_CODES.get(reason, 500)
    )
    status.metadata.SetInParent()
    if isinstance(error, Expired) and error.continue_:
        # An expired list can offer a token with which the client may continue anyway.
        setattr(status.metadata, "continue", error.continue_)
    details = status.details
    # `error.kind` is a resource (`deployments`) or a kind (`Deployment`), perhaps followed by `.GROUP`.
    # Kubernetes' errors name the group, so `group` is used where `error.kind` has none. For example,
    # `Deployment "web" is invalid` becomes `Deployment.apps "web" is invalid`, and `details.group` is `apps`.
    kind, _, error_group = error.kind.partition(".")
    if not error_group and group and error.message.startswith(f"{kind}.{group} "):
        error_group = group
    elif not error_group and kind[:1].isupper():
        error_group = "autoscaling" if kind == "Scale" else group
        if error_group and error.message.startswith(f'{kind} "'):
            status.message = _sanitize(f"{kind}.{error_group}{error.message.removeprefix(kind)}")
    for field, value in (("name", error.name), ("group", error_group), ("kind", kind)):
        if value:
            setattr(details, field, _sanitize(value))
    for each in error.violations[:_CAUSES_MAX]:
        details.causes.add(
            reason=each.reason, message=_sanitize(each.message), field=_sanitize(each.path) or None
        )
    # Clients retry any request that gets a Retry-After, even a write. So it is sent only if the request
    # certainly had no effect.
    if error.retry_after_ms and (error.not_done or status.code == 429):
        details.retryAfterSeconds = math.ceil(error.retry_after_ms / 1000)
    return status


def _with_nil_paths(error: ApiError) -> ApiError:
    """Sets a violation's field to `<nil>` where Kubernetes does.

    Kubernetes does so if the violation has no path, or if a custom resource fails `allOf`, `anyOf`, `oneOf`
    or `not` in its schema (a CombinatorViolation). The test suites of operators compare such messages.
    """
    violations = [
        each._replace(path="<nil>") if not each.path or isinstance(each, CombinatorViolation) else each
        for each in error.violations
    ]
    # `invalid` builds a new error whose message lists the violations. So an error with a hand-written message
    # is left as it is.
    if violations == list(error.violations) or not error.message_lists_violations:
        return error
    return invalid(error.kind, error.name, violations)


def success_status(code: int | None = None) -> Status:
    """Returns the Status of a request that has succeeded and has no object to return."""
    return Status(metadata=meta.ListMeta(), status="Success", code=code)


def _sanitize(text: str) -> str:
    """Truncates a text, and replaces characters that UTF-8 cannot encode. The text may quote the request."""
    return text[:_TEXT_CHARS_MAX].encode(errors="replace").decode()
