"""The connection pools for a master's calls to webhooks and aggregated API servers.

There is one pool for each server. It resolves the server to its endpoints (each a `Place`: address, port and
pod), balances requests over them round-robin, retries where that is safe, and keeps idle connections.

A connection to a pod is a tunnel through the leading master and the agent of the pod's node. A server's pods
may be asleep, which means scaled to zero while idle. A call then wakes them and waits, unless it is routine
(`IS_ROUTINE`), such as a periodic availability check.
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
from orchestra.api.requests.outbound.dialer import Line, dial
from orchestra.api.requests.outbound.http_connection import Link, Sending
from orchestra.api.requests.outbound.resolver import places_of, way_to
from orchestra.api.requests.outbound.tls import Securing, tls_failure
from orchestra.api.requests.pod_streams import PodStreams
from orchestra.api.requests.service_wakeup import in_use
from orchestra.api.requests.tunnel import tunnel_to
from orchestra.base.addresses import host_port
from orchestra.base.errors import ApiError, BadRequest, NotFound, TooManyRequests, Unavailable
from orchestra.objects.network.proxy_targets import Place
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.extension_client import (
    IS_ROUTINE,
    ExtensionResponse,
    ExtensionServer,
    FailureCause,
    Headers,
    RemoteError,
    failure_message,
)

# The concurrent calls and streams to one server, at each master. Further calls wait, and further streams are
# rejected.
CALLS_MAX: Final = 128
STREAMS_MAX: Final = 512
# The idle connections of one pool.
IDLE_MAX: Final = 32
# How many large responses of one server are read concurrently.
LARGE_MAX: Final = 8
# An idle connection is closed after this time.
IDLE_SECONDS: Final = 90.0
# The errors of a broken connection or a malformed response.
BROKEN: Final = (ApiError, OSError, h11.ProtocolError, zlib.error)

# A Service is resolved again after this time, and whenever a call cannot connect to any endpoint.
_PLACES_SECONDS: Final = 0.5
# A request that cannot be retried reuses a connection only if it has been idle for less than this. No server
# closes a connection so soon.
_FRESH_SECONDS: Final = 0.5
# An endpoint that has failed is tried last for this long.
_SHUNNED_SECONDS: Final = 5.0
_PLACES_TRIED_MAX: Final = 8
_RETRY_SECONDS: Final = 0.05
# While an agent is disconnected, a master tries for this long to connect to its pod directly.
_DIRECT_SECONDS: Final = 0.5
_LINE_BYTES_MAX: Final = 4 << 20


class _Key(NamedTuple):
    """The key of a pool. Only calls with equal keys share connections."""

    server: ExtensionServer
    # The client certificate that the master presents, if any.
    own: Tls | None
    # Users' requests to an aggregated server have their own pool, so that they cannot delay the master's
    # availability checks.
    for_user: bool


class _NotYet(RemoteError):
    """A failure that should pass soon, such as a leader change or an agent's restart. The call retries."""


