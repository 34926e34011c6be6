"""The gRPC channels to the members of an external etcd cluster, with login, retries and failover."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc.channel import check_address, open_channel
from orchestra.aio.rpc.contract import CallError, Code, Metadata, Tls
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import UsageError
from orchestra.base.log import get_logger
from orchestra.pb import etcd_auth_pb2 as auth
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd.errors import had_no_effect, is_unavailable, store_error
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess
from orchestra.store.mvcc.model import Range, Txn

if TYPE_CHECKING:
    from orchestra.pb.etcd_auth_pb2_grpc import AuthAsyncStub
    from orchestra.pb.etcd_rpc_pb2_grpc import KVAsyncStub, LeaseAsyncStub, WatchAsyncStub

log = get_logger("store.etcd")

SCHEME: Final = "etcd://"
# etcd closes connections that ping more often than every 5 s, or that ping while they have no call.
ETCD_KEEPALIVE: Final = Keepalive(interval_ms=6000, timeout_ms=3000, without_calls=False)
# The timeout for one attempt at an idempotent request.
ATTEMPT_SECONDS: Final = 2.0
RETRY_MS: Final = 20
RETRY_MS_MAX: Final = 1000
# How many times one request may log in again because its auth token is stale. Once may not be enough: any
# change of etcd's users or roles can make even a new token stale.
LOGINS_MAX: Final = 3

_CONNECT_ERRORS: Final = (ConnectionRefusedError, TimeoutError)

Answer = TypeVar("Answer")
# etcd's errors for a token that is missing, expired, or older than the last change of etcd's users or roles.
_STALE: Final = (
    "etcdserver: user name is empty",
    "etcdserver: invalid auth token",
    "etcdserver: revision of auth store is old",
)
_NOT_ENABLED: Final = "etcdserver: authentication is not enabled"
# With this gRPC metadata, an etcd member without a Raft leader fails the call instead of letting it hang.
_NEEDS_LEADER: Final[Metadata] = (("hasleader", "true"),)


def addresses_of(target: str) -> tuple[str, ...]:
    """Returns the members' addresses in a URL like etcd://HOST:PORT,HOST:PORT. Raises: UsageError."""
    if not target.startswith(SCHEME):
        raise UsageError(f'"{target}" is not an etcd cluster: give etcd://HOST:PORT,HOST:PORT')
    return tuple(check_address(address.strip()) for address in target.removeprefix(SCHEME).split(","))


def _tls(access: EtcdAccess) -> Tls | None:
    return Tls(access.authorities, access.certificate, access.key) if access.tls else None


