"""Connects the client to one of several masters, and to another one when it is lost."""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.channel import check_address, open_channel
from orchestra.aio.rpc.contract import CallError, Code, Metadata
from orchestra.aio.rpc.limits import FAILOVER_KEEPALIVE, UNARY_SECONDS_DEFAULT
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS, MASTER_TIME, WARNING, clock_ahead_ns
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error
from orchestra.base.errors import ApiError, TooManyRequests, Unavailable, UsageError
from orchestra.base.log import get_logger
from orchestra.client.credentials import NO_CREDENTIALS, Credentials
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.pb import streams_v1_pb2 as streams

if TYPE_CHECKING:
    from grpc.aio import UnaryUnaryMultiCallable

    from orchestra.pb.api_v1_pb2_grpc import ClusterAsyncStub, LogsAsyncStub, ObjectsAsyncStub
    from orchestra.pb.metrics_v1_pb2_grpc import MetricsAsyncStub
    from orchestra.pb.streams_v1_pb2_grpc import StreamsAsyncStub

log = get_logger("client")

Req = TypeVar("Req")
Res = TypeVar("Res")

RETRY_SECONDS_DEFAULT = 1.0
# A write may wait for a webhook, whose time-out is at most 30 s.
WRITE_SECONDS_DEFAULT = 40.0
# How long to retry while masters answer but none leads: an election may be under way.
ELECTION_SECONDS = 5.0
BACKOFF_MS_MIN = 50
BACKOFF_MS_MAX = 400
CLOSE_SECONDS = 2.0
# With several masters: when a call takes this long, its master is asked for a sign of life, and has that long
# to give it. Otherwise new calls go to another one, long before the keep-alive ends those that were sent.
DOUBT_SECONDS = 0.4
SIGN_SECONDS = 0.8


class Endpoint:
    """One master's channel and stubs. After retire() it can be closed when its last call has ended."""

    def __init__(self, address: str, credentials: Credentials, *, several: bool = False) -> None:
        self.address = address
        self.channel = open_channel(
            address, keepalive=FAILOVER_KEEPALIVE if several else None, tls=credentials.tls(address)
        )
        self.metadata: Callable[[], Metadata] | None = credentials.metadata if any(credentials) else None
        if several:
            self.metadata = lambda: (*credentials.metadata(), HAS_OTHER_MASTERS)
        self._asking: asyncio.Future[Code] | None = None
        services = api.DESCRIPTOR.services_by_name
        self.objects: ObjectsAsyncStub = stub(self.channel, services["Objects"], self.metadata)
        self.logs: LogsAsyncStub = stub(self.channel, services["Logs"], self.metadata)
        self.cluster: ClusterAsyncStub = stub(self.channel, services["Cluster"], self.metadata)
        self.streams: StreamsAsyncStub = stub(
            self.channel, streams.DESCRIPTOR.services_by_name["Streams"], self.metadata
        )
        self.metrics: MetricsAsyncStub = stub(
            self.channel, metrics.DESCRIPTOR.services_by_name["Metrics"], self.metadata
        )
        self._calls = 0
        self._idle: Callable[[Endpoint], None] | None = None

    @classmethod
    async def connect(cls, address: str, credentials: Credentials) -> "Endpoint":
        """Connects to one of several masters. Raises: ConnectionRefusedError."""
        endpoint = cls(address, credentials, several=True)
        try:
            await endpoint.channel.connected()
        except BaseException:
            await endpoint.close()
            raise
        return endpoint

    async def close(self) -> None:
        """Closes the channel."""
        if self._asking is not None:
            self._asking.cancel()
        await self.channel.close()

    def doubt(self, silent: "Callable[[Endpoint], None]") -> None:
        """Asks the master for a sign of life, and calls `silent` if none comes in time."""
        if self._asking is None:
            asking: Any = self.cluster.Version(api.VersionRequest(), timeout=SIGN_SECONDS)
            self._asking = asyncio.ensure_future(asking.code())
            self._asking.add_done_callback(partial(self._answered, silent))

    def _answered(self, silent: "Callable[[Endpoint], None]", asking: "asyncio.Future[Code]") -> None:
        self._asking = None
        if not asking.cancelled() and asking.result() is Code.DEADLINE_EXCEEDED:
            silent(self)

    def began(self) -> None:
        """A call begins on the channel; end it with ended()."""
        self._calls += 1

    def ended(self, _: object = None) -> None:
        """A call has ended."""
        self._calls -= 1
        self._call_if_idle()

    def retire(self, idle: "Callable[[Endpoint], None]") -> None:
        """No more calls will begin; calls `idle` when the last one has ended."""
        self._idle = idle
        self._call_if_idle()

    def forget(self) -> None:
        """Cancels the callback of retire()."""
        self._idle = None

    def _call_if_idle(self) -> None:
        if self._calls == 0 and self._idle is not None:
            idle, self._idle = self._idle, None
            idle(self)