class Pools:
    """All pools of a master. A pool is removed when it has no calls and no idle connections.

    `leader_changed` returns when another master becomes the leader. `front_proxy` returns the client
    certificate for aggregated servers.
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
        self._pools: dict[_Key, _Pool] = {}
        # All open connections, whether idle or in use.
        self._lines: set[Line] = set()
        # By server, the semaphore that limits the concurrent reads of large responses.
        self._rooms: WeakValueDictionary[ExtensionServer, asyncio.Semaphore] = WeakValueDictionary()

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
        """Sends a request and returns its whole response. See `ExtensionTransport.send`."""
        agent = "kube-aggregator" if server.is_aggregated else "kube-apiserver-admission"
        sending = Sending(method, target, (("user-agent", agent), *headers), body)
        async with self.exchange(server, sending, seconds, is_stream=False) as link:
            try:
                return ExtensionResponse(
                    link.status, await link.read_all(limit, self._room(server)), link.headers
                )
            except BROKEN as error:
                raise _failure(error, link.place) from None

    async def lines(
        self, server: ExtensionServer, target: str, headers: Headers, seconds: float
    ) -> AsyncGenerator[bytes, None]:
        """Yields the lines of a streamed response. See `ExtensionTransport.lines`."""
        until = asyncio.get_running_loop().time() + seconds
        held = bytearray()
        async with self.exchange(server, Sending("GET", target, headers), seconds, is_stream=True) as link:
            try:
                if link.status != 200:
                    async with asyncio.timeout_at(until):
                        answer = ExtensionResponse(
                            link.status, await link.read_all(_LINE_BYTES_MAX, self._room(server))
                        )
                    raise RemoteError(FailureCause.BAD_ANSWER, failure_message(answer))
                while len(held) <= _LINE_BYTES_MAX:
                    async with asyncio.timeout_at(until):
                        if not (data := await link.read()):
                            return
                    *ends, rest = data.split(b"\n")
                    for end in ends:
                        line = bytes(held) + end
                        if line.strip():
                            yield line
                        held.clear()
                    held += rest
            except TimeoutError:
                return
            except BROKEN as error:
                raise _failure(error, link.place) from None
        raise RemoteError(
            FailureCause.BAD_ANSWER, f"a line of the response has more than {_LINE_BYTES_MAX} bytes"
        )

    @asynccontextmanager
    async def exchange(
        self,
        server: ExtensionServer,
        sending: Sending,
        seconds: float,
        *,
        is_stream: bool,
        for_user: bool = False,
    ) -> AsyncIterator[Link]:
        """Sends a request, and yields the connection once the head of the response has arrived.

        The timeout `seconds` also covers the block, unless `is_stream` is set.
        Raises: RemoteError, TooManyRequests.
        """
        key = _Key(server, self._front_proxy() if server.is_aggregated else None, for_user)
        pool = self._pools.get(key) or self._pools.setdefault(key, _Pool(key, self._forget))
        if is_stream and pool.streams.locked():
            why = f"this master already passes on {STREAMS_MAX} watches and streams to {server.host}"
            raise TooManyRequests(why, retry_after_ms=1000)
        link = None
        delays = list[RemoteError]()
        pool.users += 1
        try:
            turn = pool.streams if is_stream else pool.calls
            async with AsyncExitStack() as uses, asyncio.timeout(seconds) as deadline, turn:
                link = await self._ask(pool, sending, delays, uses)
                if is_stream:
                    deadline.reschedule(None)
                yield link
        except TimeoutError:
            if not deadline.expired():
                raise
            more = f": {delays[0]}" if delays else ""
            raise RemoteError(
                delays[0].why if delays else FailureCause.TIMEOUT, f"context deadline exceeded{more}"
            ) from None
        finally:
            if link is not None:
                pool.release(link)
            pool.users -= 1
            self._forget(pool)

    async def close(self) -> None:
        """Closes all connections."""
        lines = tuple(self._lines)
        for line in lines:
            line.close()
        await asyncio.gather(*(line.task for line in lines), return_exceptions=True)

    def _room(self, server: ExtensionServer) -> asyncio.Semaphore:
        return self._rooms.setdefault(server, asyncio.Semaphore(LARGE_MAX))

    def _forget(self, pool: "_Pool") -> None:
        if not pool.users and not pool.idle and self._pools.get(pool.key) is pool:
            del self._pools[pool.key]

    async def _ask(
        self, pool: "_Pool", sending: Sending, delays: list[RemoteError], uses: AsyncExitStack
    ) -> Link:
        """Sends a request, with retries, and returns the connection on which the response has begun.

        While it waits, `wait_reasons` holds one error with the reason, for the message of a timeout. The
        context that keeps a sleeping Service awake is added to `exit_stack`.
        """
        server = pool.server
        idle_seconds = IDLE_SECONDS if sending.is_repeatable else _FRESH_SECONDS
        is_in_use = False
        while True:
            try:
                if not pool.knows_places():
                    await self._find_places(pool)
                if pool.wakes and server.service and not is_in_use and not IS_ROUTINE.get():
                    delays[:] = (_not_awake(server),)
                    is_in_use = True
                    await uses.enter_async_context(
                        in_use(self._pod_streams, *server.service, self._leader_changed)
                    )
                    await self._find_places(pool)
                link = await self._link(pool, idle_seconds)
            except _NotYet as delay:
                delays[:] = (delay,)
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            delays.clear()
            try:
                await link.ask(server.address, sending)
            except BaseException as error:
                link.close()
                pool.shun(link.place)
                if not isinstance(error, BROKEN):
                    raise
                # The server may have closed a reused connection while it was idle.
                is_stale = link.idle_since is not None and isinstance(error, OSError)
                if not sending.is_repeatable or not (is_stale or isinstance(error, Unavailable)):
                    raise _failure(error, link.place) from None
                # Retry on a new connection.
                idle_seconds = 0
            else:
                return link

    async def _link(self, pool: "_Pool", idle_seconds: float) -> Link:
        """Returns a connection to the next endpoint in round-robin order, or else to one that accepts.

        It reuses a connection that has been idle for less than `idle_seconds`.
        """
        known = pool.places
        places = pool.in_turn()
        if not places:
            raise _not_awake(pool.server)
        if (link := pool.take(places[0], idle_seconds)) is not None:
            return link
        failures: list[RemoteError] = []

        async def attempt(place: Place) -> Link:
            try:
                return pool.take(place, idle_seconds) or await self._connect(pool, place)
            except BaseException as error:
                pool.shun(place)
                if isinstance(error, RemoteError):
                    failures.append(error)
                raise

        async def discard(late: Link) -> None:
            late.close()

        try:
            attempts = [partial(attempt, each) for each in places]
            _, link = await first_to_succeed(attempts, (RemoteError,), discard)
            return link
        except RemoteError:
            # The Service may have changed. Resolving it again then raises a more useful error, or finds new
            # endpoints to retry with.
            await self._find_places(pool)
            if not pool.places or not set(pool.places) <= set(known):
                raise _NotYet(failures[0].why, str(failures[0])) from None
            raise next((each for each in failures if isinstance(each, _NotYet)), failures[0]) from None

    async def _find_places(self, pool: "_Pool") -> None:
        try:
            places, pool.wakes = await places_of(self._objects, pool.server)
            pool.set_places(places)
        except RemoteError:
            pool.set_places([])
            raise
        except ApiError as error:
            raise _NotYet(FailureCause.NO_AGENT, f"the service cannot be read: {error}") from None

    async def _connect(self, pool: "_Pool", place: Place) -> Link:
        try:
            if (asked := await way_to(self._objects, pool.server, place)) is None:
                return await self._secure(pool, place, Line(dial(place.address, place.port), None))
            try:
                tunnel = tunnel_to(self._pod_streams, asked, Pipe())
                return await self._secure(pool, place, Line(tunnel, self._leader_changed))
            except Unavailable as error:
                # The pod keeps running while its agent is disconnected, so try it directly. If the master has
                # no route to the pod network, another machine may have the same address, so this is safe only
                # if the certificate is verified.
                if error.kind == "nodes" and not pool.server.skips_verification:
                    with suppress(RemoteError, *BROKEN):
                        async with asyncio.timeout(_DIRECT_SECONDS):
                            direct = Line(dial(place.address, place.port), None)
                            return await self._secure(pool, place, direct)
                raise
        except BROKEN as error:
            raise _failure(error, place, "dial tcp") from None

    async def _secure(self, pool: "_Pool", place: Place, line: Line) -> Link:
        self._lines.add(line)
        line.task.add_done_callback(lambda _: self._lines.discard(line))
        try:
            await line.connected()
            link = Link(place, line, await pool.tls.secure(line))
        except BaseException:
            line.close()
            raise
        line.task.add_done_callback(lambda _: pool.drop(link))
        return link


class _Pool:
    """The endpoints and the idle connections of one server. It calls `on_drop` after closing an idle one."""

    def __init__(self, key: _Key, emptied: Callable[["_Pool"], None]) -> None:
        self.key = key
        self.server = key.server
        self.tls = Securing(key.server, key.own)
        self.calls = asyncio.Semaphore(CALLS_MAX)
        self.streams = asyncio.Semaphore(STREAMS_MAX)
        # The number of calls that use the pool or wait for it.
        self.users = 0
        self.places: list[Place] = []
        # Whether the server's pods can be scaled to zero.
        self.wakes = False
        # The idle connections, the newest last, each with the timer that closes it.
        self.idle: dict[Link, asyncio.TimerHandle] = {}
        self._emptied = emptied
        self._loop = asyncio.get_running_loop()
        # When a call last began to resolve the server.
        self._read_at = 0.0
        # The round-robin counter.
        self._turn = -1
        # The endpoints that failed recently, each with the time until which it is tried last.
        self._shunned_until: dict[Place, float] = {}

    def knows_places(self) -> bool:
        """Whether `endpoints` is recent enough. If not, the caller must resolve the server again.

        A False result restarts the interval, so that concurrent calls keep using the old endpoints meanwhile.
        """
        if self.places and self._loop.time() - self._read_at < _PLACES_SECONDS:
            return True
        self._read_at = self._loop.time()
        return False

    def set_places(self, places: list[Place]) -> None:
        self.places = places
        known = set(places)
        self._shunned_until = {each: at for each, at in self._shunned_until.items() if each in known}
        for link in [each for each in self.idle if each.place not in known]:
            self.drop(link)

    def in_turn(self) -> list[Place]:
        """Returns the endpoints in the order in which the next call tries them."""
        now = self._loop.time()
        self._turn = self._turn + 1
        shunned = [each for each, until in self._shunned_until.items() if until > now]
        good = [each for each in self.places if each not in shunned] if shunned else self.places
        at = self._turn % (len(good) or 1)
        return [*good[at:], *good[:at], *shunned][:_PLACES_TRIED_MAX]

    def shun(self, place: Place) -> None:
        if place in self.places:
            # Reinsert it, so that the most recently failed endpoint is tried last.
            self._shunned_until.pop(place, None)
            self._shunned_until[place] = self._loop.time() + _SHUNNED_SECONDS

    def take(self, place: Place, idle_seconds: float) -> Link | None:
        """Takes a connection to an endpoint that has been idle for less than this time, if there is one."""
        since = self._loop.time() - idle_seconds
        for link in reversed(self.idle):
            if link.place == place and (link.idle_since or 0) > since and link.line.is_quiet:
                self.idle.pop(link).cancel()
                return link
        return None

    def release(self, link: Link) -> None:
        """Keeps a connection whose response has been read to its end, and closes any other."""
        if not link.recycle() or link.place not in self.places:
            link.close()
            return
        link.idle_since = self._loop.time()
        self.idle[link] = self._loop.call_later(IDLE_SECONDS, self.drop, link)
        if len(self.idle) > IDLE_MAX:
            self.drop(next(iter(self.idle)))

    def drop(self, link: Link) -> None:
        """Closes a connection if it is idle."""
        if (timer := self.idle.pop(link, None)) is not None:
            timer.cancel()
            link.close()
            self._emptied(self)


def _not_awake(server: ExtensionServer) -> RemoteError:
    """Returns the error for a server whose pods are asleep or still starting."""
    none = f'no endpoints available for service "{server.host.partition(".")[0]}"'
    if IS_ROUTINE.get():
        return RemoteError(FailureCause.ASLEEP, f"{none}: its pods sleep")
    return _NotYet(FailureCause.NO_ENDPOINTS, f"{none}: its pods were woken, and none is ready yet")


def _failure(error: Exception, place: Place, doing: str = "read tcp") -> RemoteError:
    """Returns the error for a broken connection or response, worded like the errors of Go's HTTP client."""
    where = f"{doing} {host_port(place.address, place.port)}"
    match error:
        case BadRequest():
            # The agent could not connect. Its message names the pod, and ends with the system's error text.
            cause, _, reason = error.message.rpartition(": ")
            suffix = f" ({cause})" if cause else ""
            return RemoteError(FailureCause.REFUSED, f"{where}: connect: {reason}{suffix}")
        case NotFound():
            return RemoteError(FailureCause.NO_ENDPOINTS, f"{where}: {error}")
        case ApiError():
            # `not_done` means that the request has not reached the server, so it can be retried.
            error_type = _NotYet if error.not_done else RemoteError
            return error_type(FailureCause.NO_AGENT, f"{where}: {error}")
        case ssl.SSLError():
            return tls_failure(error)
        case socket.gaierror():
            return RemoteError(FailureCause.REFUSED, f"dial tcp: lookup {place.address}: no such host")
        case OSError(errno=int(number)) if number in errno.errorcode:
            step = "connect" if doing == "dial tcp" else "read"
            return RemoteError(FailureCause.REFUSED, f"{where}: {step}: {os.strerror(number).lower()}")
        case OSError():
            return RemoteError(FailureCause.REFUSED, f"EOF: {host_port(place.address, place.port)}: {error}")
        case h11.LocalProtocolError():
            return RemoteError(FailureCause.REFUSED, f"net/http: invalid request: {str(error)[:200]}")
    return RemoteError(FailureCause.BAD_ANSWER, f"malformed HTTP response: {str(error)[:200]}")
