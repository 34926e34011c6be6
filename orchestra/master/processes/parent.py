"""A master's first process once it has split: it keeps the others running, informed and supplied."""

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
from orchestra.master.processes.child_services import Served
from orchestra.master.processes.forwarding import Passing
from orchestra.master.processes.link import Link
from orchestra.master.processes.linked_store import REVISION_BYTES, SharedRevision
from orchestra.master.processes.metrics import merged
from orchestra.master.processes.process import Process, started
from orchestra.master.processes.shared_state import CONTROLLERS, EXCHANGE_SECONDS, STORE, View, Welcome
from orchestra.master.settings import MasterSettings
from orchestra.pb import backups_v1_pb2 as backup
from orchestra.security.auth.limits import Charges
from orchestra.store.events import EventRecorder
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.kv.election import LEADER_KEY, LeaderTerm
from orchestra.store.mvcc.model import Put, Txn

log = get_logger("processes")

# A scrape leaves out a process that takes longer.
_SCRAPE_SECONDS: Final = 8.0
# How long a backup waits for the start of the control plane's process.
_START_SECONDS: Final = 60.0


class Parent:
    """Runs the control plane and `count` - 2 servers of the API as processes of their own.

    This process serves the API too: the connections that no other one can take.
    `stop_own_plane` ends the control plane that runs in this process so far, if one does.
    """

    def __init__(
        self, parts: MasterParts, count: int, stop_own_plane: Callable[[], Awaitable[None]] | None
    ) -> None:
        engine = parts.server.rpc.engine
        assert isinstance(engine, Http2Server)
        self._parts = parts
        self._backend = parts.backend
        self._engine = engine
        self._stop_own_plane = stop_own_plane
        self._names = [CONTROLLERS, *(f"api-{number}" for number in range(1, count - 1))]
        self._processes: dict[str, Process] = {}
        self._tasks = Supervisor("processes")
        self._turns = itertools.count()
        self._control_address = ""
        self._control_changed = asyncio.Event()
        # It is set once no control plane runs in this process.
        self._has_moved = asyncio.Event()
        self._has_spread = False
        # The last term that another process has had, and whether this one's control plane had the current.
        self._used: LeaderTerm | None = None
        self._has_used_term = False
        self._descriptor = file_in_memory()
        os.ftruncate(self._descriptor, REVISION_BYTES)
        self._revision = SharedRevision(mmap.mmap(self._descriptor, REVISION_BYTES))

    async def run(self) -> None:
        """Runs the other processes until it is cancelled, and then stops them in order."""
        parts = self._parts
        gate = self._backend.gate
        log.info("this master runs as several processes", processes=",".join((STORE, *self._names)))
        parts.more_actors = self._tasks.status
        parts.server.all_metrics = self._all_metrics
        gate.usage.unshared = Charges()
        gate.keys.wait_for_processes = self._share_trust
        parts.stop_others = self._tasks.stop
        self._engine.divert(self._hand_over)
        self._backend.contact.on_loss.append(self.tell_view)
        try:
            async with self._tasks as tasks:
                # They stop in the reverse order. The control plane must not see agents leave with the others.
                for name in reversed(self._names):
                    tasks.start(f"process/{name}", partial(self._keep, name))
                if self._stop_own_plane is None:
                    self._serve_apart()
                with parts.live.subscribe(self._tell_settings):
                    await self._follow_election()
        finally:
            os.close(self._descriptor)

    async def _follow_election(self) -> None:
        # The store's owner reports why it has closed.
        with contextlib.suppress(StoreUnavailable):
            while True:
                await self._backend.election.changed()
                self.tell_view()

    async def _keep(self, name: str) -> None:
        """Runs one process until it ends. The supervisor logs how it has ended, and calls this again."""
        link = Link()
        served = link.service = Served(self._parts, self, link, self._revision)
        async with started(name, link, self._descriptor) as process:
            self._spread(Charges(), None)
            process.untold.add_streams(self._backend.gate.usage.streams)
            self._processes[name] = process
            try:
                await first_of(process.until_ended(), process.until_hung(), self._attend(process, served))
            except OrchestraError:
                if name == CONTROLLERS and self._has_moved.is_set():
                    await self._lose_plane()
                raise
            finally:
                del self._processes[name]
                (closed := Charges()).add_streams(process.open_streams.streams, -1)
                self._spread(closed, None)

    async def _attend(self, process: Process, served: Served) -> None:
        """Puts a process to work once it is ready, and then exchanges news with it."""
        address = await served.is_ready
        log.info("a process is ready", name=process.name, pid=process.pid)
        process.link.tell("take_settings", self._parts.live.value)
        process.is_ready = True
        if process.name == CONTROLLERS:
            await self._move_plane(address)
        ready = sum(each.is_ready for each in self._processes.values())
        if not self._has_spread and ready == len(self._names):
            self._has_spread = True
            if len(self._names) > 1:
                self._engine.drain_connections()
        while True:
            self._spread(Charges(), None)
            untold, process.untold = process.untold, Charges()
            try:
                charges: Charges = await process.link.call("exchange", self._view(), untold)
            except StoreUnavailable:
                await process.until_ended()
            process.silent_rounds = 0
            process.open_streams.add_streams(charges.streams)
            self._spread(charges, process)
            await asyncio.sleep(EXCHANGE_SECONDS)

    async def _move_plane(self, address: str) -> None:
        """Has the process at an address take the place of this one's control plane, or of one that died."""
        if self._stop_own_plane is not None and not self._has_moved.is_set():
            # Agents and masters that are connected here come back on new connections.
            self._engine.drain_connections()
            await run_to_completion(self._stop_own_plane())
            # The other process has filled its caches before it said that it is ready.
            self._backend.set_cold(False)
            leader = self._backend.election.leader
            self._has_used_term = leader is not None and leader.name == self._parts.live.value.name
            self._serve_apart()
        self._set_control_address(address)

    def _set_control_address(self, address: str) -> None:
        self._control_address = address
        self._control_changed.set()
        self._control_changed = asyncio.Event()
        self.tell_view()

    def _serve_apart(self) -> None:
        def address() -> str:
            return self._control_address

        self._parts.server.serve_apart(address, Passing(address, self._backend.gate.keys.dial_tls))
        self._tasks.start("leader", self._lead)
        self._has_moved.set()

    async def _lose_plane(self) -> None:
        """Lets a master with a warm control plane lead, if there is another one."""
        self._set_control_address("")
        self._backend.set_cold(True)
        await self._backend.transfer_leadership()

    async def fresh_term(self) -> LeaderTerm:
        """Waits for a term that no control plane has had, so that the store refuses late writes of those."""
        await self._has_moved.wait()
        while (term := await self._backend.election.won()) is self._used or self._has_used_term:
            self._used = term
            self._has_used_term = False
            # A write of the leader's key ends the term, and the election then begins the next one.
            try:
                await self._backend.store.txn(Txn(term.guards, [Put(LEADER_KEY, b"", ignore_value=True)]))
            except StoreUnavailable as error:
                log.debug("cannot begin a new term yet", why=error)
                await asyncio.sleep(EXCHANGE_SECONDS)
            else:
                await term.over()
        self._used = term
        return term

    async def _lead(self) -> None:
        """Runs the leader's tasks that need the store's own member, in every term."""
        parts = self._parts
        with contextlib.suppress(StoreUnavailable):
            while True:
                term = await self._backend.election.won()
                recorder = EventRecorder(
                    parts.objects.guarded(term.guards), "master", host=parts.live.value.name
                )
                async with Supervisor("leader") as tasks:
                    tasks.start("events", recorder.run)
                    self._backend.lead(tasks, recorder, self)
                    parts.more_actors = lambda: (*self._tasks.status(), *tasks.status()[1:])
                    try:
                        await term.over()
                    finally:
                        parts.more_actors = self._tasks.status

    async def parts(self, *, images: bool, volumes: bool) -> AsyncGenerator[backup.ItemPart, None]:
        """Yields the items of a scheduled backup. Only the control plane reaches the agents' volumes."""
        try:
            async with asyncio.timeout(_START_SECONDS):
                while not self._control_address:
                    await self._control_changed.wait()
        except TimeoutError:
            raise Unavailable("the control plane of this master does not run") from None
        process = self._processes[CONTROLLERS]
        async with contextlib.aclosing(process.link.items("backup_parts", images, volumes)) as parts:
            async for part in parts:
                yield part

    def _hand_over(self, transport: asyncio.BaseTransport, first: bytes) -> bool:
        """Gives a new connection to another process, and returns whether it is gone from this one."""
        if connection_handoff.is_of_machine(first, self._backend.gate.keys.is_secure):
            control = self._processes.get(CONTROLLERS)
            # While the control plane starts, a machine waits for it only if there is no other master.
            # Otherwise it is disconnected and dials another one. In this process it would stay for good.
            waits = self._has_moved.is_set() and len(self._backend.names()) == 1
            if control is not None and (control.is_ready or waits):
                connection_handoff.send(control.connections, transport, first)
                return True
            return self._has_moved.is_set()
        able = [
            each for each in self._processes.values() if each.takes_connections and each.name != CONTROLLERS
        ]
        return bool(able) and connection_handoff.send(
            able[next(self._turns) % len(able)].connections, transport, first
        )

    def _view(self) -> View:
        backend = self._backend
        assert backend.members is not None
        return View(
            leader=backend.election.leader,
            problem=backend.contact.problem,
            cluster_id=backend.cluster_id(),
            addresses=backend.addresses(),
            names=backend.names(),
            members=backend.members.listed(),
            disk_bytes_written=backend.disk_bytes_written,
            ranges=self._parts.network.ranges,
            actors=tuple(replace(each, name=f"{STORE}/{each.name}") for each in self._parts.actors()),
            control_address=self._control_address,
            log_level=logging.getLogger().level,
        )

    def welcome(self) -> Welcome:
        """Returns what a process needs to start."""
        parts = self._parts
        keys = self._backend.gate.keys
        return Welcome(
            settings=parts.live.value,
            keys=keys.to_message(),
            hosts=keys.hosts,
            port=parts.port,
            started_seconds=parts.started_seconds,
            has_own_plane=not self._has_moved.is_set(),
            view=self._view(),
        )

    def tell_view(self) -> None:
        """Tells the processes of a change that cannot wait for the next exchange."""
        self._tell("take_view", self._view())

    def _tell_settings(self, settings: MasterSettings) -> None:
        self._tell("take_settings", settings)

    def _tell(self, method: str, value: object) -> None:
        for process in self._processes.values():
            if process.is_ready:
                process.link.tell(method, value)

    def _spread(self, charges: Charges, source: Process | None) -> None:
        """Counts what callers have used at one process at all others, and what they used here too."""
        usage = self._backend.gate.usage
        own = usage.take_unshared()
        usage.add(charges, time.monotonic())
        for process in self._processes.values():
            process.untold.add(own)
            if process is not source:
                process.untold.add(charges)

    async def _share_trust(self, version: int) -> None:
        """Waits until every process uses a version of the cluster's keys. A new one starts with it."""
        for process in tuple(self._processes.values()):
            served = process.link.service
            assert isinstance(served, Served)
            # One that has ended meanwhile uses no keys.
            with contextlib.suppress(StoreUnavailable):
                await first_of(asyncio.shield(served.is_ready), process.link.lost.wait())
                await process.link.call("reach_trust", version)

    async def scrapes(self) -> dict[str, Metrics]:
        """Returns the metrics of each process that answers, by its name."""
        found = {STORE: await self._parts.own_metrics()}

        async def ask(process: Process) -> None:
            try:
                async with asyncio.timeout(_SCRAPE_SECONDS):
                    found[process.name] = await process.link.call("scrape")
            except (StoreUnavailable, TimeoutError):
                log.warning("a scrape leaves out a process that does not answer", name=process.name)

        await asyncio.gather(*(ask(each) for each in self._processes.values() if each.is_ready))
        return found

    async def _all_metrics(self) -> Metrics:
        return merged(await self.scrapes())
