"""Formats exceptions as the lines that the command line prints on standard error, in kubectl's style."""

from orchestra.base.errors import (
    ApiError,
    DeadlineExceeded,
    Invalid,
    OrchestraError,
    Reported,
    Unavailable,
    UsageError,
)

# Escapes for all control characters except tab and newline.
_ESCAPES = {code: f"\\x{code:02x}" for code in (*range(9), *range(11, 32), *range(127, 160))}


def explain_encoding_error(error: Exception) -> Exception:
    """Converts the encoding error of an argument that is not UTF-8 to a UsageError. Returns others as is."""
    if not isinstance(error, UnicodeEncodeError) or not "\udc80" <= error.object[error.start] <= "\udcff":
        return error
    # Python keeps undecodable bytes of arguments as surrogates.
    shown = error.object[max(error.start - 40, 0) : error.start + 40].encode("utf-8", "surrogateescape")
    return UsageError(f"not text in UTF-8: {shown!r}")


def is_connection_failure(error: Exception) -> bool:
    """Whether the error means that no connection to any master could be made."""
    # The client library words its connection errors this way. They have no exception class of their own.
    return isinstance(error, Unavailable) and error.message.startswith("cannot reach")


def format_error(error: Exception) -> list[str]:
    """Returns the lines to print for an error.

    Control characters are escaped, so that text from elsewhere, such as a webhook, cannot control the
    terminal.
    """
    return [line.translate(_ESCAPES) for line in _unescaped_lines(error)]


def _unescaped_lines(error: Exception) -> list[str]:
    if isinstance(error, Reported):
        return error.lines
    if isinstance(error, Invalid):
        subject = f'{error.kind} "{error.name}"' if error.kind else error.message.split(" is invalid", 1)[0]
        if not error.violations:
            return [f"Error from server (Invalid): {error.message}"]
        if len(error.violations) == 1:
            return [f"The {subject} is invalid: {error.violations[0]}"]
        return [f"The {subject} is invalid: ", *(f"* {violation}" for violation in error.violations)]
    if isinstance(error, Unavailable | DeadlineExceeded):
        # No "Error from server" here: the client library also raises these itself if no server answers.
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
