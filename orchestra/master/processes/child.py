"""The program of a process that a master's first process starts: the control plane, or a server of the API.

Its arguments are its name, the version of its parent, and three descriptors: the link, the socket on which
it is handed connections, and the shared revision. Everything else comes over the link.
"""

import asyncio
import contextlib
import ctypes
import logging
import mmap
import os
import signal
import socket
import sys
import time
from collections.abc import AsyncGenerator
from functools import partial
from typing import Any, Final

import uvloop

from orchestra import __version__
from orchestra.aio.collector import CycleCollector
from orchestra.aio.loading import import_in_thread
from orchestra.aio.loop_monitor import LoopMonitor
from orchestra.aio.prometheus import Metrics
from orchestra.aio.waiting import first_of
from orchestra.base import log as logs
from orchestra.base.errors import OrchestraError
from orchestra.base.live_settings import LiveSettings
from orchestra.master.parts import MasterParts
from orchestra.master.processes import connection_handoff
from orchestra.master.processes.forwarding import Passing
from orchestra.master.processes.link import Link
from orchestra.master.processes.linked_backend import LinkedAudit, LinkedBackend, LinkedUploads
from orchestra.master.processes.linked_store import REVISION_BYTES, LinkedStore, SharedRevision
from orchestra.master.processes.metrics import merged
from orchestra.master.processes.shared_state import CONTROLLERS, EXCHANGE_SECONDS, View, Welcome
from orchestra.master.run import STOP_GRACE_SECONDS, assemble, tune_process
from orchestra.master.settings import MasterSettings
from orchestra.master.splitting import load_runner
from orchestra.pb import backups_v1_pb2 as backup
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.auth.limits import Charges
from orchestra.security.auth.model import MASTER_PREFIX

log = logs.get_logger("processes")

_PR_SET_PDEATHSIG: Final = 1
# While the first process is silent, clients are sent to other masters after the first time. A master that is
# only busy keeps its term for less than the second one.
_AWAY_ROUNDS: Final = round(1.5 / EXCHANGE_SECONDS)
_DEPOSED_ROUNDS: Final = round(3.2 / EXCHANGE_SECONDS)
_SILENT: Final = "the store of this master does not answer"


