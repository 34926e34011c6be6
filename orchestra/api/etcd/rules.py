"""What each method of etcd's API asks for, in the terms of roles.

A key below /registry/ is its object, and a range there is a list. Any other key is of the resource `keys`,
and is named by its first part: `app/` for app/config, `/app/` for /app/config. A range that crosses these
borders, or touches the masters' own keys, needs cluster-admin.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Any, Final, NoReturn

from google.protobuf.message import DecodeError

from orchestra.aio.rpc.contract import Context
from orchestra.api.etcd.errors import status_of_refusal
from orchestra.base.errors import ApiError
from orchestra.objects.kinds import BY_PLURAL, REGISTRY
from orchestra.pb import etcd_auth_pb2 as auth_pb
from orchestra.pb import etcd_election_pb2 as election_pb
from orchestra.pb import etcd_lock_pb2 as lock_pb
from orchestra.pb import etcd_rpc_pb2 as pb
from orchestra.security.access.calls import (
    AccessRule,
    any_user,
    no_credentials,
    requires_orchestra_right,
    requires_right,
)
from orchestra.security.access.keyring import store_layout
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_GROUP, Attributes
from orchestra.store.mvcc.keyindex import prefix_end

KEYS: Final = "keys"
OBJECTS: Final = REGISTRY.encode()
_RESERVED: Final = (OBJECTS, store_layout.PREFIX)
_STEPS_MAX: Final = 2048
_OF_RANGES: Final = {"get": "list", "delete": "deletecollection"}


def right_to(verb: str, key: bytes, end: bytes = b"") -> Attributes:
    """What it takes to get, watch, update or delete a key, or the range up to `end`."""
    if end:
        verb = _OF_RANGES.get(verb, verb)
    if key.startswith(_RESERVED):
        return _right_to_objects(verb, key, end) or _everything(key)
    first = key[: key.find(b"/", 1) + 1]
    if not end or (first and _is_within(first, end)):
        return Attributes(verb, ORCHESTRA_GROUP, KEYS, "", (first or key).decode(errors="backslashreplace"))
    if any(key < start and (end == b"\0" or end > start) for start in _RESERVED):
        return _everything(key)
    return Attributes(verb, ORCHESTRA_GROUP, KEYS)


def _everything(key: bytes) -> Attributes:
    return EVERYTHING._replace(key=key.decode(errors="backslashreplace"))


def _is_within(prefix: bytes, end: bytes) -> bool:
    return end != b"\0" and end <= prefix_end(prefix)


def _right_to_objects(verb: str, key: bytes, end: bytes) -> Attributes | None:
    plural, slash, rest = key.removeprefix(OBJECTS).decode(errors="replace").partition("/")
    kind = BY_PLURAL.get(plural)
    if kind is None or not slash:
        return None
    namespace, slash, name = rest.partition("/") if kind.namespaced else ("", "/", rest)
    if slash and not end:
        return Attributes(verb, kind.group, plural, namespace, name)
    if slash and _is_within(kind.key(namespace, "").encode(), end):
        return Attributes(verb, kind.group, plural, namespace)
    return Attributes(verb, kind.group, plural) if _is_within(kind.prefix.encode(), end) else None


def right_to_overwrite(verb: str, key: bytes, end: bytes = b"") -> Attributes:
    """For a write that goes straight to the store, past the validation and admission of objects."""
    return _everything(key) if key.startswith(_RESERVED) else right_to(verb, key, end)


def _put(request: pb.PutRequest) -> Sequence[Attributes]:
    asked = right_to("update", request.key)
    return (asked, right_to("get", request.key)) if request.prev_kv else (asked,)


def _delete(request: pb.DeleteRangeRequest) -> Sequence[Attributes]:
    key = request.key
    end = request.range_end
    asked = right_to_overwrite("delete", key, end) if end else right_to("delete", key)
    return (asked, right_to("get", key, end)) if request.prev_kv else (asked,)


def _txn(request: pb.TxnRequest) -> Sequence[Attributes]:
    """A transaction that is far beyond etcd's limit is not read to its end."""
    steps = list(islice(_steps(request), _STEPS_MAX))
    return tuple(dict.fromkeys(filter(None, steps))) if len(steps) < _STEPS_MAX else (EVERYTHING,)


