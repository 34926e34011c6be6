"""Manages the node's TLS client certificate, and opens the agent's connections to the masters with it.

A node without a certificate first joins the cluster, in a subprocess. For that it needs a join string, unless
the master runs on the same machine. Afterwards `run` keeps the certificate renewed.

An open cluster is a cluster that runs without TLS and authentication. Its nodes have no certificates.
"""

import asyncio
import contextlib
import json
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Final

from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc import causes
from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Channel, Code, Tls
from orchestra.aio.rpc.limits import AGENT_KEEPALIVE
from orchestra.aio.rpc.native.certificates import client_context
from orchestra.aio.rpc.services import stub
from orchestra.aio.waiting import in_thread
from orchestra.base.addresses import is_loopback
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.base.versions import OLDEST_PEER, is_too_old, too_old_message
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import identity_v1_pb2 as pb
from orchestra.security.auth.tokens import token_id
from orchestra_agent.masters.identity.files import IdentityFiles, JoinState
from orchestra_agent.masters.identity.join_messages import JoinArguments, JoinExitCode
from orchestra_agent.masters.session.master_session import MasterSession
from orchestra_agent.masters.session.registration import Registration, boot_time_ns
from orchestra_agent.node.damaged_files import SUFFIX, move_aside
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra.pb.agent_v1_pb2_grpc import AgentsAsyncStub
    from orchestra.pb.identity_v1_pb2_grpc import IdentityAsyncStub

log = get_logger("agent.identity")

# The shortest and the longest back-off after a failure. The shortest is longer for joining, because each
# attempt starts a process.
_JOIN_BACKOFF_MS: Final = (200, 10_000)
_RENEW_BACKOFF_MS: Final = (100, 30_000)
_VERSION: Final = "/orchestra.api.v1.Cluster/Version"


class MasterClock:
    """The agent's estimate of the masters' time. It begins as the node's own time.

    Renewals are scheduled by the time since the boot, so the node's wall clock does not matter. But when the
    masters' clock is set, as on a Raspberry Pi that has booted with an old date, all tokens may expire at
    once. So each Renew call has this estimate, and the master corrects it as soon as it is wrong.
    """

    def __init__(self) -> None:
        # The number of corrections. What a master has issued before the last one must be renewed.
        self.corrections = 0
        # The masters' Unix time at which this machine booted.
        self._booted_ns = time.time_ns() - boot_time_ns()

    def now_seconds(self) -> int:
        """Returns the estimated Unix time of the masters."""
        return (self._booted_ns + boot_time_ns()) // NS_PER_SECOND

    def correct(self, now_seconds: int) -> None:
        """Adopts the Unix time that a master has just sent."""
        self._booted_ns = now_seconds * NS_PER_SECOND - boot_time_ns()
        self.corrections += 1


