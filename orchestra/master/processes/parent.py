"""The parent process of a master that runs as several processes.

A master is a server with the cluster's API, store and control plane. Here "control plane" means only the
scheduler, the controllers, and the server side of the node agents' gRPC streams.

The parent runs the store and owns the listening socket. It starts some children for the API, and one for the
control plane. It restarts children that fail, and hands each accepted connection to one of them. It calls a
child's methods over a socket, the child's `link`. If that socket has closed, a call raises StoreUnavailable.

A master can also start as one process, and create the `Parent` when the cluster reaches a configured number
of nodes. The control plane then keeps running in this process until the control plane's child is ready.

Every EXCHANGE_SECONDS the parent calls each child's `exchange`. That call is a heartbeat, and delivers the
`MasterState`. Each API user has a limit on requests per second and on open streaming calls such as watches.
To enforce these limits across processes, the call also passes `Charges` in both directions: for each user,
the requests made and the streams opened or closed since the last exchange.

The masters elect one of themselves as the leader, whose control plane is the active one. A term is one period
of leadership of this master (not a Raft term), and `term.over()` waits for its end. A term's `guards` are
preconditions for the store's transactions, which make a write fail after the term has ended.

`MasterParts` has this process's components. Its `live` holds the current, reloadable settings, and `actors()`
returns the status of each background task. Its `backend` has the store, the election, and the `names` and
`addresses` of all masters. The backend's `gate` is the master's access control: `gate.usage` counts the
charges, and `gate.keys` has the master's TLS key, the cluster's CAs, and the keys for tokens and Secrets.
"""

import asyncio
import contextlib
import itertools
import logging
import mmap
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Final

from orchestra.aio.prometheus import Metrics
from orchestra.aio.rpc.http2.certificates import file_in_memory
from orchestra.aio.rpc.http2.server import Http2Server
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import first_of, run_to_completion
from orchestra.base.errors import OrchestraError, Unavailable
from orchestra.base.log import get_logger
from orchestra.master.parts import MasterParts
from orchestra.master.processes import connection_handoff
from orchestra.master.processes.child_services import ParentService
from orchestra.master.processes.forwarding import ControlPlaneForwarder
from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.linked_store import REVISION_BYTES, SharedRevision
from orchestra.master.processes.metrics import merge_metrics
from orchestra.master.processes.process import ChildProcess, run_child
from orchestra.master.processes.shared_state import (
    CONTROLLERS,
    EXCHANGE_SECONDS,
    STORE,
    MasterState,
    StartupInfo,
)
from orchestra.master.settings import MasterSettings
from orchestra.pb import backups_v1_pb2 as backup
from orchestra.security.auth.limits import Charges
from orchestra.store.events import EventRecorder
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, LeaderTerm
from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.objects import ObjectStore

log = get_logger("processes")

# A scrape leaves out a process that takes longer.
_SCRAPE_SECONDS: Final = 8.0
# How long a backup waits for the start of the control plane's process.
_START_SECONDS: Final = 60.0


