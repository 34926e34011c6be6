"""Converts ApiErrors to gRPC statuses with google.rpc details on the server, and back on the client.

Codes and details follow https://google.aip.dev/193. ErrorInfo.reason is Kubernetes' StatusReason. It decides
the class of the received ApiError, because several classes share a code. For a call that got no such status,
for example because the master is down, the client writes a message of its own.
"""

from collections.abc import Mapping
from typing import Final, NoReturn

from google.protobuf.any_pb2 import Any as AnyMessage
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.rpc import error_details_pb2 as details
from google.rpc.status_pb2 import Status

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Code, Context
from orchestra.aio.rpc.limits import METADATA_BYTES_MAX, RESPONSE_BYTES_MAX
from orchestra.aio.rpc.metadata import WARNING
from orchestra.base.errors import (
    API_ERRORS,
    AlreadyExists,
    ApiError,
    BadRequest,
    Conflict,
    DeadlineExceeded,
    Expired,
    Forbidden,
    InternalError,
    Invalid,
    NotFound,
    NotSupported,
    PreconditionFailed,
    TooManyRequests,
    Unauthorized,
    Unavailable,
    Violation,
    invalid,
)
from orchestra.base.units import NS_PER_MS
from orchestra.pb import PARSE_ERRORS

DOMAIN: Final = "orchestra"
DETAILS_KEY: Final = "grpc-status-details-bin"
# An error whose `not_done` is true promises that the request has not taken effect and never will. This is
# sent as the entry "done": "no" in ErrorInfo.metadata.
_DONE: Final = "done"
_NO: Final = "no"
_MESSAGE_CHARS_MAX: Final = 2048
_TRUNCATION_MARK: Final = " …"
# The most warnings that are sent with an error. The gRPC trailers have a size limit, and must hold both the
# warnings and the error's details.
_WARNINGS_MAX: Final = 16

CODES: Final[Mapping[type[ApiError], Code]] = {
    NotFound: Code.NOT_FOUND,
    AlreadyExists: Code.ALREADY_EXISTS,
    Conflict: Code.ABORTED,
    PreconditionFailed: Code.FAILED_PRECONDITION,
    Invalid: Code.INVALID_ARGUMENT,
    BadRequest: Code.INVALID_ARGUMENT,
    Forbidden: Code.PERMISSION_DENIED,
    Unauthorized: Code.UNAUTHENTICATED,
    Expired: Code.OUT_OF_RANGE,
    TooManyRequests: Code.RESOURCE_EXHAUSTED,
    Unavailable: Code.UNAVAILABLE,
    DeadlineExceeded: Code.DEADLINE_EXCEEDED,
    NotSupported: Code.UNIMPLEMENTED,
    InternalError: Code.INTERNAL,
}

_BY_REASON: Final = {cls.reason: cls for cls in API_ERRORS}
# The error class for a status without Orchestra's details, such as one that gRPC itself has produced. Invalid
# and BadRequest share a code, which maps to BadRequest here.
_BY_CODE: Final[Mapping[Code, type[ApiError]]] = {
    code: cls for cls, code in CODES.items() if cls is not Invalid
}
# The errors whose status includes a ResourceInfo, and those whose status includes a PreconditionFailure.
_WITH_RESOURCE_INFO: Final = (NotFound, AlreadyExists, Conflict)
_WITH_PRECONDITION_FAILURE: Final = (PreconditionFailed, Conflict)


def to_status(error: ApiError) -> Status:
    """Converts an error to a google.rpc.Status. Violations that do not fit into the trailers are omitted."""
    message = error.message
    if len(message) > _MESSAGE_CHARS_MAX:
        message = message[:_MESSAGE_CHARS_MAX] + _TRUNCATION_MARK
    kind = error.kind[:_MESSAGE_CHARS_MAX]
    name = error.name[:_MESSAGE_CHARS_MAX]
    status = Status(code=code_of(error).value, message=message)
    _add(status, details.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=_metadata_of(error)))
    if isinstance(error, _WITH_RESOURCE_INFO) and (kind or name):
        _add(status, details.ResourceInfo(resource_type=kind, resource_name=name, description=message))
    if isinstance(error, _WITH_PRECONDITION_FAILURE):
        failed = details.PreconditionFailure.Violation(
            type=error.reason, subject=f"{kind}/{name}", description=message
        )
        _add(status, details.PreconditionFailure(violations=[failed]))
    if error.violations:
        _add(status, _bad_request(error))
    if error.retry_after_ms is not None:
        seconds, ms = divmod(error.retry_after_ms, 1000)
        _add(status, details.RetryInfo(retry_delay=Duration(seconds=seconds, nanos=ms * NS_PER_MS)))
    return status


def code_of(error: ApiError) -> Code:
    return CODES[_BY_REASON[error.reason]]


async def abort(context: Context, error: ApiError) -> NoReturn:
    """Ends the call with the error, and with the warnings that its handler has added. It always raises."""
    status = to_status(error)
    warnings = [each for each in context.trailing_metadata() if each[0] == WARNING][:_WARNINGS_MAX]
    await context.abort(
        code_of(error), status.message, (*warnings, (DETAILS_KEY, status.SerializeToString()))
    )


