"""The connection pools for a master's calls to webhooks and aggregated API servers.

There is one pool for each such server. The pool resolves the server to its endpoints, balances requests over
them round-robin, retries where that is safe, and keeps idle connections. A "stream" is a long-running
request, such as a watch. A connection to a pod is a tunnel through the leader and the agent of the pod's
node.

Unlike Kubernetes, Orchestra can scale a server's pods to zero while they are idle. They are then "asleep". A
call wakes them and waits. The exception is a call for which the caller sets `IS_ROUTINE`, such as a periodic
availability check: it fails instead.

A failed call raises RemoteError.
"""

import asyncio
import errno
import os
import socket
import ssl
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakValueDictionary

import h11

from orchestra.aio.pipes import Pipe
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc.contract import Tls
from orchestra.api.requests.outbound.dialer import BackgroundConnection, dial
from orchestra.api.requests.outbound.http_connection import HttpConnection, OutboundRequest
from orchestra.api.requests.outbound.resolver import resolve_endpoints, tunnel_request_for
from orchestra.api.requests.outbound.tls import TlsClient, tls_failure
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.service_wakeup import keep_service_awake
from orchestra.api.requests.tunnel import tunnel_to
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import (
    IS_ROUTINE,
    ExtensionResponse,
    ExtensionServer,
    FailureCause,
    Headers,
    RemoteError,
    failure_message,
)
from orchestra.base.addresses import host_port
from orchestra.base.errors import ApiError, BadRequest, NotFound, TooManyRequests, Unavailable
from orchestra.objects.network.proxy_targets import ServiceEndpoint

# The limits on a master's concurrent calls and streams in one pool. Further calls wait, and further streams
# are rejected.
CALLS_MAX: Final = 128
STREAMS_MAX: Final = 512
# The most idle connections that one pool keeps.
IDLE_CONNECTIONS_MAX: Final = 32
# How many large responses (over 256 KiB) of one server are read concurrently.
LARGE_READS_MAX: Final = 8
# An idle connection is closed after this time.
IDLE_SECONDS: Final = 90.0
# The errors of a broken connection or a malformed response.
CONNECTION_ERRORS: Final = (ApiError, OSError, h11.ProtocolError, zlib.error)

# A Service is resolved again after this time, and whenever a call cannot connect to any endpoint.
_RESOLVE_INTERVAL_SECONDS: Final = 0.5
# A request that cannot be retried reuses a connection only if it has been idle for less than this. That is
# far below servers' usual idle timeouts, so the server is unlikely to close the connection as the request is
# sent.
_FRESH_SECONDS: Final = 0.5
# An endpoint that has failed is tried last for this long.
_FAILED_SECONDS: Final = 5.0
# The most endpoints that one attempt to get a connection tries.
_ENDPOINTS_TRIED_MAX: Final = 8
# The pause before a call retries after a `_TransientError`.
_RETRY_SECONDS: Final = 0.05
# While an agent is disconnected, a master tries for this long to connect to its pod directly.
_DIRECT_SECONDS: Final = 0.5
# The limit in `ConnectionPools.lines` on one line of a response, and on the body of an error response.
_LINE_BYTES_MAX: Final = 4 << 20


class _PoolKey(NamedTuple):
    """The key of a pool. Only calls with equal keys share connections."""

    server: ExtensionServer
    client_certificate: Tls | None
    # Users' requests to an aggregated server have their own pool, so that they cannot delay the master's
    # availability checks.
    for_user: bool


class _TransientError(RemoteError):
    """A failure that should pass soon, such as a leader change or an agent's restart. The call retries."""


