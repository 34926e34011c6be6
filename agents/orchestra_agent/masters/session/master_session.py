"""The agent's session with the leader: one bidirectional gRPC stream, reopened whenever it ends.

Each stream starts with the agent's Register message, which the master answers with Welcome or Refused. The
master then sends a snapshot of the objects that the node needs. A stream is "synced" once that snapshot is
complete.

Without a master the pods keep running, and the next Register carries the status of every pod. A follower may
"relay" (proxy) the session to the leader, for an agent that cannot reach the leader itself.

In a large cluster (above 100 nodes), each agent connects to a random master, and followers relay the sessions
so that the leader has fewer connections. When the leader changes, the agent opens a new stream on its
existing connection to the follower.
"""

import asyncio
import contextlib
import random
import time
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.metadata import LOST_MASTER, RELAY_VIA_FOLLOWER, WANTS_RELAY
from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.masters.session.connections import (
    CONNECTION_ERRORS,
    Dial,
    MasterConnection,
    MasterDialer,
    WaitUntilSilent,
)
from orchestra_agent.masters.session.handler import SessionHandler
from orchestra_agent.masters.session.master_choice import MasterChooser
from orchestra_agent.masters.session.outbox import AgentOutbox
from orchestra_agent.masters.session.registration import Registration
from orchestra_agent.masters.session.stream import (
    GOODBYE_TIMEOUT_S,
    SessionContext,
    SessionStream,
    StreamRequests,
)

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub

log = get_logger("agent.session")

_WELCOME_TIMEOUT_S = 5.0


