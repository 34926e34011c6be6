"""Chooses one of a cluster's masters for the client, fails over to another, and retries calls.

A `Client` has one `Connection`. That has an `Endpoint`, which is the gRPC channel to the master in use. Each
call has an `Attempts`, which decides whether and when it is retried.
"""

import asyncio
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from orchestra.aio.backoff import Backoff
from orchestra.aio.racing import first_to_succeed
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.channel import check_address, open_channel
from orchestra.aio.rpc.contract import CallError, Channel, Code, Metadata, Tls
from orchestra.aio.rpc.limits import FAILOVER_KEEPALIVE, UNARY_SECONDS_DEFAULT, Keepalive
from orchestra.aio.rpc.metadata import HAS_OTHER_MASTERS, MASTER_TIME, WARNING, clock_ahead_ns
from orchestra.aio.rpc.services import stub
from orchestra.aio.rpc.status import from_call_error
from orchestra.aio.waiting import spawn
from orchestra.base.errors import ApiError, OrchestraError, TooManyRequests, Unavailable, UsageError
from orchestra.base.log import get_logger
from orchestra.base.versions import OLDEST_PEER, is_too_old, too_old_message
from orchestra.client.authentication import Anonymous, Authentication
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
# The default deadline of a write. It may wait for a webhook, whose timeout is at most 30 s.
WRITE_SECONDS_DEFAULT = 40.0
# How long to retry while masters answer but none is the Raft leader: an election may be under way.
ELECTION_SECONDS = 5.0
BACKOFF_MS_MIN = 50
BACKOFF_MS_MAX = 400
# How long `Connection.close` waits for the channels to close.
CLOSE_SECONDS = 2.0
# With several masters, a call that takes this long triggers a liveness probe of its master.
PROBE_AFTER_SECONDS = 0.4
# If the probe gets no answer in this time, new calls go to another master. Calls in flight continue.
PROBE_TIMEOUT_SECONDS = 0.8
_PLAIN_TEXT = Anonymous()


class OpenChannel(Protocol):
    """Returns a channel to one master, as `open_channel` does."""

    def __call__(self, target: str, *, keepalive: Keepalive | None, tls: Tls | None) -> Channel: ...


class Endpoint:
    """One master's channel and stubs. It counts its calls, so that it can be closed after the last one.

    several: whether the client has the addresses of other masters too. If so, the channel's keepalive pings
        have a short timeout, so that there is time left to retry a call at another master.
    """

    def __init__(
        self,
        address: str,
        credentials: Authentication,
        *,
        several: bool = False,
        opener: OpenChannel = open_channel,
    ) -> None:
        self.address = address
        self.channel = opener(
            address, keepalive=FAILOVER_KEEPALIVE if several else None, tls=credentials.tls(address)
        )
        # A function that returns the gRPC metadata (headers) to send with each call.
        self.metadata: Callable[[], Metadata] = credentials.metadata
        if several:
            # A master that cannot serve a call yet normally lets it wait. With the header HAS_OTHER_MASTERS,
            # it returns an error at once, so that the client can try another master.
            self.metadata = lambda: (*credentials.metadata(), HAS_OTHER_MASTERS)
        # While a liveness probe is in flight, the future of its gRPC status code.
        self._probe: asyncio.Future[Code] | None = None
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
        # True until the master has told its release, or has refused to.
        self.needs_release_check = True
        self._calls_in_flight = 0
        # The callback of `retire`, until it has been called.
        self._on_idle: Callable[[Endpoint], None] | None = None

    @classmethod
    async def connect(
        cls, address: str, credentials: Authentication, opener: OpenChannel = open_channel
    ) -> "Endpoint":
        """Connects to one of several masters. Raises: ConnectionRefusedError."""
        endpoint = cls(address, credentials, several=True, opener=opener)
        try:
            await endpoint.channel.connected()
        except BaseException:
            await endpoint.close()
            raise
        return endpoint

    async def close(self) -> None:
        if self._probe is not None:
            self._probe.cancel()
        await self.channel.close()

    async def refuse_if_too_old(self, seconds: float | None) -> None:
        """Raises OrchestraError for a master that would silently ignore parts of this client's requests.

        Only a master that has not announced its release while connecting is asked for it.
        """
        try:
            async with asyncio.timeout(seconds):
                release = await self.channel.announced_release()
                if release is None or release < OLDEST_PEER:
                    version = (await self.cluster.Version(api.VersionRequest())).version
                    if is_too_old(version):
                        refusal = too_old_message(f"the master at {self.address}", version)
                        raise OrchestraError(f"{refusal}. Until then, use the client of the master's release")
        except TimeoutError:
            return
        except CallError as error:
            # The call that follows meets most failures too, and its caller knows whether to retry. But a role
            # may forbid only this call, and each further attempt would add a denial to the audit log.
            if error.code is not Code.PERMISSION_DENIED:
                return
        self.needs_release_check = False

    def probe_liveness(self, silent: "Callable[[Endpoint], None]") -> None:
        """Sends a cheap call to the master. If the master does not answer in time, calls `silent(self)`."""
        if self._probe is None:
            call: Any = self.cluster.Version(api.VersionRequest(), timeout=PROBE_TIMEOUT_SECONDS)
            self._probe = asyncio.ensure_future(call.code())
            self._probe.add_done_callback(partial(self._on_probe_done, silent))

    def _on_probe_done(self, on_timeout: "Callable[[Endpoint], None]", probe: "asyncio.Future[Code]") -> None:
        self._probe = None
        if not probe.cancelled() and probe.result() is Code.DEADLINE_EXCEEDED:
            on_timeout(self)

    def call_began(self) -> None:
        """Counts a new call on the channel. The caller must call `call_ended` later."""
        self._calls_in_flight += 1

    def call_ended(self, _: object = None) -> None:
        """Counts the end of a call. The ignored argument lets it serve as a call's done callback."""
        self._calls_in_flight -= 1
        self._call_if_idle()

    def retire(self, idle: "Callable[[Endpoint], None]") -> None:
        """Notes that no more calls will begin. Calls the callback `idle(self)` when the last has ended."""
        self._on_idle = idle
        self._call_if_idle()

    def forget(self) -> None:
        """Cancels the callback of retire()."""
        self._on_idle = None

    def _call_if_idle(self) -> None:
        if self._calls_in_flight == 0 and self._on_idle is not None:
            on_idle = self._on_idle
            self._on_idle = None
            on_idle(self)