def _steps(request: pb.TxnRequest) -> Iterator[Attributes | None]:
    for op in chain(request.success, request.failure):
        yield None
        which = op.WhichOneof("request")
        if which == "request_range":
            yield right_to("get", op.request_range.key, op.request_range.range_end)
        elif which == "request_txn":
            yield from _steps(op.request_txn)
        elif which == "request_put" and not (put := op.request_put).prev_kv:
            yield right_to_overwrite("update", put.key)
        elif which is not None:
            write = getattr(op, which)
            if write.key.startswith(_RESERVED):
                yield _everything(write.key)
            else:
                yield from _put(write) if which == "request_put" else _delete(write)
    for compare in request.compare:
        yield right_to("get", compare.key, compare.range_end)


def _decoding(message: Any, describe: Callable[[Any], Sequence[Attributes]]) -> AccessRule:
    """Unary methods take encoded requests."""

    def decoded(data: bytes) -> Sequence[Attributes]:
        try:
            return describe(message.FromString(data))
        except DecodeError:
            # The method answers with etcd's own error.
            return (EVERYTHING,)

    return decoded


def _queue(request: Any) -> Sequence[Attributes]:
    """Locks and elections write keys below their name."""
    return (right_to_overwrite("update", request.name + b"/", prefix_end(request.name + b"/")),)


def _leader(request: Any) -> Sequence[Attributes]:
    return (right_to("get", request.name + b"/", prefix_end(request.name + b"/")),)


async def refuse(context: Context, error: ApiError) -> NoReturn:
    """Ends a refused call with the status that etcd's clients expect for this error."""
    await context.abort(*status_of_refusal(error))


_ADMINS: Final = requires_right(EVERYTHING)
_SERVICES: Final[Mapping[str, Mapping[str, AccessRule]]] = {
    "etcdserverpb.KV": {
        "Range": _decoding(
            pb.RangeRequest, lambda request: (right_to("get", request.key, request.range_end),)
        ),
        "Put": _decoding(pb.PutRequest, _put),
        "DeleteRange": _decoding(pb.DeleteRangeRequest, _delete),
        "Txn": _decoding(pb.TxnRequest, _txn),
        "Compact": _ADMINS,
    },
    # Each watch of the stream is checked when it is created.
    "etcdserverpb.Watch": {"Watch": any_user},
    # Revoking a lease and listing its keys also take the rights to those keys.
    "etcdserverpb.Lease": {
        "LeaseGrant": requires_orchestra_right("create", "leases"),
        "LeaseRevoke": requires_orchestra_right("delete", "leases"),
        "LeaseKeepAlive": requires_orchestra_right("update", "leases"),
        "LeaseTimeToLive": requires_orchestra_right("get", "leases"),
        "LeaseLeases": requires_orchestra_right("list", "leases"),
    },
    "etcdserverpb.Cluster": {
        "MemberList": requires_orchestra_right("list", "members"),
        **dict.fromkeys(("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"), _ADMINS),
    },
    "etcdserverpb.Maintenance": {
        "Status": requires_orchestra_right("get", "members"),
        "Snapshot": requires_orchestra_right("get", "snapshots"),
        **dict.fromkeys(("Alarm", "Defragment", "Hash", "HashKV", "MoveLeader", "Downgrade"), _ADMINS),
    },
    "etcdserverpb.Auth": {
        **dict.fromkeys(auth_pb.DESCRIPTOR.services_by_name["Auth"].methods_by_name, _ADMINS),
        "Authenticate": no_credentials,
    },
    "v3lockpb.Lock": {
        "Lock": _decoding(lock_pb.LockRequest, _queue),
        "Unlock": _decoding(
            lock_pb.UnlockRequest, lambda request: (right_to_overwrite("delete", request.key),)
        ),
    },
    "v3electionpb.Election": {
        "Campaign": _decoding(election_pb.CampaignRequest, _queue),
        "Proclaim": _decoding(
            election_pb.ProclaimRequest, lambda request: (right_to_overwrite("update", request.leader.key),)
        ),
        "Resign": _decoding(
            election_pb.ResignRequest, lambda request: (right_to_overwrite("delete", request.leader.key),)
        ),
        "Leader": _decoding(election_pb.LeaderRequest, _leader),
        "Observe": _leader,
    },
}
RULES: Final[Mapping[str, AccessRule]] = {
    f"/{service}/{method}": rule for service, rules in _SERVICES.items() for method, rule in rules.items()
}
