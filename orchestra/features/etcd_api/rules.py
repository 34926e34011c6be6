"""The rights that a caller needs for each method of etcd's API, in terms of Kubernetes' RBAC.

Keys map to rights as follows:

- A key under /registry/ holds a Kubernetes object, and needs the right to that object. Reading a range there
  needs the right to list.
- Any other key belongs to the resource `keys.orchestra.dev`. Its resource name is its first path segment:
  `app/` for app/config, and `/app/` for /app/config. For a key such as `flag` or /flag, it is the whole key.
- The keys under /orchestra/ (`store_layout.PREFIX`) have the control plane's own data, such as credentials,
  and need cluster-admin. So does a range that spans several kinds of objects, or that includes both objects
  and other keys.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final, NoReturn, TypeVar

from google.protobuf.message import Message

from orchestra.aio.rpc.contract import Context
from orchestra.base.errors import ApiError
from orchestra.features.etcd_api.errors import status_of_api_error
from orchestra.objects.kinds import BY_PLURAL, REGISTRY
from orchestra.pb import PARSE_ERRORS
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
from orchestra.security.auth.model import EVERYTHING, ORCHESTRA_API_GROUP, Attributes
from orchestra.store.mvcc.keyindex import prefix_end

_RequestT = TypeVar("_RequestT", bound=Message)

# The RBAC resource of all keys outside /registry/ and /orchestra/.
KEYS_RESOURCE: Final = "keys"
OBJECT_PREFIX: Final = REGISTRY.encode()
# The prefixes of Kubernetes objects and of the control plane's own keys.
_RESERVED_PREFIXES: Final = (OBJECT_PREFIX, store_layout.PREFIX)
# This bounds the work of checking a transaction. If the number of its operations plus the number of rights
# that they need reaches this limit, it is not checked further, and needs cluster-admin.
_TXN_RIGHTS_MAX: Final = 2048
# The verb for a range of keys, by the verb for a single key.
_RANGE_VERBS: Final = {"get": "list", "delete": "deletecollection"}


def right_to(verb: str, key: bytes, end: bytes = b"") -> Attributes:
    """Returns the right that is needed to get, watch, update or delete a key, or the range up to `end`.

    As in etcd, an `end` of one zero byte means all keys from `key` on.
    """
    if end:
        verb = _RANGE_VERBS.get(verb, verb)
    if key.startswith(_RESERVED_PREFIXES):
        return _right_to_objects(verb, key, end) or _admin_right(key)
    # The key up to and including its first slash, not counting a leading one. It is empty if there is none.
    first_segment = key[: key.find(b"/", 1) + 1]
    if not end or (first_segment and _is_within(first_segment, end)):
        return Attributes(
            verb,
            ORCHESTRA_API_GROUP,
            KEYS_RESOURCE,
            "",
            (first_segment or key).decode(errors="backslashreplace"),
        )
    if any(key < start and (end == b"\0" or end > start) for start in _RESERVED_PREFIXES):
        return _admin_right(key)
    return Attributes(verb, ORCHESTRA_API_GROUP, KEYS_RESOURCE)


def _admin_right(key: bytes) -> Attributes:
    """Returns the cluster-admin right. It carries the key that needs it, for the audit log."""
    return EVERYTHING._replace(key=key.decode(errors="backslashreplace"))


def _is_within(prefix: bytes, end: bytes) -> bool:
    """Whether a range that starts under `prefix` and ends at `end` stays under that prefix."""
    return end != b"\0" and end <= prefix_end(prefix)


def _right_to_objects(verb: str, key: bytes, end: bytes) -> Attributes | None:
    """Returns the right to one object, or to a kind in one or all namespaces; None for any other keys.

    An object's key is /registry/PLURAL/NAMESPACE/NAME, or /registry/PLURAL/NAME if it is cluster-scoped.
    """
    plural, slash, rest = key.removeprefix(OBJECT_PREFIX).decode(errors="replace").partition("/")
    kind = BY_PLURAL.get(plural)
    if kind is None or not slash:
        return None
    namespace, slash, name = rest.partition("/") if kind.namespaced else ("", "/", rest)
    if slash and not end:
        return Attributes(verb, kind.group, plural, namespace, name)
    if slash:
        namespace_prefix = kind.key(namespace, name="").encode()
        if _is_within(namespace_prefix, end):
            return Attributes(verb, kind.group, plural, namespace)
    return Attributes(verb, kind.group, plural) if _is_within(kind.prefix.encode(), end) else None


def right_to_overwrite(verb: str, key: bytes, end: bytes = b"") -> Attributes:
    """Like `right_to`, but a key under /registry/ needs cluster-admin, as one under /orchestra/ does.

    This is for range deletions, and for the writes of transactions, locks and elections. Unlike a put or a
    delete of a single key, those would change a Kubernetes object without validation and admission.
    """
    return _admin_right(key) if key.startswith(_RESERVED_PREFIXES) else right_to(verb, key, end)


def _put_rule(request: pb.PutRequest) -> Sequence[Attributes]:
    right = right_to("update", request.key)
    return (right, right_to("get", request.key)) if request.prev_kv else (right,)


def _delete_rule(request: pb.DeleteRangeRequest) -> Sequence[Attributes]:
    key = request.key
    end = request.range_end
    right = right_to_overwrite("delete", key, end) if end else right_to("delete", key)
    return (right, right_to("get", key, end)) if request.prev_kv else (right,)


def _txn_rule(request: pb.TxnRequest) -> Sequence[Attributes]:
    """Returns a transaction's distinct rights. A huge one is not fully read, and needs cluster-admin."""
    rights = list(islice(_txn_rights(request), _TXN_RIGHTS_MAX))
    if len(rights) >= _TXN_RIGHTS_MAX:
        return (EVERYTHING,)
    return tuple(dict.fromkeys(filter(None, rights)))