class NodeIdentity:
    """The node's credentials, with which it joins a cluster and dials the masters.

    A node that has joined refuses plain text, because a fake master could otherwise run programs on the node.
    There is one exception, for a node without a join string whose master is on the same machine. If an open
    cluster now runs at that master's address, the node connects to it without TLS, provided that the master's
    process belongs to root or to the agent's Unix user.
    """

    def __init__(self, settings: AgentSettings) -> None:
        """Reads the identity's files. Raises: OSError, OrchestraError."""
        self.files = IdentityFiles(settings.data_dir)
        # None until the node has joined, and in an open cluster.
        self.tls: Tls | None = None
        self.state = JoinState()
        self.master_clock = MasterClock()
        # The stub for the Identity service on the session's connection, if that has TLS. The agent also
        # requests its pods' ServiceAccount tokens through it.
        self.calls: IdentityAsyncStub | None = None
        self._settings = settings
        # The public id of the configured join token or, without a token, the masters' addresses. A join saves
        # it as `state.joined_by`, so that a restarted agent can tell whether it has been given a new token.
        self._joined_by = token_id(settings.join.token) if settings.join else ",".join(settings.masters)
        # By master address: the open channel, and whether it uses TLS.
        self._channels: dict[str, tuple[Channel, bool]] = {}
        # The current or the last attempt to join. Its result is the reason for its failure, or "".
        self._joining: asyncio.Task[str] | None = None
        self._backoff = Backoff(*_JOIN_BACKOFF_MS)
        self._last_join_failed = False
        # How often a renewed certificate could not be stored.
        self.renewal_failures = 0
        self._saving = asyncio.Lock()
        # By master address: why that master rejected the join string.
        self._refusals: dict[str, str] = {}
        # Set once it is certain that the join string will never work.
        self._permanently_refused = asyncio.Event()
        self._load()
        # Whether the node joins without a join string. The setting allows that only with local masters.
        self._joins_locally = (
            settings.joins_locally and not settings.join and all(map(is_loopback, settings.masters))
        )
        # Whether the next `dial` has to join first.
        self._must_join = self.tls is None and (settings.join is not None or self._joins_locally)

    def _load(self) -> None:
        """Reads the state and the certificate from the disk, and moves the files aside if they are damaged.

        An I/O error that may be temporary is raised as OSError, and leaves the loaded credentials unchanged.
        """
        try:
            state = self.files.load_state()
            tls = self.files.load_tls() if state.name else None
            if tls is not None:
                # Fails if the key or a certificate is invalid.
                client_context(tls)
        except (FileNotFoundError, IsADirectoryError, NotADirectoryError, ValueError, UsageError) as error:
            move_aside(self.files.folder, str(error))
            state = JoinState()
            tls = None
        self.state = state
        self.tls = tls

    @property
    def masters(self) -> list[str]:
        """The masters' addresses that are stored on the disk, possibly from before the agent restarted."""
        if self._has_new_token:
            # The new token may belong to another cluster than the stored addresses.
            return []
        return [address for address in self.state.masters.split(",") if address]

    @property
    def epoch(self) -> tuple[JoinState, int]:
        """Changes with the authorities and the masters' addresses, and when the masters' clock is set.

        Tokens from an earlier epoch are fetched again.
        """
        return self.state, self.master_clock.corrections

    def tls_files(self) -> list[str]:
        """Returns the server name and the paths of the authorities, the certificate and the key.

        The spawner needs them to report the agent's death to a master. The list is empty without TLS.
        """
        paths = self.files.authorities, self.files.certificate, self.files.key
        return [] if self.tls is None else [self.tls.server_name, *map(str, paths)]

    @contextlib.asynccontextmanager
    async def dial(self, master: str) -> AsyncIterator["AgentsAsyncStub"]:
        """Connects to a master, after joining the cluster if that is needed. Raises: OSError, CallError."""
        if self._must_join:
            await _check_listening(master)
            await self._join(master)
        has_tls = self.tls is not None
        # If a folder with damaged credentials was moved aside, the node has joined before, so it must not
        # fall back to plain text.
        if not has_tls and not self._joins_locally and self.files.folder.with_suffix(SUFFIX).exists():
            raise ConnectionRefusedError(
                f"this node's key is damaged: run `orchestra revoke node/{self._settings.name}` on a "
                "master, and start the agent with --join and a new string"
            )
        async with open_channel(master, keepalive=AGENT_KEEPALIVE, tls=self.tls) as channel:
            try:
                await channel.connected()
            except ConnectionRefusedError as error:
                # After a TLS failure, the master may belong to a new cluster. Join again if the node has a
                # new token, or if it joins locally and its last join was at these same addresses.
                if advice := causes.advice(str(error).partition(f"{master}: ")[2]):
                    self._must_join = self._has_new_token or (
                        self._joins_locally and self.state.joined_by == self._joined_by
                    )
                    raise ConnectionRefusedError(advice) from None
                raise
            await refuse_if_too_old(channel)
            self._channels[master] = channel, has_tls
            try:
                yield stub(channel, wire.DESCRIPTOR.services_by_name["Agents"])
            finally:
                # A newer connection to the same master may have taken its place.
                if master in self._channels and self._channels[master][0] is channel:
                    del self._channels[master]

    def secure_channel(self, session: MasterSession) -> Channel:
        """Returns the TLS connection of the session, for further calls as this node. Raises: CallError."""
        channel, has_tls = self._channels.get(session.registration.master, (None, False))
        if channel is None or not has_tls:
            raise CallError(Code.UNAVAILABLE, "no master is connected", sent=False)
        return channel

    @property
    def _has_new_token(self) -> bool:
        return self._settings.join is not None and self.state.joined_by != self._joined_by

    def on_unauthorized(self) -> None:
        """Handles a master's rejection of the credentials.

        The node joins again only if it has a new join string or a new name, so a revoked node stays out.
        """
        self._must_join = self._has_new_token or self.state.name != self._settings.name

    async def _join(self, master: str) -> None:
        """Joins the cluster. Concurrent callers share one attempt, which continues if a caller is cancelled.

        Raises: ConnectionRefusedError.
        """
        if self._must_join and (self._joining is None or self._joining.done()):
            self._joining = asyncio.create_task(self._run_join(master))
        if self._joining is not None:
            why = await asyncio.shield(self._joining)
            if why:
                raise ConnectionRefusedError(why)

    async def _run_join(self, master: str) -> str:
        """Makes one attempt to join. Returns the reason for its failure, or "" after a success."""
        if self._last_join_failed:
            await asyncio.sleep(self._backoff.next_ms() / 1000)
        settings = self._settings
        join = self._settings.join
        # Without a join string nothing authenticates the master. So a node that has already joined a cluster
        # accepts only a master that runs as root or as the agent's Unix user.
        only_own_master = self.tls is not None and join is None
        arguments = JoinArguments(
            str(settings.data_dir),
            settings.name,
            master,
            join.text() if join else "",
            self._joined_by,
            only_own_master,
        )
        outcome, why = await run_join_process(arguments)
        self._last_join_failed = outcome not in (JoinExitCode.JOINED, JoinExitCode.OPEN_CLUSTER) or (
            outcome == JoinExitCode.OPEN_CLUSTER and join is not None
        )
        if self._last_join_failed:
            # If the node has an older certificate, its next attempt connects with that instead of joining.
            self._must_join = self.tls is None and (join is not None or self._joins_locally)
            if outcome == JoinExitCode.REFUSED and join is not None and self.tls is None:
                self._refusals[master] = why
                # UNTRUSTED means that the master's certificate is not from the join string's authority.
                # Perhaps only this address is wrong, so give up only once every master has failed.
                if causes.UNTRUSTED not in why or self._refusals.keys() >= set(settings.masters):
                    self._permanently_refused.set()
            return why or f"joining has failed with exit code {outcome}"
        if outcome == JoinExitCode.OPEN_CLUSTER:
            # Without its state file, the node counts as not joined, and `_load` loads no certificate.
            self.files.state.unlink(missing_ok=True)
        else:
            log.info("joined the cluster", master=master, node=settings.name)
        self._must_join = False
        self._load()
        return ""

    async def fail_if_refused(self, *, has_pods: bool) -> None:
        """Raises OrchestraError once the join string is permanently rejected, which stops the agent.

        On a node that has pods it waits forever instead, so that the pods keep running.
        """
        try:
            await self._permanently_refused.wait()
            if not has_pods:
                master, why = self._refusals.popitem()
                raise OrchestraError(f"cannot join the cluster at {master}: {why}")
            await asyncio.Event().wait()
        finally:
            if self._joining is not None:
                self._joining.cancel()

    async def remember_masters(self, registration: Registration) -> None:
        """Saves the masters' addresses in `state` and on the disk whenever they change. Never returns."""
        while True:
            seen = registration.version
            async with self._saving:
                masters = ",".join(registration.masters) or registration.master
                if self.tls is not None and masters not in ("", self.state.masters):
                    self.state = self.state._replace(masters=masters)
                    try:
                        await in_thread(self.files.save, self.state)
                    except OSError as error:
                        log.warning("cannot store the masters' addresses", why=error)
            await registration.wait_for_change(seen)

    async def run(self, session: MasterSession, renew_tokens: Callable[[], Awaitable[None]]) -> None:
        """Keeps the certificate and the authorities current, over the session's connection. Never returns.

        `renew_tokens` replaces the pods' tokens after the authorities or the masters' clock have changed.
        """
        registration = session.registration
        backoff = Backoff(*_RENEW_BACKOFF_MS)
        while True:
            seen = registration.version
            pause_s = None
            if session.connected and registration.master in self._channels:
                try:
                    await self._renew_on_connection(session, renew_tokens)
                except (CallError, OSError) as error:
                    write_log = log.debug if isinstance(error, CallError) else log.warning
                    write_log("cannot renew the node's certificate", why=error)
                    pause_s = backoff.next_ms() / 1000
                    # A CallError only means that the connection has ended, as at each change of leader.
                    self.renewal_failures += 0 if isinstance(error, CallError) else 1
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await registration.wait_for_change(seen)
                backoff.reset()

    async def _renew_on_connection(
        self, session: MasterSession, renew_tokens: Callable[[], Awaitable[None]]
    ) -> None:
        """Calls Renew repeatedly. The master delays each response until the credentials are out of date."""
        master = session.registration.master
        channel, has_tls = self._channels[master]
        calls: IdentityAsyncStub = stub(channel, pb.DESCRIPTOR.services_by_name["Identity"])
        if not has_tls:
            # The cluster is open. Renew does not answer until TLS is being turned on. The node can then join.
            async for _ in calls.Renew(pb.RenewRequest()):
                self._must_join = self.tls is None
                await self._join(master)
                # Makes the session close its stream and connect to the same master again, now with TLS.
                session.replace_stream()
            return
        self.calls = calls
        while True:
            # The master records the `version` in a Renew request as the authorities that this node uses. Each
            # authority has its own key for signing tokens, so first replace the pods' older tokens.
            await renew_tokens()
            request = pb.RenewRequest(
                version=self.state.version, master_seconds=self.master_clock.now_seconds()
            )
            async for issued in calls.Renew(request):
                if issued.HasField("master_seconds"):
                    ahead_s = issued.master_seconds - self.master_clock.now_seconds()
                    log.info("renewing tokens, because the masters' time is not as expected", ahead_s=ahead_s)
                    self.master_clock.correct(issued.master_seconds)
                    continue
                if not issued.certificate:
                    # The master has not authenticated this agent as a node, so there is nothing to renew.
                    return
                async with self._saving:
                    await in_thread(self.files.save, self.state, issued)
                    self._load()
                log.info("renewed the node's certificate", authorities=issued.version)