def from_call_error(error: CallError, target: str = "") -> ApiError:
    """Returns the ApiError for a failed call, of the same class as the error that the server raised.

    `target` is the dialed address, or several separated by commas. It appears in error messages.
    """
    status = _details_of(error)
    if status is None:
        return _without_details(error, target)
    found = {type(part): part for part in _unpacked(status)}
    info = found.get(details.ErrorInfo)
    if not isinstance(info, details.ErrorInfo) or info.domain != DOMAIN:
        return _without_details(error, target)
    cls = _BY_REASON.get(info.reason) or _BY_CODE.get(error.code, InternalError)
    kind = info.metadata.get("kind", "")
    name = info.metadata.get("name", "")
    bad = found.get(details.BadRequest)
    retry = found.get(details.RetryInfo)
    violations = (
        [Violation(v.field, v.description, v.reason) for v in bad.field_violations]
        if isinstance(bad, details.BadRequest)
        else []
    )
    message = status.message
    if cls is Invalid and message.endswith(_TRUNCATION_MARK) and violations:
        # Rebuild the untruncated message, which lists the violations.
        message = invalid(kind, name, violations).message
    retry_after_ms = None
    if isinstance(retry, details.RetryInfo):
        retry_after_ms = retry.retry_delay.seconds * 1000 + retry.retry_delay.nanos // NS_PER_MS
    return cls(
        message,
        kind=kind,
        name=name,
        violations=violations,
        retry_after_ms=retry_after_ms,
        not_done=info.metadata.get(_DONE) == _NO,
    )


def is_from_orchestra(error: CallError) -> bool:
    """Whether the error has status details, and so came from an Orchestra server, not from gRPC itself."""
    return _details_of(error) is not None


def _metadata_of(error: ApiError) -> dict[str, str]:
    done = _NO if error.not_done else ""
    entries = (("kind", error.kind), ("name", error.name), (_DONE, done))
    return {key: value[:_MESSAGE_CHARS_MAX] for key, value in entries if value}


def _bad_request(error: ApiError) -> details.BadRequest:
    """Returns as many of the error's violations as fit into half of the trailers' size limit."""
    bytes_left = METADATA_BYTES_MAX // 2
    answer = details.BadRequest()
    for violation in error.violations:
        # The 16 bytes allow for protobuf's tags and lengths.
        bytes_left -= len((violation.path + violation.message + violation.reason).encode()) + 16
        if bytes_left < 0:
            break
        answer.field_violations.add(
            field=violation.path, description=violation.message, reason=violation.reason
        )
    return answer


def _add(status: Status, detail: Message) -> None:
    packed = AnyMessage()
    packed.Pack(detail)
    status.details.append(packed)


_DETAILS: Final = {
    cls.DESCRIPTOR.full_name: cls
    for cls in (
        details.ErrorInfo,
        details.ResourceInfo,
        details.PreconditionFailure,
        details.BadRequest,
        details.RetryInfo,
    )
}


def _unpacked(status: Status) -> list[Message]:
    parts: list[Message] = []
    for packed in status.details:
        cls = _DETAILS.get(packed.TypeName())
        if cls is not None:
            part = cls()
            packed.Unpack(part)
            parts.append(part)
    return parts


def _details_of(error: CallError) -> Status | None:
    for key, value in error.trailing_metadata:
        if key == DETAILS_KEY:
            try:
                return Status.FromString(value if isinstance(value, bytes) else value.encode())
            except PARSE_ERRORS:
                return None
    return None


def _without_details(error: CallError, target: str) -> ApiError:
    """Returns the ApiError for a failure of the connection, or for a status that is not from Orchestra."""
    code = error.code
    text = error.details
    where = f" at {target}" if target else ""
    if code is Code.UNAVAILABLE and not error.sent:
        # "" if the failure is not about TLS.
        tls_explanation = causes.advice(text)
        if tls_explanation:
            return Unavailable(f"cannot connect to the master{where}: {tls_explanation}")
        if "," in target:
            return Unavailable(f"cannot reach any master{where}: do they run?")
        if text.startswith(causes.UNKNOWN_HOST):
            return Unavailable(f"cannot reach the master{where}: {text}")
        return Unavailable(f"cannot reach the master{where}: is it running?")
    if code is Code.UNAVAILABLE:
        return Unavailable(f"the connection to the master{where} was lost: {error.cause}")
    if code is Code.CANCELLED:
        return Unavailable("the connection to the master was closed")
    if code is Code.DEADLINE_EXCEEDED:
        return DeadlineExceeded(
            f"no answer from the master{where} in time: the request may or may not have taken effect"
        )
    if code is Code.RESOURCE_EXHAUSTED and "larger than max" in text:
        limit = RESPONSE_BYTES_MAX // (1024 * 1024)
        return BadRequest(
            f"the message is larger than the limit (requests 4 MiB, responses {limit} MiB): {text}"
        )
    if code is Code.UNIMPLEMENTED:
        return NotSupported(f"the server{where} does not know this call: is it an Orchestra master? ({text})")
    return _BY_CODE.get(code, InternalError)(f"the call to the master{where} failed: {error.cause}")
