"""The errors of etcd's gRPC API, and the mapping to them from the store's errors.

The texts are copied verbatim, because etcd's clients distinguish errors by their text.

Source: etcd's rpctypes (api/v3rpc/rpctypes/error.go).
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.aio.rpc.contract import Code
from orchestra.aio.rpc.status import code_of
from orchestra.base.errors import ApiError, OrchestraError, TooManyRequests
from orchestra.security.access.calls import Denied
from orchestra.store.kv.contract import NoSpace
from orchestra.store.mvcc import errors as mvcc
from orchestra.store.replication import membership


class RpcStatus(NamedTuple):
    """The gRPC status with which a call fails."""

    code: Code
    text: str


class EtcdError(OrchestraError):
    """The request fails with one of etcd's errors."""

    def __init__(self, status: RpcStatus) -> None:
        super().__init__(status.text)
        self.status = status


EMPTY_KEY: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: key is not provided")
KEY_NOT_FOUND: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: key not found")
VALUE_PROVIDED: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: value is provided")
LEASE_PROVIDED: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: lease is provided")
TOO_MANY_OPS: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: too many operations in txn request")
DUPLICATE_KEY: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: duplicate key given in txn request")
INVALID_SORT_OPTION: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: invalid sort option")
REQUEST_TOO_LARGE: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: request is too large")
COMPACTED: Final = RpcStatus(Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted")
FUTURE_REVISION: Final = RpcStatus(
    Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"
)
NO_SPACE: Final = RpcStatus(Code.RESOURCE_EXHAUSTED, "etcdserver: mvcc: database space exceeded")
LEASE_NOT_FOUND: Final = RpcStatus(Code.NOT_FOUND, "etcdserver: requested lease not found")
LEASE_EXISTS: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: lease already exists")
LEASE_TTL_TOO_LARGE: Final = RpcStatus(Code.OUT_OF_RANGE, "etcdserver: too large lease TTL")

MEMBER_EXISTS: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: member ID already exist")
PEER_URL_EXISTS: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: Peer URLs already exists")
NOT_ENOUGH_STARTED: Final = RpcStatus(
    Code.FAILED_PRECONDITION, "etcdserver: re-configuration failed due to not enough started members"
)
MEMBER_BAD_URLS: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
MEMBER_NOT_FOUND: Final = RpcStatus(Code.NOT_FOUND, "etcdserver: member not found")
MEMBER_NOT_LEARNER: Final = RpcStatus(
    Code.FAILED_PRECONDITION, "etcdserver: can only promote a learner member"
)
LEARNER_NOT_READY: Final = RpcStatus(
    Code.FAILED_PRECONDITION,
    "etcdserver: can only promote a learner member which is in sync with leader",
)
TOO_MANY_LEARNERS: Final = RpcStatus(
    Code.FAILED_PRECONDITION, "etcdserver: too many learner members in cluster"
)
BAD_TRANSFEREE: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: bad leader transferee")

ROOT_USER_NOT_EXIST: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: root user does not exist")
USER_EMPTY: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: user name is empty")
USER_NOT_FOUND: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: user name not found")
ROLE_EMPTY: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: role name is empty")
ROLE_NOT_FOUND: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: role name not found")
AUTH_FAILED: Final = RpcStatus(
    Code.INVALID_ARGUMENT, "etcdserver: authentication failed, invalid user ID or password"
)
PERMISSION_DENIED: Final = RpcStatus(Code.PERMISSION_DENIED, "etcdserver: permission denied")
AUTH_NOT_ENABLED: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
PERMISSION_NOT_GIVEN: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: permission not given")
NOT_CAPABLE: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: not capable")

NO_LEADER: Final = RpcStatus(Code.UNAVAILABLE, "etcdserver: no leader")
NOT_LEADER: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: not leader")
STOPPED: Final = RpcStatus(Code.UNAVAILABLE, "etcdserver: server stopped")
TIMEOUT: Final = RpcStatus(Code.UNAVAILABLE, "etcdserver: request timed out")
TOO_MANY_REQUESTS: Final = RpcStatus(Code.RESOURCE_EXHAUSTED, "etcdserver: too many requests")
NO_SUCH_ALARM: Final = RpcStatus(Code.INVALID_ARGUMENT, "etcdserver: unknown alarm or action")
UNMARSHAL_FAILED: Final = RpcStatus(Code.INTERNAL, "grpc: failed to unmarshal the received message")
UNHEALTHY: Final = RpcStatus(Code.UNAVAILABLE, "etcdserver: unhealthy cluster")
CORRUPT: Final = RpcStatus(Code.DATA_LOSS, "etcdserver: corrupt cluster")
WRONG_DOWNGRADE_VERSION: Final = RpcStatus(
    Code.INVALID_ARGUMENT, "etcdserver: wrong downgrade target version format"
)
INVALID_DOWNGRADE_TARGET: Final = RpcStatus(
    Code.INVALID_ARGUMENT, "etcdserver: invalid downgrade target version"
)
NO_DOWNGRADE: Final = RpcStatus(Code.FAILED_PRECONDITION, "etcdserver: no inflight downgrade job")

# Errors of etcd's election and lock services have no gRPC code of their own.
SESSION_EXPIRED: Final = RpcStatus(Code.UNKNOWN, "mutex: session is expired")
ELECTION_NO_LEADER: Final = RpcStatus(Code.UNKNOWN, "election: no leader")
ELECTION_NOT_LEADER: Final = RpcStatus(Code.UNKNOWN, "election: not leader")
MISSING_LEADER_KEY: Final = RpcStatus(Code.UNKNOWN, '"leader" field must be provided')

# Why a watch is not created: sent in the response's cancel_reason, not as a status.
WATCH_RANGE_EMPTY: Final = "mvcc: watcher range is empty"
WATCH_DUPLICATE_ID: Final = "mvcc: duplicate watch ID provided on the WatchStream"

# The status for each error type of the store and of changes to its Raft membership. For the error that the
# store is unavailable, `handlers.py` chooses the status.
STATUSES: Final[Mapping[type[Exception], RpcStatus]] = {
    mvcc.Compacted: COMPACTED,
    mvcc.FutureRevision: FUTURE_REVISION,
    mvcc.LeaseNotFound: LEASE_NOT_FOUND,
    mvcc.LeaseExists: LEASE_EXISTS,
    mvcc.LeaseTtlTooLarge: LEASE_TTL_TOO_LARGE,
    mvcc.EmptyKey: EMPTY_KEY,
    mvcc.DuplicateKey: DUPLICATE_KEY,
    mvcc.TooManyOperations: TOO_MANY_OPS,
    mvcc.RequestTooLarge: REQUEST_TOO_LARGE,
    mvcc.KeyNotFound: KEY_NOT_FOUND,
    mvcc.ValueProvided: VALUE_PROVIDED,
    mvcc.LeaseProvided: LEASE_PROVIDED,
    # etcd's NOSPACE alarm is active.
    mvcc.SpaceExceeded: NO_SPACE,
    mvcc.Corrupt: CORRUPT,
    # The disk is full.
    NoSpace: NO_SPACE,
    membership.MemberNotFound: MEMBER_NOT_FOUND,
    membership.MemberExists: MEMBER_EXISTS,
    membership.PeerAddressExists: PEER_URL_EXISTS,
    membership.NotALearner: MEMBER_NOT_LEARNER,
    membership.LearnerNotReady: LEARNER_NOT_READY,
    membership.TooManyLearners: TOO_MANY_LEARNERS,
    # After the requested change of the membership, no majority of the voters would be active.
    membership.UnhealthyCluster: NOT_ENOUGH_STARTED,
    # An earlier change of the membership has not finished.
    membership.ChangeUnderWay: UNHEALTHY,
    membership.InvalidMember: MEMBER_BAD_URLS,
    # The target of a leadership transfer is unknown, has no vote, or is too far behind.
    membership.CannotLead: BAD_TRANSFEREE,
}


def status_of_api_error(error: ApiError) -> RpcStatus:
    """Returns the status for one of Orchestra's general API errors, such as a failed authorization.

    A denial and a rate limit get etcd's exact text, which its clients recognize. Other errors keep their own
    message.
    """
    if isinstance(error, Denied):
        return PERMISSION_DENIED
    if isinstance(error, TooManyRequests):
        return TOO_MANY_REQUESTS
    return RpcStatus(code_of(error), f"etcdserver: {error.message[:2048]}")


def status_of(error: Exception) -> RpcStatus | None:
    """Returns the status for an EtcdError or for a refusal by the store or a Raft member, or else None."""
    if isinstance(error, EtcdError):
        return error.status
    for cls in type(error).__mro__:
        status = STATUSES.get(cls)
        if status is not None:
            return status
    if isinstance(error, mvcc.CommandRefused):
        return RpcStatus(Code.INVALID_ARGUMENT, f"etcdserver: {error}")
    return None
