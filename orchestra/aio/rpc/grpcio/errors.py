"""Makes CallErrors of grpcio's errors, whose text alone tells what has happened."""

import re
from typing import Final

import grpc
import grpc.aio

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Code, Metadata

CODES: Final = {code: Code(code.value[0]) for code in grpc.StatusCode}
STATUS_CODES: Final = {code: status_code for status_code, code in CODES.items()}

# The message for a call that ended while a message was being sent. The cause is lost.
_INTERRUPTED: Final = "Internal error from Core"
# What the C core's own messages begin with. Servers send others with the same code.
_OWN: Final = re.compile(
    "failed to connect|dns resolution failed|domain name not found|errors resolving|stream removed"
    "|ping timeout|keepalive watchdog|socket closed|connection|recvmsg|sendmsg|broken pipe|transport closed"
)
# How those begin that mean that the call was never sent.
_UNSENT: Final = ("failed to connect", "dns resolution failed", "domain name not found", "errors resolving")
_UNTRUSTED: Final = "certificate_verify_failed"
_HUNG_UP: Final = re.compile(r"failed to connect.* last error: unavailable: [^ ]+ socket closed$")
# The cause in the C core's long messages, which also have addresses, files and functions. The first match
# counts: specific causes come before "failed to connect".
_CAUSES: Final = (
    ("hostname verification", causes.ANOTHER_ADDRESS),
    ("unwrap failed", causes.NO_CERTIFICATE),
    ("handshake read failed", causes.NO_TLS),
    ("connection refused", causes.REFUSED),
    ("no route to host", causes.NO_ROUTE),
    ("network is unreachable", causes.NO_NETWORK),
    ("domain name not found", causes.UNKNOWN_HOST),
    ("dns resolution failed", causes.UNKNOWN_HOST),
    ("errors resolving", causes.UNKNOWN_HOST),
    ("ping timeout", causes.FELL_SILENT),
    ("keepalive watchdog", causes.FELL_SILENT),
    ("timed out", causes.SILENT),
    ("timeout occurred", causes.SILENT),
    ("deadline exceeded", causes.SILENT),
    ("connection reset", causes.CLOSED),
    ("socket closed", causes.CLOSED),
    ("broken pipe", causes.CLOSED),
    ("failed to connect", causes.UNREACHABLE),
)


def call_error(error: grpc.aio.AioRpcError) -> CallError:
    """The CallError for a failed call."""
    code = CODES[error.code()]
    details = error.details() or ""
    trailing = metadata_of(error.trailing_metadata())
    sent = True
    if code is Code.INTERNAL and details == _INTERRUPTED:
        code = Code.UNAVAILABLE
        details = causes.CLOSED
    elif code is Code.UNAVAILABLE and not trailing:
        sent = not details.lower().startswith(_UNSENT)
        details = plain_cause(details)
    return CallError(
        code,
        details,
        initial_metadata=metadata_of(error.initial_metadata()),
        trailing_metadata=trailing,
        sent=sent,
    )


def plain_cause(message: str) -> str:
    """Why a connection failed, shorter than in the C core's message; a server's message as it is."""
    lowered = message.lower()
    if not _OWN.match(lowered):
        return message
    if _UNTRUSTED in lowered:
        reason = message[lowered.index(_UNTRUSTED) + len(_UNTRUSTED) :].strip(": ").removesuffix(": OK")
        return f"{causes.UNTRUSTED} ({reason})"
    if _HUNG_UP.match(lowered):
        return causes.HUNG_UP
    return next((cause for phrase, cause in _CAUSES if phrase in lowered), message)


def metadata_of(metadata: object) -> Metadata:
    """Metadata as the contract has it."""
    return tuple(metadata) if metadata else ()  # type: ignore[arg-type]