class MasterSession:
    """Keeps one stream open to the leader. The caller runs `run` as a task.

    masters: the configured addresses.
    stored_masters: more addresses, which an earlier agent process on this node has stored.
    on_unauthorized: is called when a master rejects the node's credentials.
    has_streams: returns whether calls for logs or exec are open on the connection. A switch of masters would
        end them. The session's own stream does not count.
    wall_ns: the clock of the agent's timestamps. Each message carries the time at which it is sent, so that
    the master can translate timestamps to its own clock.
    """

    def __init__(
        self,
        masters: Sequence[str],
        handler: SessionHandler,
        *,
        stored_masters: Sequence[str] = (),
        on_unauthorized: Callable[[], None] = lambda: None,
        rng: random.Random | None = None,
        dial: Dial | None = None,
        wait_until_silent: WaitUntilSilent | None = None,
        has_streams: Callable[[], bool] = lambda: False,
        registration: Registration | None = None,
        wall_ns: Callable[[], int] = time.time_ns,
    ) -> None:
        self._handler = handler
        self._on_unauthorized = on_unauthorized
        rng = rng or random.Random()
        self._masters = MasterChooser(masters, rng)
        # Add the stored addresses to the configured ones, as if a Welcome message had listed them.
        self._masters.on_welcome(stored_masters)
        self._dialer = MasterDialer(self._masters, dial, wait_until_silent, has_streams, self._warn_unreached)
        self._requests = StreamRequests()
        self.outbox = AgentOutbox(self._requests.wake)
        self.registration = registration or Registration()
        self._context = SessionContext(
            handler,
            self._masters,
            self._dialer,
            self.outbox,
            self.registration,
            self._requests,
            rng,
            wall_ns,
            self._on_synced,
        )
        self._connected = False
        self._stream: SessionStream | None = None
        # For other calls on the session's connection. None while no session is open.
        self.stub: AgentsAsyncStub | None = None
        # Set, and never cleared, once a master has sent its complete snapshot for this node.
        self.synced = asyncio.Event()
        # (master, cause) of warnings that were logged.
        self._warned: set[tuple[str, str]] = set()
        self._said_goodbye = asyncio.Event()

    @property
    def connected(self) -> bool:
        """Whether a master has accepted this agent and the stream is open."""
        return self._connected

    @property
    def masters(self) -> list[str]:
        """The masters' addresses, beginning with the one that has answered last."""
        return self._masters.addresses_by_preference

    @property
    def has_other_masters(self) -> bool:
        """Whether another master is known that could take over from the connected one."""
        return self._masters.has_several_masters

    @property
    def is_established(self) -> bool:
        """Whether the leader counts the node as connected."""
        return self._stream is not None and self._stream.is_established

    def reconnect(self) -> None:
        """Drops the stream and its connection, because the machine has lost the IP address that they use."""
        self._requests.reconnect = True
        self._requests.wake.set()

    def replace_stream(self) -> None:
        """Ends the stream and opens a new one at the same master, as when the node's labels have changed.

        A Goodbye message first tells the master to wait for the new stream.
        """
        self._requests.replace = True
        self._requests.wake.set()

    def request_lease(self) -> None:
        """Requests the node's lease with a heartbeat now, and keeps renewing it."""
        self.registration.lease_wanted = True
        self._requests.request_heartbeat()

    def request_long_lease(self, report: wire.LongLeaseReport) -> None:
        """Keeps renewing the long lease. A changed report is sent at once."""
        registration = self.registration
        if not registration.long_lease_wanted or report != registration.long_lease_report:
            registration.long_lease_wanted = True
            registration.long_lease_report = report
            self._requests.request_heartbeat()

    def report_silent_neighbors(self, nodes: Iterable[str]) -> None:
        """Tells the leader which nodes of this node's site do not answer its network probes."""
        silent = tuple(sorted(nodes))
        if silent != self._requests.silent_neighbors:
            self._requests.silent_neighbors = silent
            self._requests.request_heartbeat()

    def answer_as_witness(self) -> bool:
        """Returns whether to tell another node that this one misses the masters, and records it if so."""
        if self._connected and not self.registration.is_leader_stalled:
            return False
        self.registration.witnessed_ns = self.registration.now()
        return True

    async def say_goodbye(
        self, *, restarting_s: int = 0, attended: bool = False, returns_long_lease: bool = False
    ) -> None:
        """Tells the master that this agent is exiting. It waits for at most one second.

        restarting_s: how long the master should wait for a new agent before it replaces the node's pods.
        attended: whether the spawner will keep the RPC `Attend` open until a new agent connects, to show that
        the node is alive.
        """
        if not self._connected:
            return
        self._requests.goodbye = wire.Goodbye(
            restarting=restarting_s > 0,
            restart_seconds=restarting_s,
            attended=attended,
            returns_long_lease=returns_long_lease,
        )
        self._requests.wake.set()
        await wait_until_set(self._said_goodbye, GOODBYE_TIMEOUT_S)

    async def run(self) -> None:
        """Opens one stream after another, until `say_goodbye` has been delivered."""
        async with contextlib.aclosing(self._dialer):
            while not self._said_goodbye.is_set():
                wait_ms = await self._attempt()
                if not self._dialer.has_replacement and not self._said_goodbye.is_set():
                    await asyncio.sleep(wait_ms / 1000)

    async def _attempt(self) -> int:
        """Runs one stream. Returns the milliseconds to wait before the next."""
        requests = self._requests
        connection = await self._dialer.take_next(may_reuse=not (requests.reconnect or requests.replace))
        requests.reconnect = requests.replace = False
        master = connection.address if connection else self._masters.take_next_address()
        try:
            connection = connection or await self._dialer.connect(master)
        except CONNECTION_ERRORS as error:
            self._notify_if_unauthorized(error)
            if isinstance(error, TimeoutError):
                self._warn_unreached(master, error)
                return self._masters.on_no_answer() + self._masters.on_timeout()
            return self._masters.on_no_answer()
        stream: SessionStream | None = None
        try:
            connection.set_keepalive(self._masters.keepalive)
            # The generated stub does not describe the calls of our own RPC layer.
            open_session: Any = connection.stub.Session
            call = open_session(metadata=self._metadata())
            # The connection cancels everything in `calls` when it is closed or reused.
            connection.calls.append(call)
            stream = SessionStream(self._context, connection, call)
            wait_ms = await self._register(stream, connection)
            self._dialer.retire_if_replaced(connection)
            return wait_ms
        except CONNECTION_ERRORS as error:
            # The call and the stream's tasks keep the error, so its traceback would form a reference cycle.
            error.__traceback__ = None
            return self._handle_stream_error(
                connection, error, is_synced=stream is not None and stream.is_synced
            )
        finally:
            self._connected = False
            self._stream = None
            if self.stub is not None:
                self.stub = None
                self.registration.notify()
            # The master's list of pods whose load the node reports is valid only for this stream.
            if stream is not None and stream.was_asked_for_loads:
                await self._handler.follow_loads(())
            await connection.close()

    def _notify_if_unauthorized(self, error: BaseException) -> None:
        if isinstance(error, CallError) and error.code in (Code.UNAUTHENTICATED, Code.PERMISSION_DENIED):
            self._on_unauthorized()

    def _handle_stream_error(
        self, connection: MasterConnection, error: BaseException, *, is_synced: bool
    ) -> int:
        """Handles a stream that has ended with an error. Returns the milliseconds to wait before the next."""
        self._notify_if_unauthorized(error)
        is_interrupted = isinstance(error, EOFError) or (
            isinstance(error, CallError) and error.code is Code.UNAVAILABLE
        )
        # In a large cluster, a change of leader ends the stream but not the connection to the relaying
        # master.
        may_reuse = (
            is_interrupted
            and self._masters.is_large_cluster
            and connection.is_open
            and not self._dialer.has_replacement
        )
        if may_reuse:
            wait_ms = self._masters.on_stream_interrupted(connection.address, synced=is_synced)
            if wait_ms is not None:
                log.info(
                    "the session has ended: registering again", master=connection.address, why=_cause(error)
                )
                self._dialer.keep_for_reuse(connection)
                return wait_ms
        self._warn_unreached(connection.address, error)
        if not self._connected:
            extra_delay_ms = self._masters.on_timeout() if isinstance(error, TimeoutError) else 0
            return self._masters.on_registration_failed(connection.address) + extra_delay_ms
        wait_ms = self._masters.on_session_ended(connection.address, synced=is_synced)
        self._dialer.retire_if_replaced(connection)
        return wait_ms

    async def _register(self, stream: SessionStream, connection: MasterConnection) -> int:
        """Registers, and serves the stream to its end. Returns the milliseconds to wait before the next."""
        master = connection.address
        timeout_s = self._masters.welcome_timeout_seconds(small_cluster_seconds=_WELCOME_TIMEOUT_S)
        first = await stream.register(timeout_s)
        if first.HasField("refused"):
            return self._handle_refusal(connection, first.refused)
        welcome = first.welcome
        log.info("registered", master=welcome.master or master)
        self._connected = True
        self._stream = stream
        self.stub = connection.stub
        self.registration.masters = tuple(welcome.masters)
        self.registration.on_welcome(master, int(welcome.lease_ms))
        self._masters.on_welcome(welcome.masters)
        self._dialer.close_retired()
        self._masters.on_session_started(master, welcome.relayed_to)
        if welcome.relayed_to:
            log.warning("this node does not reach the leader", leader=welcome.relayed_to, relay=master)
        # A heartbeat reports the unreachable masters, so send one at once if there are any.
        self._requests.send_heartbeat |= bool(self._masters.unreachable)
        if (refused := await stream.serve(welcome.relayed_to)) is not None:
            return self._handle_refusal(connection, refused)
        if stream.has_said_goodbye and self._requests.goodbye is None:
            # The Goodbye came from `replace_stream`: register again at the same master.
            return self._masters.on_redirect(master)
        if stream.has_said_goodbye:
            self._said_goodbye.set()
        return 0

    def _on_synced(self) -> None:
        self.synced.set()
        self._warned.clear()
        self._masters.on_synced()

    def _metadata(self) -> tuple[tuple[str, str], ...] | None:
        """Returns the gRPC metadata of the Session call, which may ask a follower to relay the call."""
        if self._masters.is_large_cluster:
            return ((RELAY_VIA_FOLLOWER, "true"),)
        # LOST_MASTER names the master to which the connection has just broken, so that a follower does not
        # redirect the agent straight back to it. WANTS_RELAY asks the follower to relay the session to the
        # lost master, if that one is still the leader.
        relay = ((WANTS_RELAY, "true"),) if self._masters.wants_relay else ()
        return ((LOST_MASTER, self._masters.lost_master), *relay) if self._masters.lost_master else None

    def _warn_unreached(self, master: str, error: BaseException) -> None:
        self._warn_once("cannot connect to the master", master, _cause(error))

    def _warn_once(self, message: str, master: str, why: str) -> None:
        """Logs each master and cause once, until the agent is in sync with a master again."""
        if (master, why) not in self._warned:
            self._warned.add((master, why))
            log.warning(message, master=master, why=why)

    def _handle_refusal(self, connection: MasterConnection, refused: wire.Refused) -> int:
        """Handles a Refused message. Returns the milliseconds to wait before registering again."""
        master = connection.address
        if refused.HasField("pace"):
            # The cluster is large, and the leader asks the agent to choose any master at random. If that is
            # a follower, it relays the next session.
            self._masters.apply_pace(refused.pace)
            if self._masters.choose_at_random(refused.masters, master) == master:
                self._dialer.keep_for_reuse(connection)
            return 0
        if refused.leader_address:
            log.info("redirected to the leading master", master=master, leader=refused.leader_address)
            return self._masters.on_redirect(refused.leader_address)
        self.registration.on_refusal(taken=refused.taken, displaced=refused.displaced)
        self._warn_once("refused by the master", master, refused.reason)
        return self._masters.on_refusal(int(refused.retry_after_ms))


def _cause(error: BaseException) -> str:
    if isinstance(error, CallError):
        return error.cause
    if isinstance(error, TimeoutError):
        return "it does not answer"
    return str(error) or type(error).__name__