async def _check_listening(master: str) -> None:
    """Checks that a master listens, which is cheaper than a failed join. Raises: ConnectionRefusedError."""
    async with open_channel(master) as channel:
        await channel.connected()


async def run_join_process(arguments: JoinArguments) -> tuple[int, str]:
    """Runs `join.py`. Returns its exit code and its output, which is the reason for a failure."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "orchestra_agent.masters.identity.join",
        stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    try:
        output, _ = await process.communicate(json.dumps(arguments).encode())
    finally:
        if process.returncode is None:
            process.kill()
    return await process.wait(), output.decode(errors="replace").strip()


async def refuse_if_too_old(channel: Channel) -> None:
    """Raises ConnectionRefusedError if the master is too old, and CallError if it is gone."""
    release = await channel.announced_release()
    if release is not None and release >= OLDEST_PEER:
        return
    try:
        answer = await channel.unary_unary(_VERSION)(b"")
    except CallError as error:
        if error.code is Code.UNAVAILABLE:
            raise
        # The master rejects this caller. The session's own call shows whether that matters.
        return
    from google.protobuf.wrappers_pb2 import StringValue

    # The version is the answer's field 1. Its real type would load the messages of all kinds.
    version = StringValue.FromString(answer).value
    if is_too_old(version):
        raise ConnectionRefusedError(too_old_message("the master", version))
