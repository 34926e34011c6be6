"""Converts the errors of the grpcio library to CallErrors.

grpcio reports all connection failures as UNAVAILABLE, so their causes have to be recognized by their text.
"""

import re
from collections.abc import Iterable
from typing import Final

import grpc
import grpc.aio

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Code, Metadata

# From grpcio's status codes to ours, and back.
CODES: Final = {code: Code(code.value[0]) for code in grpc.StatusCode}
STATUS_CODES: Final = {code: status_code for status_code, code in CODES.items()}

# grpcio's message for a call that ended while a message was being sent. The real cause is lost.
_INTERRUPTED: Final = "Internal error from Core"
# Matches the start of the messages of grpcio's C core. Any other message with the code UNAVAILABLE comes from
# a server.
_C_CORE_MESSAGE: Final = re.compile(
    "failed to connect|dns resolution failed|domain name not found|errors resolving|stream removed"
    "|ping timeout|keepalive watchdog|socket closed|connection|recvmsg|sendmsg|broken pipe|transport closed"
)
# The prefixes of the messages which mean that the call was never sent.
_UNSENT: Final = ("failed to connect", "dns resolution failed", "domain name not found", "errors resolving")
# The client does not trust the server's certificate. The reason follows this phrase.
_UNTRUSTED: Final = "certificate_verify_failed"
# The server has accepted the connection, but closed it before it was ready for calls.
_CLOSED_IMMEDIATELY: Final = re.compile(r"failed to connect.* last error: unavailable: [^ ]+ socket closed$")
# Phrases in the C core's long messages, and the cause that each one indicates. The first match counts, so
# specific causes come before "failed to connect".
_CAUSES: Final = (
    ("hostname verification", causes.WRONG_HOSTNAME),
    # The server has rejected the client's TLS certificate, or the lack of one.
    ("unwrap failed", causes.CLIENT_CERTIFICATE_REFUSED),
    ("handshake read failed", causes.NO_TLS),
    ("connection refused", causes.REFUSED),
    ("no route to host", causes.NO_ROUTE),
    ("network is unreachable", causes.NO_NETWORK),
    ("domain name not found", causes.UNKNOWN_HOST),
    ("dns resolution failed", causes.UNKNOWN_HOST),
    ("errors resolving", causes.UNKNOWN_HOST),
    ("ping timeout", causes.STOPPED_RESPONDING),
    ("keepalive watchdog", causes.STOPPED_RESPONDING),
    ("timed out", causes.TIMED_OUT),
    ("timeout occurred", causes.TIMED_OUT),
    ("deadline exceeded", causes.TIMED_OUT),
    ("connection reset", causes.CLOSED),
    ("socket closed", causes.CLOSED),
    ("broken pipe", causes.CLOSED),
    ("failed to connect", causes.UNREACHABLE),
)


def call_error(error: grpc.aio.AioRpcError) -> CallError:
    """Returns the CallError for a failed call."""
    return status_of(error, metadata_of(error.initial_metadata()))


def status_of(ended: grpc.aio.AioRpcError | grpc.Call, initial_metadata: Metadata = ()) -> CallError:
    """Returns the status of a call that has ended, which may be OK."""
    code = CODES[ended.code()]
    details = ended.details() or ""
    trailing = metadata_of(ended.trailing_metadata())
    sent = True
    if code is Code.INTERNAL and details == _INTERRUPTED:
        code = Code.UNAVAILABLE
        details = causes.CLOSED
    elif code is Code.UNAVAILABLE and not trailing:
        # An error with trailing metadata comes from a server. This one has none, and so may be grpcio's own.
        sent = not details.lower().startswith(_UNSENT)
        details = plain_cause(details)
    return CallError(code, details, initial_metadata=initial_metadata, trailing_metadata=trailing, sent=sent)


def plain_cause(message: str) -> str:
    """Shortens a message of grpcio's C core to a constant of `causes`. Returns other messages unchanged."""
    lowered = message.lower()
    if not _C_CORE_MESSAGE.match(lowered):
        return message
    if _UNTRUSTED in lowered:
        reason = message[lowered.index(_UNTRUSTED) + len(_UNTRUSTED) :].strip(": ").removesuffix(": OK")
        return f"{causes.UNTRUSTED} ({reason})"
    if _CLOSED_IMMEDIATELY.match(lowered):
        return causes.CLOSED_IMMEDIATELY
    return next((cause for phrase, cause in _CAUSES if phrase in lowered), message)


def metadata_of(metadata: Iterable[tuple[str, str | bytes]] | None) -> Metadata:
    """Converts grpcio's metadata, which may be None, to a tuple of pairs."""
    return tuple(metadata) if metadata else ()
