"""Logs in to an external etcd cluster with a user name and password, and keeps the resulting token.

The token is valid at all members of the cluster. It expires after a few minutes without use.
"""

import asyncio
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.contract import CallError, Metadata
from orchestra.pb import etcd_auth_pb2 as auth
from orchestra.store.kv.etcd_access import EtcdAccess

if TYPE_CHECKING:
    from orchestra.pb.etcd_auth_pb2_grpc import AuthAsyncStub

# etcd's errors for a token that is missing, expired, or older than the last change of etcd's users or roles.
_STALE: Final = (
    "etcdserver: user name is empty",
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
)
_NOT_ENABLED: Final = "etcdserver: authentication is not enabled"
# With this gRPC metadata, an etcd member without a Raft leader fails the call instead of letting it hang.
_NEEDS_LEADER: Final[Metadata] = (("hasleader", "true"),)


class EtcdLogin:
    """Holds the user's token, and gets a new one after etcd has rejected it.

    If no user name is configured, it never logs in.
    """

    def __init__(self, access: EtcdAccess) -> None:
        self._access = access
        self._token: Metadata = ()
        # Whether the next call must log in first.
        self._needs_login = bool(access.user)
        self._lock = asyncio.Lock()

    @property
    def metadata(self) -> Metadata:
        """The gRPC metadata that authenticates a call."""
        return self._token

    @property
    def metadata_requiring_leader(self) -> Metadata:
        """Like `metadata`, but it also makes the call fail if the etcd member has no Raft leader."""
        return _NEEDS_LEADER + self._token

    def invalidate_if_stale(self, details: str) -> bool:
        """Returns whether an error message means a stale token. If so, `ensure_logged_in` will replace it."""
        if not self._access.user or not any(error in details for error in _STALE):
            return False
        self._needs_login = True
        return True

    async def ensure_logged_in(self, stub: "AuthAsyncStub", timeout_seconds: float) -> None:
        """Logs in if a new token is needed. Raises: CallError."""
        if not self._needs_login:
            return
        async with self._lock:
            if not self._needs_login:
                return
            request = auth.AuthenticateRequest(name=self._access.user, password=self._access.password)
            try:
                answer = await stub.Authenticate(request, timeout=timeout_seconds)
            except CallError as error:
                if error.details != _NOT_ENABLED:
                    raise
                # No token is needed. If authentication is enabled later, etcd rejects a call with one of the
                # _STALE errors, which triggers a new login.
                self._token = ()
            else:
                self._token = (("token", answer.token),)
            self._needs_login = False
