"""Runs the embedded store, where each master is a member of one Raft group."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from typing import TYPE_CHECKING

from orchestra.aio.rpc.services import path_of
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of
from orchestra.api.grpc.members import Members, hex_id
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import ApiError
from orchestra.base.log import get_logger
from orchestra.base.system.portability import sync_directory
from orchestra.master.backend import RemoveCopies, ServeEtcd
from orchestra.master.membership.bootstrap import has_run, make_data_dir, prepare_bootstrap
from orchestra.master.membership.health import MemberHealth
from orchestra.master.membership.hello import HelloResponder
from orchestra.master.membership.own_member import OwnMember
from orchestra.master.security import open_gate
from orchestra.master.settings import MasterSettings
from orchestra.pb import raft_v1_pb2, trust_v1_pb2
from orchestra.security.access.calls import requires_right
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.filters.guard import PortGuard
from orchestra.security.auth.node_authorizer import CONNECT_PEER
from orchestra.store.kv.contract import Store, StoreUnavailable
from orchestra.store.kv.election import LeaderElection
from orchestra.store.mvcc.store_format import STORE_FORMAT
from orchestra.store.replication.member import Member
from orchestra.store.replication.membership import MembershipRefused
from orchestra.store.replication.network.hello import AskHello, ask_hello

if TYPE_CHECKING:
    from orchestra.aio.prometheus import Metrics
    from orchestra.store.replication.network.grpc_transport import GrpcTransport

log = get_logger("master")

_LEADERSHIP_TRANSFER_TIMEOUT_SECONDS = 1.0
# An empty file in the data directory. It exists from the first step of `orchestra cluster secure` until
# Raft's log and snapshots hold no unencrypted Secrets, so that a master that restarts finishes the cleanup.
_UNENCRYPTED_FILES_MARKER = "plain-secrets-remain"
# The authorization rules for calls from other masters: every method needs the right to connect as a peer.
_PEER_RULES = {
    path_of(method): requires_right(CONNECT_PEER)
    for method in raft_v1_pb2.DESCRIPTOR.services_by_name["Peers"].methods
}


class EmbeddedBackend:
    """A StoreBackend on a Raft member, with its transport to the other masters."""

    def __init__(
        self,
        settings: MasterSettings,
        member: Member,
        transport: "GrpcTransport | None",
        ask_hello: AskHello = ask_hello,
        gate: Gate | None = None,
    ) -> None:
        """Wraps an open member. `gate` is None if the master serves no port, as in a simulated cluster."""
        self._gate = gate
        self._started_insecure = gate is not None and not gate.keys.is_secure
        self._settings = settings
        self.member = member
        self._ask_hello = ask_hello
        self.contact = member.contact
        self._own_member = OwnMember(settings, member, ask_hello)
        self.transport = transport
        self._etcd = AsyncExitStack()
        self._health = MemberHealth(member, ask_hello, transport.refusals if transport else dict)
        self.members: Members | None = Members(
            member,
            member.election,
            conditions=self._health.conditions,
            connected=transport.connected if transport else None,
            tls=gate.keys.dial_tls if gate else None,
        )

    @property
    def store(self) -> Store:
        return self.member.store

    @property
    def gate(self) -> Gate:
        assert self._gate is not None
        return self._gate

    @property
    def election(self) -> LeaderElection:
        """The election of the leader, which follows Raft's election."""
        return self.member.election

    @property
    def disk_bytes_written(self) -> int:
        return self.member.disk_bytes_written

    def cluster_id(self) -> str:
        return self.member.cluster_id

    def addresses(self) -> tuple[str, ...]:
        """Returns the API addresses of all members that have one."""
        return tuple(info.api_address for info in self.member.membership() if info.api_address)

    async def live_addresses(self) -> list[str]:
        """Returns the API addresses of the active members. A follower cannot tell, and returns all addresses.

        A member is active if it leads, or if the leader has recently heard from it and its disk works.
        """
        active = self.member.active_member_ids()
        return [
            info.api_address
            for info in self.member.membership()
            if info.api_address and (active is None or info.id in active)
        ]

    def names(self) -> tuple[str, ...]:
        """Returns the names of all members that have one."""
        return tuple(info.name for info in self.member.membership() if info.name)

    async def masters_not_ready(self) -> list[str]:
        """Asks each member, because one that was rolled back would not withdraw a stored answer."""
        member = self.member
        others = [info for info in member.membership() if info.id != int(member.member_id, 16)]
        addresses = [address for info in others for address in info.peer_addresses]
        answers = await self._ask_hello(addresses, cluster=member.cluster_id)
        ready = {
            each.member
            for each in answers.values()
            if not isinstance(each, ApiError) and each.readable_format >= STORE_FORMAT
        }
        return [info.name or hex_id(info.id) for info in others if info.id not in ready]

    def refusals(self) -> tuple[str, ...]:
        """Returns none, because `members` reports a member that is too old."""
        return ()

    def image_replica_count(self) -> int:
        """Returns how many masters store the built-in registry's images: all members, even those down."""
        return len(self.names())

    async def start(
        self,
        supervisor: Supervisor,
        api_address: str,
        serve_etcd: ServeEtcd | None = None,
        remove_copies: RemoveCopies | None = None,
    ) -> None:
        """Serves etcd's API if that is enabled, and publishes this master's addresses."""
        settings = self._settings
        etcd_address = ""
        # Set this before the member can win an election, because the leader writes its address to the store.
        self.member.api_address = api_address
        if serve_etcd is not None:
            etcd_address = await self._etcd.enter_async_context(serve_etcd(self.member))
        supervisor.start("addresses", lambda: self._own_member.publish(api_address, etcd_address))
        # A master that has joined a running cluster becomes a voter, unless it is set to remain a learner.
        if settings.join and not settings.learner:
            supervisor.start("promotion", self._own_member.promote)
        if self._gate is not None:
            supervisor.start("old-files", partial(self._replace_unencrypted_files, remove_copies))

    async def _replace_unencrypted_files(self, remove_copies: RemoveCopies | None) -> None:
        """Once an insecure cluster is made secure, removes the Raft files that hold unencrypted Secrets."""
        keys = self.gate.keys
        marker = self._settings.data_dir / _UNENCRYPTED_FILES_MARKER
        if self._started_insecure:
            # The stage is OPEN until `orchestra cluster secure` begins.
            await keys.wait_until(lambda: keys.trust.stage != trust_v1_pb2.OPEN)
            await asyncio.to_thread(marker.touch)
            await asyncio.to_thread(sync_directory, marker.parent)
        elif not await asyncio.to_thread(marker.exists):
            return
        await keys.wait_until(lambda: keys.is_secure)
        # `replace_files` takes new snapshots until Raft has deleted all its old snapshots and log files. A
        # snapshot needs a log that has grown since the last one, so it is given a way to make a dummy write.
        make_dummy_write = self.gate.credential_cache.bump_revision
        await self.member.snapshots.replace_files(make_dummy_write)
        if remove_copies is not None:
            await remove_copies()
        await asyncio.to_thread(marker.unlink)
        log.info("replaced the files that held Secrets in plain text")

    def lead(self, supervisor: Supervisor, recorder: Recorder) -> None:
        """Starts the leader's task that watches the other masters' health."""
        supervisor.start("masters", lambda: self._health.run(recorder))

    def add_metrics(self, metrics: "Metrics") -> None:
        """Adds the metrics of Raft and its disk."""
        term = self.member.core.term
        metrics.gauge("orchestra_raft_term", "Raft's term, which each election raises by one.", term)
        latency = self.member.disk_latency
        syncs = sum(latency.durations.counts)
        metrics.counter("orchestra_store_syncs_total", "Synced writes of the Raft log.", syncs)
        metrics.counter(
            "orchestra_store_sync_seconds_total",
            "Time spent writing and syncing the Raft log.",
            latency.durations.total,
        )
        metrics.counter(
            "orchestra_store_slow_syncs_total",
            "Writes of the Raft log that took a second or more.",
            latency.slow_writes,
        )

    async def failed(self) -> None:
        """Waits until the member fails or is removed from the cluster, and raises the reason."""
        await first_of(self.member.failed(), self._own_member.watch_removal())

    def set_cold(self, cold: bool) -> None:
        """A cold member waits longer than the others to start an election."""
        self.member.set_cold(cold)

    async def transfer_leadership(self) -> None:
        """Hands leadership to another voter before a stop, if this master leads. A failure is logged."""
        member = self.member
        voters = [info for info in member.membership() if info.is_voter]
        if member.leader != int(member.member_id, 16) or len(voters) < 2:
            return
        try:
            async with asyncio.timeout(_LEADERSHIP_TRANSFER_TIMEOUT_SECONDS):
                await member.move_leader()
        except (MembershipRefused, StoreUnavailable, TimeoutError) as error:
            log.info("could not transfer leadership", why=error)

    async def close(self) -> None:
        """Stops serving etcd's API, and closes the member and its connections to the other masters."""
        await self._etcd.aclose()
        await self.member.close()
        if self.transport is not None:
            await self.transport.close()