class Connection:
    """Calls one of several masters.

    It dials all addresses in parallel and uses the first master that answers, until that is lost.
    A call is retried at the next address if it never left this process or if the master says that it did
    nothing; a read also if the connection broke. A write that a master may have received is never sent twice.
    Once all addresses were tried, retries back off with jitter. They end with the call's deadline or after
    `retry_seconds`; with several masters, after ELECTION_SECONDS as long as any of them answers.
    """

    def __init__(
        self,
        target: str,
        *,
        deadline_seconds: float | None,
        retry_seconds: float,
        credentials: Credentials = NO_CREDENTIALS,
        warn: Callable[[str], None] | None = None,
    ) -> None:
        self._credentials = credentials
        self._warn = warn or (lambda text: log.warning("the master warns", warning=text))
        # Why a master that runs cannot be used.
        self._mistrust = ""
        self._addresses = [check_address(part.strip()) for part in target.split(",") if part.strip()]
        if not self._addresses:
            raise UsageError("no master's address is given: use HOST:PORT")
        self.target = ",".join(self._addresses)
        self._deadline_seconds = deadline_seconds
        self._retry_seconds = retry_seconds
        # Index of the address in use, or to try first.
        self._at = 0
        self._endpoint: Endpoint | None = None
        self._choosing: asyncio.Task[None] | None = None
        # No longer in use, but with calls that have not ended.
        self._retired: set[Endpoint] = set()
        self._closing: set[asyncio.Task[None]] = set()
        self._closed = False
        # How far the clock of the master that answered last is ahead of this machine's.
        self._ahead_ns = 0

    def now_ns(self) -> int:
        """The wall time of the master that answered last; this machine's before the first answer."""
        return time.time_ns() + self._ahead_ns

    def _read_trailers(self, trailers: Metadata) -> None:
        for key, value in trailers:
            if key == MASTER_TIME:
                self._ahead_ns = clock_ahead_ns(str(value))
            elif key == WARNING and isinstance(value, bytes):
                self._warn(value.decode(errors="replace"))

    @property
    def closed(self) -> bool:
        """Whether close() was called."""
        return self._closed

    async def endpoint(self, attempts: "Attempts") -> Endpoint:
        """The master in use, or else the one that answers first.

        Raises: Unavailable when none answers before the attempts are over; UsageError after close().
        """
        while self._endpoint is None and not self._closed:
            if len(self._addresses) == 1:
                self._endpoint = Endpoint(self._addresses[0], self._credentials)
                break
            if self._choosing is None:
                self._choosing = asyncio.ensure_future(self._choose())
            # All waiting calls share the choice, so a call's timeout must not cancel it.
            done, _ = await asyncio.wait((self._choosing,), timeout=attempts.seconds_left())
            for choosing in done:
                if not choosing.cancelled():
                    choosing.result()
            if self._endpoint is None and not self._closed and not await attempts.again(tried_all=True):
                raise Unavailable(
                    self._mistrust or f"cannot reach any master at {self.target}: do they run?", not_done=True
                )
        if self._closed or self._endpoint is None:
            raise UsageError("the client is closed")
        return self._endpoint

    async def _connect(self, address: str) -> Endpoint:
        try:
            return await Endpoint.connect(address, self._credentials)
        except ConnectionRefusedError as error:
            if advice := causes.advice(str(error).partition(f"{address}: ")[2]):
                self._mistrust = f"cannot connect to the master at {address}: {advice}"
            raise

    async def _choose(self) -> None:
        self._mistrust = ""
        addresses = [*self._addresses[self._at :], *self._addresses[: self._at]]
        try:
            at, chosen = await first_to_succeed(
                [partial(self._connect, address) for address in addresses],
                (ConnectionRefusedError,),
                Endpoint.close,
            )
            self._endpoint, self._at = chosen, self._addresses.index(addresses[at])
        except ConnectionRefusedError as error:
            log.debug("no master answers", masters=self.target, why=error)
        finally:
            self._choosing = None

    def leave(self, endpoint: Endpoint) -> None:
        """Moves on to the next address, with a new channel: gRPC's own back-off does not delay that.

        Other calls on the old channel continue.
        """
        if endpoint is not self._endpoint:
            return
        self._endpoint = None
        self._at = (self._at + 1) % len(self._addresses)
        self._retired.add(endpoint)
        endpoint.retire(self._close_retired)

    def _close_retired(self, endpoint: Endpoint) -> None:
        self._retired.discard(endpoint)
        endpoint.forget()
        task = asyncio.ensure_future(endpoint.close())
        self._closing.add(task)
        task.add_done_callback(self._closing.discard)

    def attempts(self, seconds: float | None = None, limited: bool = True) -> "Attempts":
        """Counts the attempts of one call. limited=False: without the limit of retry_seconds, for watches."""
        return Attempts(len(self._addresses), seconds, self._retry_seconds if limited else None)

    async def unary(
        self,
        choose: Callable[[Endpoint], "UnaryUnaryMultiCallable[Req, Res]"],
        request: Req,
        *,
        write: bool,
        timeout: float | None = None,
    ) -> Res:
        """Calls a unary method. write: the call changes something. Raises: ApiError."""
        seconds = self._deadline_seconds if timeout is None else timeout
        if seconds is None:
            seconds = WRITE_SECONDS_DEFAULT if write else UNARY_SECONDS_DEFAULT
        attempts = self.attempts(seconds)
        answered_error: ApiError | None = None
        while True:
            endpoint = await self.endpoint(attempts)
            endpoint.began()
            doubt = None
            if len(self._addresses) > 1:
                doubt = asyncio.get_running_loop().call_later(DOUBT_SECONDS, endpoint.doubt, self.leave)
            try:
                call: Any = choose(endpoint)(request, timeout=attempts.seconds_left())
                answer: Res = await call
                self._read_trailers(await call.trailing_metadata())
                return answer
            except CallError as error:
                api_error = self.api_error(error)
                unsent = not error.sent
                if not (unsent or api_error.not_done or (not write and isinstance(api_error, Unavailable))):
                    self._read_trailers(error.trailing_metadata)
                    raise api_error from None
            finally:
                if doubt is not None:
                    doubt.cancel()
                endpoint.ended()
            if isinstance(api_error, TooManyRequests):
                if await attempts.after_limit(api_error.retry_after_ms or 0):
                    continue
                raise api_error
            # An error that a master sent is more useful than one that says that another could not be reached.
            answered_error = api_error if answered_error is None or not unsent else answered_error
            self.leave(endpoint)
            if not await attempts.again(answered=not unsent):
                raise answered_error from None

    def api_error(self, error: CallError) -> ApiError:
        """Translates a failed call."""
        return from_call_error(error, self.target)

    async def close(self) -> None:
        """Ends all calls."""
        self._closed = True
        endpoint, self._endpoint = self._endpoint, None
        for each in (*self._retired, *((endpoint,) if endpoint is not None else ())):
            self._close_retired(each)
        if self._choosing is not None:
            self._choosing.cancel()
            self._closing.add(self._choosing)
        if self._closing:
            await asyncio.wait(tuple(self._closing), timeout=CLOSE_SECONDS)