class ConnectionPools:
    """All pools of a master. A pool is removed when it has no calls and no idle connections.

    `leader_changed()` waits until another master becomes the leader. Each tunnel is closed at that point,
    because it passes through the old leader. `front_proxy()` returns the front proxy client certificate, with
    which the master authenticates to aggregated servers.
    """

    def __init__(
        self,
        objects: ObjectStore,
        pod_streams: PodStreams,
        leader_changed: Callable[[], Awaitable[None]] | None,
        front_proxy: Callable[[], Tls | None],
    ) -> None:
        self._objects = objects
        self._front_proxy = front_proxy
        self._pod_streams = pod_streams
        self._leader_changed = leader_changed
        self._pools: dict[_PoolKey, _Pool] = {}
        # All open connections, whether idle or in use.
        self._transports: set[BackgroundConnection] = set()
        # By server, the semaphore that limits the concurrent reads of large responses.
        self._large_reads: WeakValueDictionary[ExtensionServer, asyncio.Semaphore] = WeakValueDictionary()

    async def send(
        self,
        server: ExtensionServer,
        method: str,
        target: str,
        headers: Headers,
        body: bytes,
        seconds: float,
        limit: int,
    ) -> ExtensionResponse:
        """Sends a request and returns its whole response.

        `target` is the path with its query, `seconds` the timeout, and `limit` the most bytes that the
        response's body may have.
        """
        user_agent = "kube-aggregator" if server.is_aggregated else "kube-apiserver-admission"
        request = OutboundRequest(method, target, (("user-agent", user_agent), *headers), body)
        async with self.exchange(server, request, seconds, is_stream=False) as connection:
            try:
                return ExtensionResponse(
                    connection.status,
                    await connection.read_all(limit, self._large_reads_of(server)),
                    connection.headers,
                )
            except CONNECTION_ERRORS as error:
                raise _to_remote_error(error, connection.endpoint) from None

    async def lines(
        self, server: ExtensionServer, target: str, headers: Headers, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Yields the non-empty lines of the response to a GET, until it ends or `seconds` have passed."""
        until = asyncio.get_running_loop().time() + seconds
        partial_line = bytearray()
        async with self.exchange(
            server, OutboundRequest("GET", target, headers), seconds, is_stream=True
        ) as connection:
            try:
                if connection.status != 200:
                    async with asyncio.timeout_at(until):
                        answer = ExtensionResponse(
                            connection.status,
                            await connection.read_all(_LINE_BYTES_MAX, self._large_reads_of(server)),
                        )
                    raise RemoteError(FailureCause.BAD_ANSWER, failure_message(answer))
                while len(partial_line) <= _LINE_BYTES_MAX:
                    async with asyncio.timeout_at(until):
                        if not (data := await connection.read()):
                            return
                    *ends, rest = data.split(b"\n")
                    for end in ends:
                        line = bytes(partial_line) + end
                        if line.strip():
                            yield line
                        partial_line.clear()
                    partial_line += rest
            except TimeoutError:
                return
            except CONNECTION_ERRORS as error:
                raise _to_remote_error(error, connection.endpoint) from None
        raise RemoteError(
            FailureCause.BAD_ANSWER, f"a line of the response has more than {_LINE_BYTES_MAX} bytes"
        )

    @asynccontextmanager
    async def exchange(
        self,
        server: ExtensionServer,
        request: OutboundRequest,
        seconds: float,
        *,
        is_stream: bool,
        for_user: bool = False,
    ) -> AsyncIterator[HttpConnection]:
        """Sends a request, and yields the connection once the head of the response has arrived.

        The timeout `seconds` also covers the body of the caller's `async with`, unless `is_stream` is set.
        Raises: RemoteError, TooManyRequests.
        """
        key = _PoolKey(server, self._front_proxy() if server.is_aggregated else None, for_user)
        pool = self._pools.get(key) or self._pools.setdefault(key, _Pool(key, self._remove_if_unused))
        if is_stream and pool.streams.locked():
            why = f"this master already passes on {STREAMS_MAX} watches and streams to {server.host}"
            raise TooManyRequests(why, retry_after_ms=1000)
        connection = None
        wait_reasons = list[RemoteError]()
        pool.active_calls += 1
        try:
            slots = pool.streams if is_stream else pool.calls
            async with AsyncExitStack() as exit_stack, asyncio.timeout(seconds) as deadline, slots:
                connection = await self._send_with_retries(pool, request, wait_reasons, exit_stack)
                if is_stream:
                    deadline.reschedule(None)
                yield connection
        except TimeoutError:
            if not deadline.expired():
                raise
            more = f": {wait_reasons[0]}" if wait_reasons else ""
            raise RemoteError(
                wait_reasons[0].why if wait_reasons else FailureCause.TIMEOUT,
                f"context deadline exceeded{more}",
            ) from None
        finally:
            if connection is not None:
                pool.release(connection)
            pool.active_calls -= 1
            self._remove_if_unused(pool)

    async def close(self) -> None:
        transports = tuple(self._transports)
        for transport in transports:
            transport.close()
        await asyncio.gather(*(transport.task for transport in transports), return_exceptions=True)

    def _large_reads_of(self, server: ExtensionServer) -> asyncio.Semaphore:
        return self._large_reads.setdefault(server, asyncio.Semaphore(LARGE_READS_MAX))

    def _remove_if_unused(self, pool: "_Pool") -> None:
        if not pool.active_calls and not pool.idle and self._pools.get(pool.key) is pool:
            del self._pools[pool.key]

    async def _send_with_retries(
        self,
        pool: "_Pool",
        request: OutboundRequest,
        wait_reasons: list[RemoteError],
        exit_stack: AsyncExitStack,
    ) -> HttpConnection:
        """Sends a request, with retries, and returns the connection on which the response has begun.

        Before it waits, it replaces the content of `wait_reasons` with an error that says what it waits for.
        The caller reports that error if the call times out. If the Service's pods can sleep, they are kept
        awake until `exit_stack` is closed.
        """
        server = pool.server
        idle_seconds = IDLE_SECONDS if request.is_repeatable else _FRESH_SECONDS
        is_kept_awake = False
        while True:
            try:
                if not pool.has_fresh_endpoints():
                    await self._resolve(pool)
                if pool.may_sleep and server.service and not is_kept_awake and not IS_ROUTINE.get():
                    wait_reasons[:] = (_asleep_error(server),)
                    is_kept_awake = True
                    await exit_stack.enter_async_context(
                        keep_service_awake(self._pod_streams, *server.service, self._leader_changed)
                    )
                    await self._resolve(pool)
                connection = await self._get_connection(pool, idle_seconds)
            except _TransientError as delay:
                wait_reasons[:] = (delay,)
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            wait_reasons.clear()
            try:
                await connection.send_request(host=server.address, request=request)
            except BaseException as error:
                connection.close()
                pool.mark_failed(connection.endpoint)
                if not isinstance(error, CONNECTION_ERRORS):
                    raise
                # The server may have closed a reused connection while it was idle. Unavailable means that the
                # tunnel has broken.
                is_reused = connection.idle_since is not None
                is_stale = is_reused and isinstance(error, OSError)
                if not request.is_repeatable or not (is_stale or isinstance(error, Unavailable)):
                    raise _to_remote_error(error, connection.endpoint) from None
                # Retry on a new connection.
                idle_seconds = 0
            else:
                return connection

    async def _get_connection(self, pool: "_Pool", idle_seconds: float) -> HttpConnection:
        """Returns a connection to the next endpoint in round-robin order. If that fails, it tries others.

        It reuses a connection that has been idle for less than `idle_seconds`.
        """
        known_endpoints = pool.endpoints
        endpoints = pool.next_endpoints()
        # Resolving raises if a server has no ready endpoint, unless its pods may be asleep.
        if not endpoints:
            raise _asleep_error(pool.server)
        if (connection := pool.take(endpoints[0], idle_seconds)) is not None:
            return connection
        failures: list[RemoteError] = []

        async def attempt(endpoint: ServiceEndpoint) -> HttpConnection:
            try:
                return pool.take(endpoint, idle_seconds) or await self._connect(pool, endpoint)
            except BaseException as error:
                pool.mark_failed(endpoint)
                if isinstance(error, RemoteError):
                    failures.append(error)
                raise

        async def discard(unused: HttpConnection) -> None:
            unused.close()

        try:
            attempts = [partial(attempt, each) for each in endpoints]
            _, connection = await first_to_succeed(attempts, (RemoteError,), discard)
            return connection
        except RemoteError:
            # The Service may have changed. Resolving it again then raises a more useful error, or finds new
            # endpoints to retry with.
            await self._resolve(pool)
            if not pool.endpoints or not set(pool.endpoints) <= set(known_endpoints):
                raise _TransientError(failures[0].why, str(failures[0])) from None
            raise next(
                (each for each in failures if isinstance(each, _TransientError)), failures[0]
            ) from None

    async def _resolve(self, pool: "_Pool") -> None:
        try:
            endpoints, pool.may_sleep = await resolve_endpoints(self._objects, pool.server)
            pool.set_endpoints(endpoints)
        except RemoteError:
            pool.set_endpoints([])
            raise
        except ApiError as error:
            # NO_AGENT is the cause both for a disconnected agent and, as here, for a cluster without a
            # leader.
            raise _TransientError(FailureCause.NO_AGENT, f"the service cannot be read: {error}") from None

    async def _connect(self, pool: "_Pool", endpoint: ServiceEndpoint) -> HttpConnection:
        try:
            # There is no tunnel for a webhook with a URL, or for an address that belongs to no pod or node.
            if (tunnel_request := await tunnel_request_for(self._objects, pool.server, endpoint)) is None:
                direct = BackgroundConnection(dial(endpoint.address, endpoint.port), leader_changed=None)
                return await self._secure(pool, endpoint, direct)
            try:
                tunnel = tunnel_to(self._pod_streams, tunnel_request, outbox=Pipe())
                return await self._secure(pool, endpoint, BackgroundConnection(tunnel, self._leader_changed))
            except Unavailable as error:
                # `error.kind` is "nodes" if the agent of the pod's node is not connected. The pod keeps
                # running meanwhile, so dial its IP address directly. On the master's own network, that
                # address may belong to an unrelated machine. Only the TLS certificate would reveal that, so
                # do not dial if certificates are not verified.
                if error.kind == "nodes" and not pool.server.skips_verification:
                    with suppress(RemoteError, *CONNECTION_ERRORS):
                        async with asyncio.timeout(_DIRECT_SECONDS):
                            connector = dial(endpoint.address, endpoint.port)
                            direct = BackgroundConnection(connector, leader_changed=None)
                            return await self._secure(pool, endpoint, direct)
                raise
        except CONNECTION_ERRORS as error:
            raise _to_remote_error(error, endpoint, "dial tcp") from None

    async def _secure(
        self, pool: "_Pool", endpoint: ServiceEndpoint, transport: BackgroundConnection
    ) -> HttpConnection:
        """Waits until the transport is connected, and performs the TLS handshake."""
        self._transports.add(transport)
        transport.task.add_done_callback(lambda _: self._transports.discard(transport))
        try:
            await transport.connected()
            connection = HttpConnection(endpoint, transport, await pool.tls.secure(transport))
        except BaseException:
            transport.close()
            raise
        transport.task.add_done_callback(lambda _: pool.drop(connection))
        return connection


class _Pool:
    """The endpoints and the idle connections of one server. It calls `on_drop` after closing an idle one."""

    def __init__(self, key: _PoolKey, on_drop: Callable[["_Pool"], None]) -> None:
        self.key = key
        self.server = key.server
        self.tls = TlsClient(key.server, key.client_certificate)
        self.calls = asyncio.Semaphore(CALLS_MAX)
        self.streams = asyncio.Semaphore(STREAMS_MAX)
        # The number of calls that use the pool or wait for it.
        self.active_calls = 0
        self.endpoints: list[ServiceEndpoint] = []
        # Whether the server's pods can be scaled to zero.
        self.may_sleep = False
        # The idle connections, the newest last, each with the timer that closes it.
        self.idle: dict[HttpConnection, asyncio.TimerHandle] = {}
        self._on_drop = on_drop
        self._loop = asyncio.get_running_loop()
        # When a call last began to resolve the server.
        self._resolved_at = 0.0
        self._round_robin = -1
        # The endpoints that failed recently, each with the time until which it is tried last.
        self._failed_until: dict[ServiceEndpoint, float] = {}

    def has_fresh_endpoints(self) -> bool:
        """Whether `endpoints` is recent enough. If not, the caller must resolve the server again.

        A False result restarts the interval, so that concurrent calls keep using the old endpoints meanwhile.
        """
        if self.endpoints and self._loop.time() - self._resolved_at < _RESOLVE_INTERVAL_SECONDS:
            return True
        self._resolved_at = self._loop.time()
        return False

    def set_endpoints(self, endpoints: list[ServiceEndpoint]) -> None:
        self.endpoints = endpoints
        known_endpoints = set(endpoints)
        self._failed_until = {each: at for each, at in self._failed_until.items() if each in known_endpoints}
        for connection in [each for each in self.idle if each.endpoint not in known_endpoints]:
            self.drop(connection)

    def next_endpoints(self) -> list[ServiceEndpoint]:
        """Returns the endpoints in the order in which the next call tries them."""
        now = self._loop.time()
        self._round_robin += 1
        failed = [each for each, until in self._failed_until.items() if until > now]
        good = [each for each in self.endpoints if each not in failed] if failed else self.endpoints
        at = self._round_robin % (len(good) or 1)
        return [*good[at:], *good[:at], *failed][:_ENDPOINTS_TRIED_MAX]

    def mark_failed(self, endpoint: ServiceEndpoint) -> None:
        if endpoint in self.endpoints:
            # Reinsert it, so that the most recently failed endpoint is tried last.
            self._failed_until.pop(endpoint, None)
            self._failed_until[endpoint] = self._loop.time() + _FAILED_SECONDS

    def take(self, endpoint: ServiceEndpoint, idle_seconds: float) -> HttpConnection | None:
        """Takes a connection to an endpoint that has been idle for less than this time, if there is one."""
        since = self._loop.time() - idle_seconds
        for connection in reversed(self.idle):
            if (
                connection.endpoint == endpoint
                and (connection.idle_since or 0) > since
                and connection.transport.is_drained
            ):
                self.idle.pop(connection).cancel()
                return connection
        return None

    def release(self, connection: HttpConnection) -> None:
        """Keeps a connection whose response has been read to its end, and closes any other."""
        if not connection.recycle() or connection.endpoint not in self.endpoints:
            connection.close()
            return
        connection.idle_since = self._loop.time()
        self.idle[connection] = self._loop.call_later(IDLE_SECONDS, self.drop, connection)
        if len(self.idle) > IDLE_CONNECTIONS_MAX:
            self.drop(next(iter(self.idle)))

    def drop(self, connection: HttpConnection) -> None:
        """Closes a connection if it is idle."""
        if (timer := self.idle.pop(connection, None)) is not None:
            timer.cancel()
            connection.close()
            self._on_drop(self)


def _asleep_error(server: ExtensionServer) -> RemoteError:
    """Returns the error for a server whose pods are asleep or still starting."""
    # The host is the Service's DNS name, which begins with the Service's own name.
    no_endpoints = f'no endpoints available for service "{server.host.partition(".")[0]}"'
    if IS_ROUTINE.get():
        return RemoteError(FailureCause.ASLEEP, f"{no_endpoints}: its pods sleep")
    return _TransientError(
        FailureCause.NO_ENDPOINTS, f"{no_endpoints}: its pods were woken, and none is ready yet"
    )


def _to_remote_error(error: Exception, endpoint: ServiceEndpoint, operation: str = "read tcp") -> RemoteError:
    """Returns the error for a broken connection or response, worded like the errors of Go's HTTP client."""
    where = f"{operation} {host_port(endpoint.address, endpoint.port)}"
    match error:
        case BadRequest():
            # The agent could not connect. Its message names the pod, and ends with the system's error text.
            cause, _, reason = error.message.rpartition(": ")
            suffix = f" ({cause})" if cause else ""
            return RemoteError(FailureCause.REFUSED, f"{where}: connect: {reason}{suffix}")
        case NotFound():
            return RemoteError(FailureCause.NO_ENDPOINTS, f"{where}: {error}")
        case ApiError():
            error_type = _TransientError if error.not_done else RemoteError
            return error_type(FailureCause.NO_AGENT, f"{where}: {error}")
        case ssl.SSLError():
            return tls_failure(error)
        case socket.gaierror():
            return RemoteError(FailureCause.REFUSED, f"dial tcp: lookup {endpoint.address}: no such host")
        case OSError(errno=int(number)) if number in errno.errorcode:
            step = "connect" if operation == "dial tcp" else "read"
            return RemoteError(FailureCause.REFUSED, f"{where}: {step}: {os.strerror(number).lower()}")
        case OSError():
            return RemoteError(
                FailureCause.REFUSED, f"EOF: {host_port(endpoint.address, endpoint.port)}: {error}"
            )
        case h11.LocalProtocolError():
            return RemoteError(FailureCause.REFUSED, f"net/http: invalid request: {str(error)[:200]}")
    return RemoteError(FailureCause.BAD_ANSWER, f"malformed HTTP response: {str(error)[:200]}")
