"""Channels to the members of an etcd cluster: calls go to one member, and to the next when it fails."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc.channel import check_address, open_channel
from orchestra.aio.rpc.contract import CallError, Code, Tls
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.services import stub
from orchestra.base.errors import UsageError
from orchestra.base.log import get_logger
from orchestra.pb import etcd_auth_pb2 as auth
from orchestra.pb import etcd_rpc_pb2 as rpc
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.etcd.errors import is_unavailable, not_done, store_error
from orchestra.store.kv.etcd.login import Login
from orchestra.store.kv.etcd_access import OPEN_ACCESS, EtcdAccess
from orchestra.store.mvcc.model import Range, Txn

if TYPE_CHECKING:
    from orchestra.pb.etcd_auth_pb2_grpc import AuthAsyncStub
    from orchestra.pb.etcd_rpc_pb2_grpc import KVAsyncStub, LeaseAsyncStub, WatchAsyncStub

log = get_logger("store.etcd")

SCHEME: Final = "etcd://"
# etcd ends connections that ping more often than every 5 s, or without a call.
ETCD_KEEPALIVE: Final = Keepalive(interval_ms=6000, timeout_ms=3000, without_calls=False)
# The deadline of one attempt at a request that may be repeated.
ATTEMPT_SECONDS: Final = 2.0
RETRY_MS: Final = 20
RETRY_MS_MAX: Final = 1000
# Logins in one call: a change of etcd's users may invalidate the first token at once.
LOGINS_MAX: Final = 3

_UNREACHED: Final = (ConnectionRefusedError, TimeoutError)

Answer = TypeVar("Answer")


def addresses_of(target: str) -> tuple[str, ...]:
    """The members' addresses in etcd://HOST:PORT,HOST:PORT. Raises: UsageError."""
    if not target.startswith(SCHEME):
        raise UsageError(f'"{target}" is not an etcd cluster: give etcd://HOST:PORT,HOST:PORT')
    return tuple(check_address(address.strip()) for address in target.removeprefix(SCHEME).split(","))


def _tls(access: EtcdAccess) -> Tls | None:
    return Tls(access.authorities, access.certificate, access.key) if access.tls else None


class Endpoint:
    """The channel and stubs of one member."""

    __slots__ = ("address", "auth", "channel", "kv", "lease", "login", "watch")

    def __init__(self, address: str, login: Login, tls: Tls | None) -> None:
        self.address = address
        self.login = login
        self.channel = open_channel(address, keepalive=ETCD_KEEPALIVE, tls=tls)
        services = rpc.DESCRIPTOR.services_by_name
        self.auth: AuthAsyncStub = stub(self.channel, auth.DESCRIPTOR.services_by_name["Auth"])
        self.kv: KVAsyncStub = stub(self.channel, services["KV"])
        self.lease: LeaseAsyncStub = stub(self.channel, services["Lease"])
        self.watch: WatchAsyncStub = stub(self.channel, services["Watch"])


class Connection:
    """All members. Calls go to one of them until it fails.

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
        self.login = Login(access)
        tls = _tls(access)
        self._endpoints = [Endpoint(address, self.login, tls) for address in addresses]
        # Random, so that masters spread over the members.
        self._at = self.rng.randrange(len(addresses))

    @property
    def endpoint(self) -> Endpoint:
        """The member in use."""
        return self._endpoints[self._at]

    async def reachable_endpoint(self) -> Endpoint:
        """The member in use; if it is not connected, switches to the first one that answers.

        If none answers, it returns the member in use: the next call there fails with the cause.
        """
        if len(self._endpoints) > 1 and not self.endpoint.channel.is_connected:
            order = [*self._endpoints[self._at :], *self._endpoints[: self._at]]
            ways = [endpoint.channel.connected for endpoint in order]
            try:
                async with asyncio.timeout(ATTEMPT_SECONDS):
                    first, _ = await first_to_succeed(ways, _UNREACHED)
                self._at = self._endpoints.index(order[first])
            except _UNREACHED as error:
                log.debug("no etcd member answers", why=error)
            self.check_open()
        return self.endpoint

    def failed(self, endpoint: Endpoint) -> None:
        """Switches to the next member, unless another call has done so."""
        if self.endpoint is endpoint:
            self._at = (self._at + 1) % len(self._endpoints)

    def check_open(self) -> None:
        """Raises StoreUnavailable if the connection has been closed."""
        if self.closed:
            raise StoreUnavailable("the store is closed")

    def backoff(self) -> Backoff:
        """A back-off for retries."""
        return Backoff(RETRY_MS, RETRY_MS_MAX, rng=self.rng)

    async def call(
        self,
        send: Callable[[Endpoint, float], Awaitable[Answer]],
        *,
        repeatable: bool,
        request: Txn | Range | None = None,
    ) -> Answer:
        """Sends a request, and retries it at the next member until timeout_seconds have passed.

        send: sends it to a member, with a deadline in seconds. repeatable: whether the request is idempotent;
        if not, it is retried only if it certainly had no effect. request: for error messages.
        Raises: Refused, NoSpace, StoreUnavailable; RequestTooLarge also for a response that gRPC refuses.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self.timeout_seconds
        backoff = self.backoff()
        tried = logins = 0
        failure: Exception | None = None
        while True:
            self.check_open()
            endpoint = await self.reachable_endpoint()
            left = deadline - loop.time()
            is_logged_in = False
            try:
                await self.login.ready(endpoint.auth, min(left, ATTEMPT_SECONDS))
                is_logged_in = True
                return await send(endpoint, min(left, ATTEMPT_SECONDS) if repeatable else left)
            except CallError as error:
                self.check_open()
                if logins < LOGINS_MAX and self.login.rejected(error.details):
                    logins += 1
                    continue
                if not is_unavailable(error):
                    raise store_error(error, endpoint.address, request) from error
                self.failed(endpoint)
                tried += 1
                # Every member once without a pause, then with back-off.
                wait = 0.0 if tried < len(self._endpoints) else backoff.next_ms() / 1000
                too_late = loop.time() + wait >= deadline
                # The last attempt may have too little time to connect; the one before knows the cause.
                if failure is None or error.sent or error.code is not Code.DEADLINE_EXCEEDED:
                    failure = store_error(error, endpoint.address, request)
                if too_late or not (repeatable or not is_logged_in or not_done(error)):
                    raise failure from error
                log.debug("retrying", etcd=endpoint.address, why=error.details, wait_seconds=wait)
            await asyncio.sleep(wait)

    async def close(self) -> None:
        """Ends every call and connection."""
        self.closed = True
        for endpoint in self._endpoints:
            await endpoint.channel.close()