class Parent:
    """Runs the children. `count` is the number of processes: this one, the control plane, and API servers.

    This process serves the API too, for the connections that no child can take. `stop_local_control_plane`
    stops the control plane that has been running in this process, and is None if there is none.
    """

    def __init__(
        self, parts: MasterParts, count: int, stop_local_control_plane: Callable[[], Awaitable[None]] | None
    ) -> None:
        # The implementation of the server that listens on the master's API port.
        engine = parts.server.rpc.engine
        assert isinstance(engine, Http2Server)
        self._parts = parts
        self._backend = parts.backend
        self._engine = engine
        self._stop_local_control_plane = stop_local_control_plane
        # The children's names. The control plane's child is named CONTROLLERS. This process is named STORE.
        self._names = [CONTROLLERS, *(f"api-{number}" for number in range(1, count - 1))]
        self._processes: dict[str, ChildProcess] = {}
        self._tasks = Supervisor("processes")
        # Counts the connections, to distribute them round-robin.
        self._connection_counter = itertools.count()
        # Where the control plane's child accepts calls, or "" while it does not run.
        self._control_address = ""
        self._control_changed = asyncio.Event()
        # Set once no control plane runs in this process.
        self._control_plane_moved = asyncio.Event()
        # Whether this process has asked its clients to reconnect, which it does when all children are ready.
        # It is also set if there are no API children, and so no need to ask.
        self._has_drained = False
        # The last term that was given to a child.
        self._last_assigned_term: LeaderTerm | None = None
        # Whether the control plane of this process has used the current term before it was stopped.
        self._is_term_used_locally = False
        # A page of shared memory, through which the children learn the store's revision.
        self._revision_descriptor = file_in_memory()
        os.ftruncate(self._revision_descriptor, REVISION_BYTES)
        self._revision = SharedRevision(mmap.mmap(self._revision_descriptor, REVISION_BYTES))

    async def run(self) -> None:
        """Runs the children until it is cancelled, and then stops them in order."""
        parts = self._parts
        gate = self._backend.gate
        log.info("this master runs as several processes", processes=",".join((STORE, *self._names)))
        # Adds the tasks that run the children to the statuses that `parts.actors()` returns.
        parts.extra_actors = self._tasks.status
        parts.server.all_metrics = self._all_metrics
        # From now on, collect this process's own charges, so that they can be sent to the children.
        gate.usage.unshared = Charges()
        # A change of the cluster's keys must also wait until the children use the new keys.
        gate.keys.wait_for_processes = self._wait_for_children_keys
        parts.stop_children = self._tasks.stop
        # The HTTP server offers each new connection to `_hand_over` before it serves the connection itself.
        self._engine.divert(self._hand_over)
        # Tell the children at once when this master loses contact with the other masters.
        self._backend.contact.on_loss.append(self.broadcast_state)
        try:
            async with self._tasks as tasks:
                # Tasks stop in reverse order, so the control plane stops first. It must not see agents
                # disconnect because an API process stops.
                for name in reversed(self._names):
                    tasks.start(f"process/{name}", partial(self._run_child, name))
                if self._stop_local_control_plane is None:
                    self._start_forwarding()
                with parts.live.subscribe(self._broadcast_settings):
                    await self._follow_election()
        finally:
            os.close(self._revision_descriptor)

    async def _follow_election(self) -> None:
        """Sends the children each change of leader at once."""
        # The error means that the store has closed. The code that opened the store reports why.
        with contextlib.suppress(StoreUnavailable):
            while True:
                await self._backend.election.changed()
                self.broadcast_state()

    async def _run_child(self, name: str) -> None:
        """Runs one child until it ends. The supervisor logs how it has ended, and calls this again."""
        link = ProcessLink()
        service = link.service = ParentService(self._parts, self, link, self._revision)
        async with run_child(name, link, self._revision_descriptor) as process:
            # The new child starts with the total of open streams, which includes those in this process's
            # unsent charges. So queue those charges now, before the new child is in `_processes`. Otherwise
            # it would receive them too, and count their streams twice.
            self._distribute_charges(Charges(), source=None)
            process.pending_charges.add_streams(self._backend.gate.usage.streams)
            self._processes[name] = process
            try:
                await first_of(
                    process.until_ended(), process.until_hung(), self._serve_child(process, service)
                )
            except OrchestraError:
                if name == CONTROLLERS and self._control_plane_moved.is_set():
                    await self._on_control_plane_lost()
                raise
            finally:
                del self._processes[name]
                # The child's streams have ended with it, so subtract them from the users' counts.
                closed = Charges()
                closed.add_streams(process.open_streams.streams, sign=-1)
                self._distribute_charges(closed, source=None)

    async def _serve_child(self, process: ChildProcess, service: ParentService) -> None:
        """Puts a child into service once it is ready, and then calls its `exchange` periodically."""
        # `service.is_ready` is a future. Its result is the control plane's address, or "" for an API child.
        # Other tasks wait for it too, so cancelling this one must not cancel the future.
        address = await asyncio.shield(service.is_ready)
        log.info("a process is ready", name=process.name, pid=process.pid)
        process.link.notify("update_settings", self._parts.live.value)
        process.is_ready = True
        if process.name == CONTROLLERS:
            await self._move_control_plane(address)
        ready = sum(each.is_ready for each in self._processes.values())
        if not self._has_drained and ready == len(self._names):
            self._has_drained = True
            if len(self._names) > 1:
                # Make the clients of this process reconnect, so that they move to the API processes.
                self._engine.drain_connections()
        while True:
            self._distribute_charges(Charges(), source=None)
            pending_charges, process.pending_charges = process.pending_charges, Charges()
            try:
                charges: Charges = await process.link.call("exchange", self._state(), pending_charges)
            except StoreUnavailable:
                await process.until_ended()
            # Reset the count by which `until_hung` detects a child that does not answer.
            process.silent_intervals = 0
            process.open_streams.add_streams(charges.streams)
            self._distribute_charges(charges, source=process)
            await asyncio.sleep(EXCHANGE_SECONDS)

    async def _move_control_plane(self, address: str) -> None:
        """Makes the child at `address` the control plane, in place of this process's or of a dead child's."""
        if self._stop_local_control_plane is not None and not self._control_plane_moved.is_set():
            # Send GOAWAY, so that the node agents and masters that are connected here open new connections.
            self._engine.drain_connections()
            await run_to_completion(self._stop_local_control_plane())
            # The child continues the history, and this process must not overwrite the child's file.
            self._parts.save_history = partial(asyncio.sleep, 0)
            # A "cold" master is one whose informer caches are still filling, and elections prefer other
            # masters. This one is not cold, because the child fills its caches before it reports ready.
            self._backend.set_cold(False)
            leader = self._backend.election.leader
            self._is_term_used_locally = leader is not None and leader.name == self._parts.live.value.name
            self._start_forwarding()
        self._set_control_address(address)

    def _set_control_address(self, address: str) -> None:
        self._control_address = address
        self._control_changed.set()
        self._control_changed = asyncio.Event()
        self.broadcast_state()

    def _start_forwarding(self) -> None:
        """Makes this process's API server forward calls for the control plane to the child that runs it."""

        def address() -> str:
            return self._control_address

        # `dial_tls` returns the TLS settings with which this master calls an address.
        self._parts.server.use_control_plane_process(
            address, ControlPlaneForwarder(address, self._backend.gate.keys.dial_tls)
        )
        self._tasks.start("leader", self._lead)
        self._control_plane_moved.set()

    async def _on_control_plane_lost(self) -> None:
        """Handles the death of the control plane's child: a master with filled caches should lead instead."""
        self._set_control_address("")
        self._backend.set_cold(True)
        await self._backend.transfer_leadership()

    async def wait_for_unused_term(self) -> LeaderTerm:
        """Waits for a term that no control plane has used.

        The store then rejects any late write of an earlier control plane, whose guards no longer hold.
        """
        await self._control_plane_moved.wait()
        while True:
            term = await self._backend.election.won()
            if term is not self._last_assigned_term and not self._is_term_used_locally:
                break
            self._last_assigned_term = term
            self._is_term_used_locally = False
            # The guards require that LEADER_KEY was not written since the term began. So rewriting it with
            # the same value ends the term. As the Raft leader, this master then begins a new one.
            try:
                await self._backend.store.txn(Txn(term.guards, [Put(LEADER_KEY, b"", ignore_value=True)]))
            except StoreUnavailable as error:
                log.debug("cannot begin a new term yet", why=error)
                await asyncio.sleep(EXCHANGE_SECONDS)
            else:
                await term.over()
        self._last_assigned_term = term
        return term

    async def _lead(self) -> None:
        """Checks the masters' health and takes backups while this master leads.

        These tasks run here and not in the control plane's child, because they access the store directly.
        """
        parts = self._parts
        with contextlib.suppress(StoreUnavailable):
            while True:
                term = await self._backend.election.won()
                # Records Kubernetes Events. The guards make its writes fail once the term has ended.
                recorder = EventRecorder(
                    parts.objects.guarded(term.guards), "master", host=parts.live.value.name
                )
                async with Supervisor("leader") as tasks:
                    tasks.start("events", recorder.run)
                    # Starts the health checks and backups. A backup calls `items.parts()`, defined below.
                    self._backend.lead(tasks, recorder, items=self)
                    # Report these tasks too, except the first, "events". The control plane already reports a
                    # task with that name.
                    parts.extra_actors = lambda: (*self._tasks.status(), *tasks.status()[1:])
                    try:
                        await term.over()
                    finally:
                        parts.extra_actors = self._tasks.status

    @property
    def objects(self) -> ObjectStore:
        """Implements `BackupItems`."""
        return self._parts.objects

    async def parts(self, *, images: bool, volumes: bool) -> AsyncGenerator[backup.ItemPart, None]:
        """Yields, in pieces, the built-in registry's images and the PersistentVolumes' data for a backup.

        The name comes from the protocol `BackupItems`, and has nothing to do with `MasterParts`. The data
        comes from the control plane's child, because only it can reach the node agents, which have the
        volumes.
        """
        try:
            async with asyncio.timeout(_START_SECONDS):
                while not self._control_address:
                    await self._control_changed.wait()
        except TimeoutError:
            raise Unavailable("the control plane of this master does not run") from None
        process = self._processes[CONTROLLERS]
        # `link.items` runs a generator in the child, and yields its results.
        async with contextlib.aclosing(process.link.items("backup_parts", images, volumes)) as pieces:
            async for piece in pieces:
                yield piece

    def _hand_over(self, transport: asyncio.BaseTransport, first_bytes: bytes) -> bool:
        """Hands a new connection to a child. Returns True if this process must drop it, and not serve it."""
        # A child's `connections` is the Unix socket over which `send` passes it a connection. `send` returns
        # whether that has worked.
        cluster_uses_tls = self._backend.gate.keys.is_secure
        if connection_handoff.is_from_agent_or_master(first_bytes, cluster_uses_tls):
            control = self._processes.get(CONTROLLERS)
            # Once the control plane has left this process, do not serve such a connection here: every call on
            # it would have to be forwarded to the child. If the child is not ready, drop the connection, so
            # that its client tries another master. If there is no other master, send it to the child anyway.
            must_send_to_child = self._control_plane_moved.is_set() and len(self._backend.names()) == 1
            if control is not None and (control.is_ready or must_send_to_child):
                connection_handoff.send(control.connections, transport, first_bytes)
                return True
            return self._control_plane_moved.is_set()
        # A child can take connections if it is ready, and has recently answered an `exchange`.
        candidates = [
            each
            for each in self._processes.values()
            if each.can_take_connections and each.name != CONTROLLERS
        ]
        if not candidates:
            return False
        chosen = candidates[next(self._connection_counter) % len(candidates)]
        return connection_handoff.send(chosen.connections, transport, first_bytes)

    def _state(self) -> MasterState:
        backend = self._backend
        assert backend.members is not None
        return MasterState(
            leader=backend.election.leader,
            # Why this master has lost contact with the other masters, or "".
            problem=backend.contact.problem,
            cluster_id=backend.cluster_id(),
            addresses=backend.addresses(),
            names=backend.names(),
            # The masters as members of the store's Raft group.
            members=backend.members.list_members(),
            disk_bytes_written=backend.disk_bytes_written,
            # The cluster's address ranges for pods and Services.
            ranges=self._parts.network.ranges,
            actors=tuple(replace(each, name=f"{STORE}/{each.name}") for each in self._parts.actors()),
            control_address=self._control_address,
            log_level=logging.getLogger().level,
        )

    def startup_info(self) -> StartupInfo:
        """Returns what a child needs to start."""
        parts = self._parts
        keys = self._backend.gate.keys
        return StartupInfo(
            settings=parts.live.value,
            keys=keys.to_message(),
            # The names and addresses in the master's certificate.
            hosts=keys.hosts,
            port=parts.port,
            # The Unix time at which this process started.
            started_seconds=parts.started_seconds,
            parent_runs_control_plane=not self._control_plane_moved.is_set(),
            state=self._state(),
        )

    def broadcast_state(self) -> None:
        """Sends the master's state to all children, after a change that cannot wait for the next exchange."""
        self._broadcast("update_state", self._state())

    def _broadcast_settings(self, settings: MasterSettings) -> None:
        self._broadcast("update_settings", settings)

    def _broadcast(self, method: str, value: object) -> None:
        for process in self._processes.values():
            if process.is_ready:
                process.link.notify(method, value)

    def _distribute_charges(self, charges: Charges, source: ChildProcess | None) -> None:
        """Counts the `charges` of the child `source` in this process, and queues them for the other children.

        This process's own new charges are queued for all children too.
        """
        usage = self._backend.gate.usage
        own = usage.take_unshared()
        usage.add(charges, time.monotonic())
        for process in self._processes.values():
            process.pending_charges.add(own)
            if process is not source:
                process.pending_charges.add(charges)

    async def _wait_for_children_keys(self, version: int) -> None:
        """Waits until every running child uses at least this version of the cluster's keys."""
        for process in tuple(self._processes.values()):
            service = process.link.service
            assert isinstance(service, ParentService)
            # A child that has exited meanwhile uses no keys.
            with contextlib.suppress(StoreUnavailable):
                await first_of(asyncio.shield(service.is_ready), process.link.lost.wait())
                # "Trust version" is the child's name for the version of the cluster's keys.
                await process.link.call("wait_for_trust_version", version)

    async def scrape_all(self) -> dict[str, Metrics]:
        """Returns the metrics of each process that answers, by its name."""
        found = {STORE: await self._parts.own_metrics()}

        async def scrape_child(process: ChildProcess) -> None:
            try:
                async with asyncio.timeout(_SCRAPE_SECONDS):
                    found[process.name] = await process.link.call("scrape")
            except (StoreUnavailable, TimeoutError):
                log.warning("a scrape leaves out a process that does not answer", name=process.name)

        await asyncio.gather(*(scrape_child(each) for each in self._processes.values() if each.is_ready))
        return found

    async def _all_metrics(self) -> Metrics:
        return merge_metrics(await self.scrape_all())