class Child:
    """One process. Its public methods but `run` are what the first process calls over the link."""

    _parts: MasterParts

    def __init__(self, name: str, link: Link, revision: SharedRevision, welcome: Welcome) -> None:
        settings = welcome.settings
        self._name = name
        self._link = link
        self._welcome = welcome
        self._live = LiveSettings(settings)
        self._stop = asyncio.Event()
        self._silent_rounds = 0
        keys = MasterKeys(settings.name, settings.key_file, welcome.hosts, welcome.keys)
        audit = LinkedAudit(settings.audit, link, MASTER_PREFIX + settings.name)
        self._gate = Gate(keys, settings.caller_limits, audit, trusts_local=settings.trusts_local)
        self._gate.usage.unshared = Charges()
        self._backend = LinkedBackend(link, LinkedStore(link, revision), self._gate, welcome.view)

    async def run(self, connections: socket.socket, turns: LoopMonitor) -> None:
        """Serves until the first process says to stop, or has ended."""
        backend = self._backend
        welcome = self._welcome
        async with assemble(
            backend, self._live, turns, started_seconds=welcome.started_seconds, is_first=False
        ) as parts:
            self._parts = parts
            server = parts.server
            supervisor = parts.supervisor
            parts.port = welcome.port
            parts.first_actors = lambda: backend.view.actors
            parts.ends_planned_stop = backend.election.ends_planned_stop
            parts.registry.uploads = LinkedUploads(parts.registry.disk, self._link)
            parts.registry.disk.has_old_drafts = False
            parts.network.take(welcome.view.ranges)
            server.all_metrics = self._all_metrics
            supervisor.start("definitions", parts.objects.defined.run)
            if self._name == CONTROLLERS:
                runner = await load_runner(parts)
                address = f"127.0.0.1:{await server.start('127.0.0.1:0')}"
                supervisor.start("control-plane", runner.run)
                if welcome.has_own_plane:
                    await runner.warmed.wait()
            else:
                address = ""
                server.serve_apart(lambda: backend.view.control_address, self._passing())
                await import_in_thread("orchestra.api.rest.assembly")
                server.rpc.open()
            try:
                supervisor.start("connections", partial(connection_handoff.receive, connections, server.rpc))
                await self._link.call("ready", address)
                supervisor.start("silence", self._watch_silence)
                await self._stop.wait()
            finally:
                parts.web.stop()
                await server.stop(STOP_GRACE_SECONDS)

    def _passing(self) -> Passing:
        return Passing(lambda: self._backend.view.control_address, self._gate.keys.dial_tls)

    async def _watch_silence(self) -> None:
        """Gives up the leadership and sends clients away while the first process is silent.

        It counts rounds and not time, because this process may have been the one that stood still.
        """
        backend = self._backend
        while True:
            await asyncio.sleep(EXCHANGE_SECONDS)
            self._silent_rounds += 1
            if self._silent_rounds == _AWAY_ROUNDS and len(backend.names()) > 1:
                log.warning(_SILENT)
                backend.contact.set_problem(_SILENT)
            elif self._silent_rounds == _DEPOSED_ROUNDS and len(backend.names()) > 1:
                backend.election.doubted.set()
                backend.election.take(None)

    async def _all_metrics(self) -> Metrics:
        return merged(await self._link.call("scrapes"))

    def take_view(self, view: View) -> None:
        """Takes the state of the master."""
        self._silent_rounds = 0
        self._backend.election.doubted.clear()
        if view.log_level != self._backend.view.log_level:
            logging.getLogger().setLevel(view.log_level)
        self._backend.take(view)
        self._parts.network.take(view.ranges)

    def take_settings(self, settings: MasterSettings) -> None:
        """Takes reloaded settings."""
        self._live.set(settings)
        self._gate.reconfigure(settings.caller_limits, settings.audit)

    async def exchange(self, view: View, charges: Charges) -> Charges:
        """Takes the state and what callers have used at the other processes. Returns what they used here."""
        self.take_view(view)
        self._gate.usage.add(charges, time.monotonic())
        return self._gate.usage.take_unshared()

    async def reach_trust(self, version: int) -> None:
        """Returns once this process uses the keys of a version of the Trust record, or newer ones."""
        await self._gate.keys.wait_for_newer(version - 1)

    async def scrape(self) -> Metrics:
        """Returns the metrics of this process."""
        return await self._parts.own_metrics()

    async def backup_parts(self, images: bool, volumes: bool) -> AsyncGenerator[backup.ItemPart, None]:
        """Yields the images and the volumes for a scheduled backup."""
        parts = self._parts.server.backups.parts(images=images, volumes=volumes)
        async with contextlib.aclosing(parts):
            async for part in parts:
                yield part

    def stop(self) -> None:
        """Begins an orderly stop."""
        self._stop.set()


async def _run(name: str, descriptors: list[int]) -> None:
    loop = asyncio.get_running_loop()
    link = Link()
    await loop.create_unix_connection(lambda: link, sock=socket.socket(fileno=descriptors[0]))
    welcome: Welcome = await link.call("welcome")
    _configure_log(name, welcome.view.log_level)
    revision = SharedRevision(mmap.mmap(descriptors[2], REVISION_BYTES, access=mmap.ACCESS_READ))
    child = link.service = Child(name, link, revision, welcome)
    tune_process()
    with CycleCollector(), LoopMonitor() as turns, socket.socket(fileno=descriptors[1]) as connections:
        await first_of(child.run(connections, turns), _exit_when_lost(link))
    link.close()
    await link.lost.wait()


async def _exit_when_lost(link: Link) -> None:
    """Ends the process at once, so that its clients go to another master as they do after a kill."""
    await link.lost.wait()
    os._exit(1)


def _configure_log(name: str, level: int) -> None:
    def add_name(record: Any) -> bool:
        record.values = {**(getattr(record, "values", None) or {}), "process": name}
        return True

    logs.configure()
    root = logging.getLogger()
    root.setLevel(level)
    root.handlers[0].addFilter(add_name)


def main() -> int:
    """Runs the process, and returns its exit code."""
    name, version, *numbers = sys.argv[1:]
    if version != __version__:
        print(f"this master runs {version}, but {__version__} is installed now: restart it", file=sys.stderr)
        return 1
    # The link's end stops this process too, but not while it hangs.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    # A terminal and a service manager signal all processes at once, but the first one stops them in order.
    # Programs that this one starts would inherit SIG_IGN.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    descriptors = list(map(int, numbers))
    for descriptor in descriptors:
        os.set_inheritable(descriptor, False)
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(_run(name, descriptors))
    except OrchestraError as error:
        print(f"the master's process {name} cannot run: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
