"""Says why a delivery has failed. The libraries' own messages quote URLs, so none of them is passed on."""

import os
import socket
import ssl
from collections.abc import Sequence
from typing import NamedTuple


class Failure(NamedTuple):
    why: str
    # The settings are wrong, so a retry cannot help.
    is_invalid: bool = False
    # If some recipients have got the message, the indexes of the others.
    missed: Sequence[int] = ()

    @property
    def is_partial(self) -> bool:
        return bool(self.missed)


def describe_status(status: int) -> str:
    if 300 <= status < 400:
        return f"it redirects with the HTTP status {status}: give the final URL, which must need no sign-in"
    return f"it answers with the HTTP status {status}"


def describe_error(error: BaseException) -> str:
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError):
            return "its TLS certificate is not trusted"
        if isinstance(cause, ssl.SSLError):
            return "the TLS handshake has failed"
        if isinstance(cause, socket.gaierror):
            return "its host name cannot be resolved"
        if isinstance(cause, TimeoutError):
            return "it does not answer in time"
        if isinstance(cause, OSError) and isinstance(cause.errno, int) and cause.errno > 0:
            return os.strerror(cause.errno).lower()
        cause = cause.__cause__ or cause.__context__
    return f"the request has failed ({type(error).__name__})"