class _EtcdLogin:
    """Holds the user's token, and gets a new one after etcd has rejected it.

    The token is valid at all members of the cluster. It expires after a few minutes without use.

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


class EtcdEndpoint:
    """The channel and stubs of one member."""

    __slots__ = ("address", "auth", "channel", "kv", "lease", "login", "watch")

    def __init__(self, address: str, login: _EtcdLogin, tls: Tls | None) -> None:
        self.address = address
        self.login = login
        self.channel = open_channel(address, keepalive=ETCD_KEEPALIVE, tls=tls)
        services = rpc.DESCRIPTOR.services_by_name
        self.auth: AuthAsyncStub = stub(self.channel, auth.DESCRIPTOR.services_by_name["Auth"])
        self.kv: KVAsyncStub = stub(self.channel, services["KV"])
        self.lease: LeaseAsyncStub = stub(self.channel, services["Lease"])
        self.watch: WatchAsyncStub = stub(self.channel, services["Watch"])


class EtcdConnection:
    """The endpoints of all members of the cluster. Requests go to one of them until it fails.

    `access` has the TLS settings and the credentials. The default, OPEN_ACCESS, is no TLS and no login.

    Needs a running event loop. Raises: UsageError for an invalid address.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        access: EtcdAccess = OPEN_ACCESS,
        timeout_seconds: float,
        rng: random.Random | None = None,
    ) -> None:
        if not addresses:
            raise UsageError("no etcd member given: give etcd://HOST:PORT")
        self.timeout_seconds = timeout_seconds
        self.rng = rng or random.Random()
        self.closed = False
        self.login = _EtcdLogin(access)
        tls = _tls(access)
        self._endpoints = [EtcdEndpoint(address, self.login, tls) for address in addresses]
        # The index of the member in use. It starts at random, so that the masters do not all use the same
        # member.
        self._current = self.rng.randrange(len(addresses))

    @property
    def endpoint(self) -> EtcdEndpoint:
        """The member in use."""
        return self._endpoints[self._current]

    async def reachable_endpoint(self) -> EtcdEndpoint:
        """Returns the member in use. If that is not connected, it first switches to the fastest to connect.

        If none connects, it returns the member in use anyway, so that the next call fails with the cause.
        """
        if len(self._endpoints) > 1 and not self.endpoint.channel.is_connected:
            candidates = [*self._endpoints[self._current :], *self._endpoints[: self._current]]
            attempts = [endpoint.channel.connected for endpoint in candidates]
            try:
                async with asyncio.timeout(ATTEMPT_SECONDS):
                    winner, _ = await first_to_succeed(attempts, _CONNECT_ERRORS)
                self._current = self._endpoints.index(candidates[winner])
            except _CONNECT_ERRORS as error:
                log.debug("no etcd member answers", why=error)
            self.check_open()
        return self.endpoint

    def failed(self, endpoint: EtcdEndpoint) -> None:
        """Reports that a member has failed. Switches to the next, unless another call has already done so."""
        if self.endpoint is endpoint:
            self._current = (self._current + 1) % len(self._endpoints)

    def check_open(self) -> None:
        """Raises StoreUnavailable if the connection has been closed."""
        if self.closed:
            raise StoreUnavailable("the store is closed")

    def backoff(self) -> Backoff:
        return Backoff(RETRY_MS, RETRY_MS_MAX, rng=self.rng)

    async def call(
        self,
        send: Callable[[EtcdEndpoint, float], Awaitable[Answer]],
        *,
        repeatable: bool,
        request: Txn | Range | None = None,
    ) -> Answer:
        """Sends a request, and retries it at the next member until timeout_seconds have passed.

        send: sends the request to a member, with a timeout in seconds.
        repeatable: whether the request is idempotent. If not, it is retried only if it certainly had no
            effect.
        request: used only to name a key or lease in error messages.

        Raises: CommandRefused if etcd rejects the request, NoSpace if etcd has used up its storage quota,
        RequestTooLarge if the request or the response exceeds the size limit, and StoreUnavailable.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self.timeout_seconds
        backoff = self.backoff()
        failed_attempts = 0
        logins = 0
        failure: Exception | None = None
        while True:
            self.check_open()
            endpoint = await self.reachable_endpoint()
            seconds_left = deadline - loop.time()
            is_logged_in = False
            try:
                await self.login.ensure_logged_in(endpoint.auth, min(seconds_left, ATTEMPT_SECONDS))
                is_logged_in = True
                return await send(
                    endpoint, min(seconds_left, ATTEMPT_SECONDS) if repeatable else seconds_left
                )
            except CallError as error:
                self.check_open()
                if logins < LOGINS_MAX and self.login.invalidate_if_stale(error.details):
                    logins += 1
                    continue
                if not is_unavailable(error):
                    raise store_error(error, endpoint.address, request) from error
                self.failed(endpoint)
                failed_attempts += 1
                # Try every member once without a pause, and then back off.
                wait_seconds = 0.0 if failed_attempts < len(self._endpoints) else backoff.next_ms() / 1000
                too_late = loop.time() + wait_seconds >= deadline
                # `failure` is the error to raise. A timeout before the request was even sent says little
                # about the cause, so it does not replace the error of an earlier attempt.
                timed_out_unsent = error.code is Code.DEADLINE_EXCEEDED and not error.sent
                if failure is None or not timed_out_unsent:
                    failure = store_error(error, endpoint.address, request)
                # If the login failed, the request itself was never sent.
                is_safe_to_retry = repeatable or not is_logged_in or had_no_effect(error)
                if too_late or not is_safe_to_retry:
                    raise failure from error
                log.debug("retrying", etcd=endpoint.address, why=error.details, wait_seconds=wait_seconds)
            await asyncio.sleep(wait_seconds)

    async def close(self) -> None:
        """Ends every call and connection."""
        self.closed = True
        for endpoint in self._endpoints:
            await endpoint.channel.close()