class Attempts:
    """Decides when a call is tried again: at each address once without waiting, then with back-off.

    Until every address was tried, only the deadline ends it.
    """

    def __init__(self, addresses: int, seconds: float | None, retry_seconds: float | None) -> None:
        self._loop = asyncio.get_running_loop()
        now = self._loop.time()
        self._deadline = None if seconds is None else now + seconds
        self._give_up = None if retry_seconds is None else now + retry_seconds
        self._give_up_answered = self._give_up
        if retry_seconds is not None and addresses > 1:
            self._give_up_answered = now + max(retry_seconds, ELECTION_SECONDS)
        self._answered = False
        self._addresses = addresses
        self._tried = 0
        self._backoff: Backoff | None = None

    def seconds_left(self) -> float | None:
        """Until the deadline; None without one."""
        return None if self._deadline is None else max(0.001, self._deadline - self._loop.time())

    async def after_limit(self, wait_ms: int) -> bool:
        """Waits after a master's rate limit; False if the deadline is too near."""
        self._backoff = self._backoff or Backoff(BACKOFF_MS_MIN, BACKOFF_MS_MAX)
        wait = (wait_ms + self._backoff.next_ms()) / 1000
        if self._deadline is not None and self._loop.time() + 2 * wait >= self._deadline:
            return False
        await asyncio.sleep(wait)
        return True

    async def again(self, *, answered: bool = False, tried_all: bool = False) -> bool:
        """After a failed attempt: waits for the next one and returns True; False if there is no time for it.

        answered: a master was reached. tried_all: the attempt tried all addresses.
        """
        self._tried += self._addresses if tried_all else 1
        self._answered = self._answered or answered
        if self._backoff is None:
            self._backoff = Backoff(BACKOFF_MS_MIN, BACKOFF_MS_MAX)
        wait = 0.0 if self._tried % self._addresses and not tried_all else self._backoff.next_ms() / 1000
        at = self._loop.time() + wait
        give_up = self._give_up_answered if self._answered else self._give_up
        if self._tried < self._addresses:
            give_up = None
        if any(bound is not None and at >= bound for bound in (self._deadline, give_up)):
            return False
        await asyncio.sleep(wait)
        return True


__all__ = ("RETRY_SECONDS_DEFAULT", "UNARY_SECONDS_DEFAULT", "Attempts", "Connection", "Endpoint")