async def open_embedded(settings: MasterSettings) -> EmbeddedBackend:
    """Opens the store. At its first start a master asks the others whether it may bootstrap or join.

    Raises: OrchestraError when the data directory, the other masters or the settings do not allow it.
    """
    is_new = not await asyncio.to_thread(has_run, settings.data_dir)
    responder = HelloResponder(is_new=is_new)
    gate = await open_gate(settings, is_new=is_new)
    keys = gate.keys
    transport = None
    if settings.peer_listen:
        from orchestra.store.replication.network.grpc_transport import GrpcTransport

        transport = GrpcTransport(responder.hello, guard=PortGuard(gate, _PEER_RULES), tls=keys.dial_tls)
        keys.subscribe(transport.tls_changed)
    try:
        if transport is not None:
            await transport.listen(settings.peer_listen)
        bootstrap = await prepare_bootstrap(settings, keys)
        if is_new:
            # Save the keys before the store is created. After a crash in between, a store without keys would
            # be taken for that of an insecure cluster.
            await asyncio.to_thread(make_data_dir, settings.data_dir)
            await keys.save()
        member = await Member.open(settings.data_dir, settings.name, bootstrap=bootstrap, transport=transport)
    except BaseException:
        if transport is not None:
            await transport.close()
        raise
    # Until now, the responder has answered Hello without a store.
    responder.member = member
    if transport is not None:
        # A watchdog: the member calls `report_on_time` at each Raft heartbeat interval. If a call is overdue,
        # the event loop is blocked. A thread of the transport then tells the peers that this member is still
        # alive, so that they start no election.
        member.report_on_time = transport.report_on_time
        # The peers' addresses in the Raft membership may be out of date, so the transport also tries those in
        # --initial-cluster.
        listed = settings.initial_cluster
        hints = {info.id: (listed[info.name],) for info in member.membership() if info.name in listed}
        # The transport connects to its peers once it knows this member's identity.
        transport.identify(member.cluster_id, int(member.member_id, 16), [settings.peer_advertise], hints)
    return EmbeddedBackend(settings, member, transport, partial(ask_hello, tls=keys.dial_tls), gate)