def _txn_rights(request: pb.TxnRequest) -> Iterator[Attributes | None]:
    """Yields the rights for both branches and for the comparisons of a transaction.

    It also yields one None for each operation, so that even an empty one counts toward _TXN_RIGHTS_MAX.
    """
    for op in chain(request.success, request.failure):
        yield None
        which = op.WhichOneof("request")
        if which == "request_range":
            yield right_to("get", op.request_range.key, op.request_range.range_end)
        elif which == "request_txn":
            yield from _txn_rights(op.request_txn)
        elif which == "request_put" and not op.request_put.prev_kv:
            yield right_to_overwrite("update", op.request_put.key)
        elif which is not None:
            # A delete, or a put that returns the previous value.
            write = getattr(op, which)
            if write.key.startswith(_RESERVED_PREFIXES):
                yield _admin_right(write.key)
            else:
                yield from _put_rule(write) if which == "request_put" else _delete_rule(write)
    for compare in request.compare:
        yield right_to("get", compare.key, compare.range_end)


def _decoding_rule(
    message: type[_RequestT], rights_for: Callable[[_RequestT], Sequence[Attributes]]
) -> AccessRule:
    """Returns the rule for a unary method, whose request arrives encoded and must be decoded first."""

    def rule(data: bytes) -> Sequence[Attributes]:
        try:
            return rights_for(message.FromString(data))
        except PARSE_ERRORS:
            # Only a cluster-admin reaches the handler, which returns etcd's error for an invalid message.
            return (EVERYTHING,)

    return rule


def _contend_rule(request: lock_pb.LockRequest | election_pb.CampaignRequest) -> Sequence[Attributes]:
    """Returns the right to contend for a lock or in an election, which writes a key under NAME/."""
    return (right_to_overwrite("update", request.name + b"/", prefix_end(request.name + b"/")),)


def _leader_rule(request: election_pb.LeaderRequest) -> Sequence[Attributes]:
    """Returns the right to see an election's leader, which reads the keys under NAME/."""
    return (right_to("get", request.name + b"/", prefix_end(request.name + b"/")),)


async def refuse(context: Context, error: ApiError) -> NoReturn:
    """Ends a refused call with the status that etcd's clients expect for this error."""
    await context.abort(*status_of_api_error(error))


_ADMIN_RULE: Final = requires_right(EVERYTHING)
_SERVICES: Final[Mapping[str, Mapping[str, AccessRule]]] = {
    "etcdserverpb.KV": {
        "Range": _decoding_rule(
            pb.RangeRequest, lambda request: (right_to("get", request.key, request.range_end),)
        ),
        "Put": _decoding_rule(pb.PutRequest, _put_rule),
        "DeleteRange": _decoding_rule(pb.DeleteRangeRequest, _delete_rule),
        "Txn": _decoding_rule(pb.TxnRequest, _txn_rule),
        "Compact": _ADMIN_RULE,
    },
    # One stream can create many watches, so `watch.py` checks the right for each when it is created.
    "etcdserverpb.Watch": {"Watch": any_user},
    # These are etcd's leases, not Lease objects. The handlers that revoke a lease or list its keys also check
    # the rights to those keys.
    "etcdserverpb.Lease": {
        "LeaseGrant": requires_orchestra_right("create", "leases"),
        "LeaseRevoke": requires_orchestra_right("delete", "leases"),
        "LeaseKeepAlive": requires_orchestra_right("update", "leases"),
        "LeaseTimeToLive": requires_orchestra_right("get", "leases"),
        "LeaseLeases": requires_orchestra_right("list", "leases"),
    },
    "etcdserverpb.Cluster": {
        # The resource `members` stands for the masters.
        "MemberList": requires_orchestra_right("list", "members"),
        **dict.fromkeys(("MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"), _ADMIN_RULE),
    },
    "etcdserverpb.Maintenance": {
        "Status": requires_orchestra_right("get", "members"),
        "Snapshot": requires_orchestra_right("get", "snapshots"),
        **dict.fromkeys(("Alarm", "Defragment", "Hash", "HashKV", "MoveLeader", "Downgrade"), _ADMIN_RULE),
    },
    "etcdserverpb.Auth": {
        **dict.fromkeys(auth_pb.DESCRIPTOR.services_by_name["Auth"].methods_by_name, _ADMIN_RULE),
        # The handler itself checks the password in the request, which is a bearer token.
        "Authenticate": no_credentials,
    },
    "v3lockpb.Lock": {
        "Lock": _decoding_rule(lock_pb.LockRequest, _contend_rule),
        "Unlock": _decoding_rule(
            lock_pb.UnlockRequest, lambda request: (right_to_overwrite("delete", request.key),)
        ),
    },
    "v3electionpb.Election": {
        "Campaign": _decoding_rule(election_pb.CampaignRequest, _contend_rule),
        "Proclaim": _decoding_rule(
            election_pb.ProclaimRequest, lambda request: (right_to_overwrite("update", request.leader.key),)
        ),
        "Resign": _decoding_rule(
            election_pb.ResignRequest, lambda request: (right_to_overwrite("delete", request.leader.key),)
        ),
        "Leader": _decoding_rule(election_pb.LeaderRequest, _leader_rule),
        # This method streams its responses, and its request arrives decoded.
        "Observe": _leader_rule,
    },
}
# The rule of each method, by its gRPC path.
RULES: Final[Mapping[str, AccessRule]] = {
    f"/{service}/{method}": rule for service, rules in _SERVICES.items() for method, rule in rules.items()
}