class Connection:
    """Sends calls to one of the masters in `target`, a comma-separated list of addresses.

    It dials the addresses concurrently and uses the first master that answers, until that master fails.
    A call is retried at the next address if it never left this process, or if the master reports that it had
    no effect (`ApiError.not_done`). A read is also retried if the connection broke. A write that a
    master may have executed is never sent twice.

    Once all addresses were tried, retries back off with jitter. They end at the call's deadline or after
    `retry_seconds`. A master that is reachable but cannot serve the call may be waiting for a leader
    election. In that case, and with more than one address, retries go on for at least ELECTION_SECONDS.

    deadline_seconds: the default deadline of a unary call. None selects UNARY_SECONDS_DEFAULT for a read,
        and WRITE_SECONDS_DEFAULT for a write.
    warn: receives each warning that a master attaches to a response. By default they are logged.
    """

    def __init__(
        self,
        target: str,
        *,
        deadline_seconds: float | None,
        retry_seconds: float,
        credentials: Authentication = _PLAIN_TEXT,
        warn: Callable[[str], None] | None = None,
        opener: OpenChannel = open_channel,
    ) -> None:
        self._credentials = credentials
        self._opener = opener
        # The event loop to which the endpoints belong.
        self._loop: asyncio.AbstractEventLoop | None = None
        self._warn = warn or (lambda text: log.warning("the master warns", warning=text))
        # An error message about a master that is running but unusable, such as one with an untrusted
        # certificate; or "".
        self._connect_problem = ""
        self._addresses = [check_address(part.strip()) for part in target.split(",") if part.strip()]
        if not self._addresses:
            raise UsageError("no master's address is given: use HOST:PORT")
        self.target = ",".join(self._addresses)
        self._deadline_seconds = deadline_seconds
        self._retry_seconds = retry_seconds
        # Index of the address in use, or to try first.
        self._address_index = 0
        self._endpoint: Endpoint | None = None
        # The task that dials all addresses, while it runs.
        self._choosing: asyncio.Task[None] | None = None
        # Endpoints that get no new calls, but still have calls in flight.
        self._retired: set[Endpoint] = set()
        self._closing: set[asyncio.Task[None]] = set()
        self._closed = False
        # How far the clock of the master that answered last is ahead of this machine's.
        self._ahead_ns = 0

    def now_ns(self) -> int:
        """Returns the wall time of the master that answered last, or this machine's before any answer."""
        return time.time_ns() + self._ahead_ns

    def _read_trailers(self, trailers: Metadata) -> None:
        """Handles a response's trailing metadata, which has the master's wall time and its warnings."""
        for key, value in trailers:
            if key == MASTER_TIME:
                self._ahead_ns = clock_ahead_ns(str(value))
            elif key == WARNING and isinstance(value, bytes):
                self._warn(value.decode(errors="replace"))

    @property
    def closed(self) -> bool:
        return self._closed

    async def endpoint(self, attempts: "Attempts") -> Endpoint:
        """Returns the endpoint in use. If there is none, connects to the master that answers first.

        Raises: Unavailable when none answers before the attempts are over; UsageError after close();
            OrchestraError if the master is too old.
        """
        endpoint = await self._chosen_endpoint(attempts)
        while endpoint.needs_release_check:
            await endpoint.refuse_if_too_old(attempts.seconds_left())
            if endpoint is self._endpoint:
                break
            # Another call has failed over meanwhile, or the client was closed.
            endpoint = await self._chosen_endpoint(attempts)
        return endpoint

    async def _chosen_endpoint(self, attempts: "Attempts") -> Endpoint:
        loop = asyncio.get_running_loop()
        if self._endpoint is not None and loop is not self._loop:
            raise UsageError(
                "this Client is connected in another event loop, as after an earlier asyncio.run(): "
                "use orchestra.client.SyncClient in synchronous code, or one Client for each event loop"
            )
        self._loop = loop
        while self._endpoint is None and not self._closed:
            if len(self._addresses) == 1:
                self._endpoint = Endpoint(self._addresses[0], self._credentials, opener=self._opener)
                break
            if self._choosing is None:
                self._choosing = asyncio.ensure_future(self._choose())
            # All waiting calls share the choice, so a call's timeout must not cancel it.
            done, _ = await asyncio.wait((self._choosing,), timeout=attempts.seconds_left())
            for choosing in done:
                if not choosing.cancelled():
                    choosing.result()
            if (
                self._endpoint is None
                and not self._closed
                and not await attempts.wait_for_retry(tried_all=True)
            ):
                raise Unavailable(
                    self._connect_problem or f"cannot reach any master at {self.target}: do they run?",
                    not_done=True,
                )
        if self._closed or self._endpoint is None:
            raise UsageError("the client is closed")
        return self._endpoint

    async def _connect(self, address: str) -> Endpoint:
        try:
            return await Endpoint.connect(address, self._credentials, self._opener)
        except ConnectionRefusedError as error:
            cause = str(error).partition(f"{address}: ")[2]
            if advice := causes.advice(cause):
                self._connect_problem = f"cannot connect to the master at {address}: {advice}"
            raise

    async def _choose(self) -> None:
        """Dials all addresses, and sets `_endpoint` if a master answers."""
        self._connect_problem = ""
        addresses = [*self._addresses[self._address_index :], *self._addresses[: self._address_index]]
        try:
            # This raises ConnectionRefusedError only if all addresses refuse.
            index, chosen = await first_to_succeed(
                [partial(self._connect, address) for address in addresses],
                failures=(ConnectionRefusedError,),
                discard=Endpoint.close,
            )
            self._endpoint = chosen
            self._address_index = self._addresses.index(addresses[index])
        except ConnectionRefusedError as error:
            log.debug("no master answers", masters=self.target, why=error)
        finally:
            self._choosing = None

    def fail_over(self, endpoint: Endpoint) -> None:
        """Stops using an endpoint for new calls, which go to the next address. Calls in flight continue.

        Even with a single address the next call gets a new channel, so that gRPC's reconnect back-off does
        not delay it.
        """
        if endpoint is not self._endpoint:
            return
        self._endpoint = None
        self._address_index = (self._address_index + 1) % len(self._addresses)
        self._retired.add(endpoint)
        endpoint.retire(self._close_retired)

    def _close_retired(self, endpoint: Endpoint) -> None:
        self._retired.discard(endpoint)
        endpoint.forget()
        spawn(endpoint.close(), "close", group=self._closing)

    def attempts(self, seconds: float | None = None, limited: bool = True) -> "Attempts":
        """Returns the retry state for a new call, whose deadline is in `seconds`.

        limited: whether retries stop after `retry_seconds`. A watch that has connected before passes False,
            so that it reconnects indefinitely.
        """
        return Attempts(len(self._addresses), seconds, self._retry_seconds if limited else None)

    async def unary(
        self,
        choose: Callable[[Endpoint], "UnaryUnaryMultiCallable[Req, Res]"],
        request: Req,
        *,
        write: bool,
        timeout: float | None = None,
    ) -> Res:
        """Calls a unary method, with retries. Raises: ApiError.

        choose: picks the RPC to call, as in `lambda endpoint: endpoint.cluster.Version`.
        write: whether the call changes something, and so must not be repeated if it may have been executed.
        """
        seconds = self._deadline_seconds if timeout is None else timeout
        if seconds is None:
            seconds = WRITE_SECONDS_DEFAULT if write else UNARY_SECONDS_DEFAULT
        attempts = self.attempts(seconds)
        best_error: ApiError | None = None
        while True:
            endpoint = await self.endpoint(attempts)
            endpoint.call_began()
            probe_timer = None
            if len(self._addresses) > 1:
                probe_timer = asyncio.get_running_loop().call_later(
                    PROBE_AFTER_SECONDS, endpoint.probe_liveness, self.fail_over
                )
            try:
                call: Any = choose(endpoint)(request, timeout=attempts.seconds_left())
                answer: Res = await call
                self._read_trailers(await call.trailing_metadata())
                return answer
            except CallError as error:
                api_error = self.api_error(error)
                was_sent = error.sent
                is_interrupted_read = not write and isinstance(api_error, Unavailable)
                if was_sent and not api_error.not_done and not is_interrupted_read:
                    self._read_trailers(error.trailing_metadata)
                    raise api_error from None
            finally:
                if probe_timer is not None:
                    probe_timer.cancel()
                endpoint.call_ended()
            if isinstance(api_error, TooManyRequests):
                if await attempts.wait_after_rate_limit(api_error.retry_after_ms or 0):
                    continue
                raise api_error
            # An error that a master has sent is more useful than a failure to reach another master.
            if best_error is None or was_sent:
                best_error = api_error
            self.fail_over(endpoint)
            if not await attempts.wait_for_retry(answered=was_sent):
                raise best_error from None

    def api_error(self, error: CallError) -> ApiError:
        """Converts the error of a gRPC call to the ApiError that callers get."""
        return from_call_error(error, self.target)

    async def close(self) -> None:
        """Ends all calls."""
        self._closed = True
        endpoints = list(self._retired)
        if self._endpoint is not None:
            endpoints.append(self._endpoint)
        self._endpoint = None
        if self._loop is not None and self._loop.is_closed():
            # The channels cannot run any more, and are left to the garbage collector.
            return
        for endpoint in endpoints:
            self._close_retired(endpoint)
        if self._choosing is not None:
            self._choosing.cancel()
            self._closing.add(self._choosing)
        if self._closing:
            await asyncio.wait(tuple(self._closing), timeout=CLOSE_SECONDS)


