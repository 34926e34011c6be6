"""Translates the gRPC errors of an external etcd cluster into those of `Store`.

It also classifies them: whether a retry may succeed, and whether the request certainly had no effect. etcd's
errors can be told apart only by their text. `NotProposed` is used only for errors of authentication,
authorization and TLS.

Source: etcd 3.4, etcdserver/api/v3rpc/rpctypes/error.go.
"""

from collections.abc import Callable, Iterable, Mapping

from orchestra.aio.rpc import causes
from orchestra.aio.rpc.contract import CallError, Code
from orchestra.store.kv.contract import NoSpace, NotProposed, StoreUnavailable
from orchestra.store.mvcc.errors import (
    CommandRefused,
    Compacted,
    Corrupt,
    DuplicateKey,
    EmptyKey,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    LeaseTtlTooLarge,
    RequestTooLarge,
    TooManyOperations,
)
from orchestra.store.mvcc.model import Op, Put, Range, Txn

COMPACTED = "etcdserver: mvcc: required revision has been compacted"
FUTURE_REVISION = "etcdserver: mvcc: required revision is a future revision"
LEASE_NOT_FOUND = "etcdserver: requested lease not found"
LEASE_EXISTS = "etcdserver: lease already exists"

# etcd's message -> a function that builds our error from that message.
_REFUSALS: Mapping[str, Callable[[str], CommandRefused]] = {
    "etcdserver: key is not provided": lambda _: EmptyKey(),
    "etcdserver: duplicate key given in txn request": lambda _: DuplicateKey(key=b""),
    "etcdserver: too many operations in txn request": TooManyOperations,
    "etcdserver: request is too large": RequestTooLarge,
    "etcdserver: too large lease TTL": LeaseTtlTooLarge,
    "etcdserver: key not found": lambda _: KeyNotFound(key=b""),
    "etcdserver: corrupt cluster": lambda _: Corrupt(),
    # etcd's messages do not name the revision or lease, so 0 is a placeholder. Code that knows the real value
    # replaces the error, as `_with_lease_or_key` does.
    COMPACTED: lambda _: Compacted(compact_revision=0),
    FUTURE_REVISION: lambda _: FutureRevision(requested=0, revision=0),
    LEASE_NOT_FOUND: lambda _: LeaseNotFound(lease=0),
    LEASE_EXISTS: lambda _: LeaseExists(lease=0),
}
_NO_SPACE = "etcdserver: mvcc: database space exceeded"
# etcd returns these before it appends the request to its Raft log.
_NO_EFFECT_MESSAGES = frozenset({"etcdserver: no leader", "etcdserver: too many requests"})
# Part of gRPC's message for a request or a response that exceeds the size limit.
_TOO_LARGE = "larger than max"
# The start of a connection error's message -> advice for the operator, which is appended to the message.
_ADVICE: Mapping[str, str] = {
    causes.UNTRUSTED: ": name its authority with --etcd-cafile",
    causes.CLIENT_CERTIFICATE_REFUSED: ": see --etcd-certfile",
    causes.NO_TLS: ": leave out https:// and the certificates",
    causes.CLOSED_IMMEDIATELY: ": if it speaks TLS, use https:// and --etcd-cafile",
    # This has no advice. It is listed so that `_tls_problem` recognizes it.
    causes.WRONG_HOSTNAME: "",
}
# Authentication and authorization errors.
_ACCESS_REFUSED: Mapping[str, str] = {
    "etcdserver: user name is empty": "it requires a user: see --etcd-user",
    "etcdserver: invalid auth token": "it rejects the token that it issued",
    "etcdserver: authentication failed, invalid user ID or password": "the user or the password is wrong",
    "etcdserver: permission denied": "the user may not read and write all keys, which Orchestra needs: "
    "grant that to one of its roles (etcdctl role grant-permission ROLE readwrite --prefix '')",
}
# The status codes that etcd returns without a quorum, and that gRPC returns when the connection breaks.
_UNAVAILABLE_CODES = frozenset(
    {
        Code.UNAVAILABLE,
        Code.DEADLINE_EXCEEDED,
        Code.CANCELLED,
        Code.UNKNOWN,
        Code.INTERNAL,
        Code.DATA_LOSS,
    }
)


def is_too_large(error: CallError) -> bool:
    """Whether gRPC, on our side or on etcd's, refused a request or a response for its size."""
    return error.code == Code.RESOURCE_EXHAUSTED and _TOO_LARGE in error.details.lower()


def had_no_effect(error: CallError) -> bool:
    """Whether the request certainly had no effect and never will, so that it may be retried."""
    return error.details in _NO_EFFECT_MESSAGES or not error.sent


def is_unavailable(error: CallError) -> bool:
    """Whether a retry may succeed, at another member or later."""
    return error.code in _UNAVAILABLE_CODES or error.details in _NO_EFFECT_MESSAGES


def store_error(error: CallError, address: str, request: Txn | Range | None = None) -> Exception:
    """Returns the Store's error for an error of etcd. `request` is used to name the refused lease or key."""
    details = error.details
    build_error = _REFUSALS.get(details)
    if build_error is not None:
        return _with_lease_or_key(build_error(details), request)
    if details == _NO_SPACE:
        return NoSpace(
            f"etcd at {address} has used up its quota: compact and defragment it, then disarm its alarm"
        )
    if details in _ACCESS_REFUSED:
        return NotProposed(f"etcd at {address} refuses the request: {_ACCESS_REFUSED[details]}")
    if failure := _tls_problem(error):
        return NotProposed(f"cannot connect to etcd at {address}: {failure}")
    if is_too_large(error):
        return RequestTooLarge(f"request or response is too large for etcd at {address}: {details}")
    if is_unavailable(error):
        caveat = "" if had_no_effect(error) else "; a write may or may not have been applied"
        return StoreUnavailable(f"etcd at {address} is unavailable: {cause(error)}{caveat}")
    return CommandRefused(f"etcd at {address} refuses the request: {cause(error)}")


def cause(error: CallError) -> str:
    """Why a call failed, worded for an operator."""
    details = error.details
    if details.startswith("etcdserver"):
        return _ACCESS_REFUSED.get(details, details)
    return _tls_problem(error) or error.cause


def _tls_problem(error: CallError) -> str:
    """Returns why the TLS settings prevent a connection, with advice, or "" for any other error."""
    prefix = next((prefix for prefix in _ADVICE if error.details.startswith(prefix)), None)
    return "" if error.sent or prefix is None else error.details + _ADVICE[prefix]


def _with_lease_or_key(refusal: CommandRefused, request: Txn | Range | None) -> CommandRefused:
    """Adds to an error the first lease or key of the request that may have caused it."""
    puts = [op for op in _flatten([request] if request is not None else []) if isinstance(op, Put)]
    if isinstance(refusal, LeaseNotFound):
        return LeaseNotFound(next((put.lease for put in puts if put.lease), 0))
    if isinstance(refusal, KeyNotFound):
        return KeyNotFound(next((put.key for put in puts if put.ignore_value or put.ignore_lease), b""))
    return refusal


def requested_revision(request: Txn | Range) -> int:
    """The highest revision at which a request reads, or 0 if it reads only the newest."""
    return max((op.revision for op in _flatten([request]) if isinstance(op, Range)), default=0)


def _flatten(ops: Iterable[Op]) -> Iterable[Op]:
    for op in ops:
        if isinstance(op, Txn):
            yield from _flatten(op.success)
            yield from _flatten(op.failure)
        else:
            yield op
