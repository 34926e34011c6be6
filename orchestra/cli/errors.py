"""Turns errors into the lines that kubectl would print."""

from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    Invalid,
    OrchestraError,
    Reported,
    Unavailable,
    UsageError,
)

_ESCAPES = {code: f"\\x{code:02x}" for code in (*range(9), *range(11, 32), *range(127, 160))}


def as_typed(error: Exception) -> Exception:
    """A UsageError instead of an encoding error, if an argument is not UTF-8. Other errors stay."""
    if not isinstance(error, UnicodeEncodeError) or not "\udc80" <= error.object[error.start] <= "\udcff":
        return error
    # Python keeps undecodable bytes of arguments as surrogates.
    shown = error.object[max(error.start - 40, 0) : error.start + 40].encode("utf-8", "surrogateescape")
    return UsageError(f"not text in UTF-8: {shown!r}")


def is_unreached(error: Exception) -> bool:
    """Whether no master could be connected to."""
    return isinstance(error, Unavailable) and error.message.startswith("cannot reach")


def sentences(error: Exception) -> list[str]:
    """The lines to print on standard error. A webhook's text in them cannot control the terminal."""
    return [line.translate(_ESCAPES) for line in _sentences(error)]


def _sentences(error: Exception) -> list[str]:
    if isinstance(error, Reported):
        return error.lines
    if isinstance(error, Invalid):
        named = f'{error.kind} "{error.name}"' if error.kind else error.message.split(" is invalid", 1)[0]
        if not error.violations:
            return [f"Error from server (Invalid): {error.message}"]
        if len(error.violations) == 1:
            return [f"The {named} is invalid: {error.violations[0]}"]
        return [f"The {named} is invalid: ", *(f"* {violation}" for violation in error.violations)]
    if isinstance(error, Unavailable | DeadlineExceeded):
        return [f"error: {error.message}"]
    if isinstance(error, ApiError):
        return [f"Error from server ({error.reason}): {error.message}"]
    if isinstance(error, OrchestraError):
        return [f"error: {error}"]
    if isinstance(error, OSError) and error.strerror:
        return [
            f"error: {error.filename}: {error.strerror}" if error.filename else f"error: {error.strerror}"
        ]
    message = " ".join(str(error).split())
    return [f"error: {type(error).__name__}: {message}" if message else f"error: {type(error).__name__}"]