class Attempts:
    """Decides when a call is retried: at each address once without waiting, then with back-off.

    addresses: the number of masters. seconds: the call's deadline from now, or None.
    retry_seconds: the time after which retries stop, or None. It applies only once every address was tried.
    """

    def __init__(self, addresses: int, seconds: float | None, retry_seconds: float | None) -> None:
        self._loop = asyncio.get_running_loop()
        now = self._loop.time()
        # These three are times of the event loop's clock. None means no limit.
        self._deadline = None if seconds is None else now + seconds
        self._give_up_at = None if retry_seconds is None else now + retry_seconds
        # Once a master has answered, this limit applies in place of `_give_up_at`, because the masters may
        # then be electing a leader.
        self._give_up_at_if_answered = self._give_up_at
        if retry_seconds is not None and addresses > 1:
            self._give_up_at_if_answered = now + max(retry_seconds, ELECTION_SECONDS)
        self._was_answered = False
        self._address_count = addresses
        # The number of failed tries, each of one address.
        self._tries = 0
        self._backoff: Backoff | None = None

    def seconds_left(self) -> float | None:
        """Returns the time until the deadline, or None if there is no deadline."""
        return None if self._deadline is None else max(0.001, self._deadline - self._loop.time())

    def give_up(self) -> None:
        """Moves the deadline to now, so that the current attempt is the last."""
        self._deadline = self._loop.time()

    async def wait_after_rate_limit(self, wait_ms: int) -> bool:
        """Waits after a TooManyRequests error, and returns True.

        It returns False at once if the wait would use up half or more of the time until the deadline.
        """
        self._backoff = self._backoff or Backoff(BACKOFF_MS_MIN, BACKOFF_MS_MAX)
        wait = (wait_ms + self._backoff.next_ms()) / 1000
        if self._deadline is not None and self._loop.time() + 2 * wait >= self._deadline:
            return False
        await asyncio.sleep(wait)
        return True

    async def wait_for_retry(self, *, answered: bool = False, tried_all: bool = False) -> bool:
        """Records a failed attempt, and waits until the next is due. Returns False if time has run out.

        answered: a master was reached. tried_all: the attempt tried all addresses.
        """
        self._tries += self._address_count if tried_all else 1
        self._was_answered = self._was_answered or answered
        if self._backoff is None:
            self._backoff = Backoff(BACKOFF_MS_MIN, BACKOFF_MS_MAX)
        is_round_complete = tried_all or self._tries % self._address_count == 0
        wait = self._backoff.next_ms() / 1000 if is_round_complete else 0.0
        retry_at = self._loop.time() + wait
        give_up_at = self._give_up_at_if_answered if self._was_answered else self._give_up_at
        if self._tries < self._address_count:
            give_up_at = None
        if any(limit is not None and retry_at >= limit for limit in (self._deadline, give_up_at)):
            return False
        await asyncio.sleep(wait)
        return True
