"""Orchestra's exceptions. Most are errors of the API, one for each StatusReason of Kubernetes.

The object store raises them, the server sends them as gRPC statuses or as Kubernetes' Status objects, and the
client raises them again. A message states what is wrong, where, and what the user can do.

This module is public: programs that use `orchestra.client` import its names, so they must not change.
"""

from collections.abc import Sequence
from typing import ClassVar, NamedTuple


class Violation(NamedTuple):
    """A validation error of one field, like Kubernetes' StatusCause.

    path: the field as in a manifest (`spec.template.spec.containers[0].image`), "" for the whole object.
    reason: Kubernetes' CauseType (`FieldValueRequired`, `FieldValueInvalid`, `FieldValueNotSupported`,
    `FieldValueDuplicate`, `FieldValueForbidden`, `FieldValueTooLong`, `FieldValueTypeInvalid`,
    `FieldValueUnknown`).
    """

    path: str
    message: str
    reason: str = "FieldValueInvalid"

    def __str__(self) -> str:
        return f"{self.path}: {self.message}" if self.path else self.message


class OrchestraError(Exception):
    """Base class of Orchestra's errors. str() is a sentence for the user."""


class UsageError(OrchestraError):
    """Wrong arguments; the command line exits with code 2."""


class Reported(OrchestraError):
    """A CLI command has failed. `lines` are its error messages, already formatted for printing."""

    def __init__(self, lines: Sequence[str]) -> None:
        super().__init__("\n".join(lines))
        self.lines = list(lines)


class NewerFormat(OrchestraError):
    """A later release has written the data. `subject` names it, such as "the backup /srv/b.snapshot"."""

    def __init__(self, subject: str, found: int, supported: int) -> None:
        super().__init__(
            f"{subject} has format {found}, and this version of Orchestra reads formats up to {supported}: "
            "use the version that wrote it, or a later one"
        )


class ApiError(OrchestraError):
    """An API request failed. `reason` is Kubernetes' StatusReason.

    kind, name: the object that the error is about, if any. `kind` is a kind or a resource, as in Kubernetes'
    StatusDetails.
    not_done: True if the request certainly had and will have no effect, so that even a write can be sent
    again. False means that this is not known.
    """

    reason: ClassVar[str] = "InternalError"
    # Whether an admission webhook or an admission policy caused the error. The same write may succeed later,
    # once the webhook has recovered or the policy has been edited.
    is_from_review = False
    # For an error of an admission webhook: ready-made fields of a Kubernetes Status, such as `message` and
    # `code`. The REST API then responds with these, instead of deriving them from the other attributes.
    given_status: dict[str, object] | None = None
    # True if `message` was generated from `violations` by the function `invalid` below. Code that edits the
    # violations may then generate it again, without losing a hand-written message.
    message_lists_violations = False

    def __init__(
        self,
        message: str,
        *,
        kind: str = "",
        name: str = "",
        violations: Sequence[Violation] = (),
        retry_after_ms: int | None = None,
        not_done: bool = False,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.kind = kind
        self.name = name
        self.violations = tuple(violations)
        self.retry_after_ms = retry_after_ms
        self.not_done = not_done


class NotFound(ApiError):
    """The object or the kind does not exist."""

    reason = "NotFound"


class AlreadyExists(ApiError):
    """An object of that name exists already."""

    reason = "AlreadyExists"


class Conflict(ApiError):
    """The object has changed since it was read: read it again and retry."""

    reason = "Conflict"


class PreconditionFailed(ApiError):
    """The object does not have the uid or resourceVersion that the caller required."""

    reason = "PreconditionFailed"


class Invalid(ApiError):
    """The object fails validation; `violations` lists every field."""

    reason = "Invalid"


class BadRequest(ApiError):
    """The request is malformed, as with a selector that does not parse or a patch that is not JSON."""

    reason = "BadRequest"


class TooLarge(BadRequest):
    """An object or a patch exceeds a size limit. The REST API returns 413; gRPC treats it as a BadRequest."""


class Forbidden(ApiError):
    """The caller may not do this, or the current state forbids it, as in a terminating namespace."""

    reason = "Forbidden"


class Unauthorized(Forbidden):
    """The caller has no credentials that the cluster accepts."""

    reason = "Unauthorized"


class Expired(ApiError):
    """The requested revision has been compacted: list again, and watch from the list's revision."""

    reason = "Expired"
    # If a list's continue token has expired: a new token that reads the rest of the list at the newest
    # revision.
    continue_: str = ""


class TooManyRequests(ApiError):
    """The server is at a limit; retry after `retry_after_ms`."""

    reason = "TooManyRequests"


class Unavailable(ApiError):
    """The master or a node's agent is unreachable; a retry may succeed."""

    reason = "ServiceUnavailable"


class DeadlineExceeded(ApiError):
    """No answer in time; the request may or may not have taken effect."""

    reason = "Timeout"


class NotSupported(ApiError):
    """The server does not support this operation."""

    reason = "MethodNotAllowed"


class InternalError(ApiError):
    """A defect in Orchestra; the master's log has the cause."""

    reason = "InternalError"


# One class for each `reason`, so that a client can raise the error that a response names.
API_ERRORS: tuple[type[ApiError], ...] = (
    NotFound,
    AlreadyExists,
    Conflict,
    PreconditionFailed,
    Invalid,
    BadRequest,
    Forbidden,
    Unauthorized,
    Expired,
    TooManyRequests,
    Unavailable,
    DeadlineExceeded,
    NotSupported,
    InternalError,
)


def invalid(kind: str, name: str, violations: Sequence[Violation]) -> Invalid:
    """The error for an object that fails validation, with Kubernetes' wording."""
    causes = str(violations[0]) if len(violations) == 1 else "[" + ", ".join(map(str, violations)) + "]"
    error = Invalid(f'{kind} "{name}" is invalid: {causes}', kind=kind, name=name, violations=violations)
    error.message_lists_violations = True
    return error


def too_many_values(subject: str, limit: int) -> TooLarge:
    """Returns the error for a request or an object that has over `limit` fields and list items in total."""
    return TooLarge(f"Request entity too large: {subject} has more than {limit} values")


def not_found(resource: str, name: str) -> NotFound:
    """Returns the error for a missing object, such as `pods "web" not found`."""
    return NotFound(f'{resource} "{name}" not found', kind=resource, name=name)


def forbidden(resource: str, name: str, why: str) -> Forbidden:
    """Returns the Forbidden error for a write to the named object, with Kubernetes' wording."""
    return Forbidden(refusal(f'{resource} "{name}"', why), kind=resource, name=name)


def refusal(subject: str, why: str) -> str:
    """Returns the message of a Forbidden error, such as `pods "web" is forbidden: WHY`."""
    return f"{subject} is forbidden: {why}"
