"""The daemon's part in a fault: it starts the holder, obeys it, and cleans up if it dies."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.actor import Actor
from orchestra.aio.rpc.contract import Tls
from orchestra.aio.waiting import in_thread, spawn
from orchestra.base.errors import OrchestraError, PreconditionFailed
from orchestra.base.log import get_logger
from orchestra.pb import faults_v1_holders_pb2 as pb
from orchestra_agent.features.chaos import own_process
from orchestra_agent.features.chaos.records import RecordFile, record_path, record_paths
from orchestra_agent.node.data_dir import boot_id
from orchestra_agent.node.user_ids import owns_network
from orchestra_agent.runtime.launcher import SpawnerFiles
from orchestra_agent.runtime.spawner.linux import process_tags

if TYPE_CHECKING:
    from orchestra_agent.runtime.local import LocalRuntime

log = get_logger("faults")

_HOLDER_MODULE: Final = "orchestra_agent.features.chaos.holder"
_CHECK_SECONDS: Final = 0.25
# How often a run of the daemon tries to undo a fault whose holder is gone.
_UNDO_ATTEMPTS: Final = 3


class Contact(NamedTuple):
    """How a daemon is connected at the moment."""

    # The masters' API addresses, and the TLS settings for calling them.
    masters: Sequence[str]
    tls: Tls | None
    # As in the message Daemon.
    ports: Sequence[int]
    addresses: Sequence[str] = ()


class FaultInjector(Actor):
    """Carries out the leader's orders. `runtime` is None in a master."""

    def __init__(
        self,
        data_dir: Path,
        name: str,
        contact: Callable[[], Contact],
        *,
        is_local: bool,
        runtime: "LocalRuntime | None" = None,
    ) -> None:
        self._data_dir = data_dir.absolute()
        self._name = name
        self._contact = contact
        self._is_local = is_local
        self._runtime = runtime
        self._has_records = asyncio.Event()
        # The tasks that wait for a holder's word.
        self._waiting: set[asyncio.Task[None]] = set()

    async def execute(self, command: bytes) -> bytes:
        """Takes an encoded Command, and returns the encoded Daemon. Raises: PreconditionFailed."""
        order = pb.Command.FromString(command).order
        contact = self._contact()
        daemon = pb.Daemon(
            name=self._name,
            is_local=self._is_local,
            is_root=owns_network(),
            boot_id=boot_id(),
            addresses=contact.addresses,
            ports=contact.ports,
        )
        if order.id:
            try:
                await self._start(order, daemon, contact)
            except OSError as error:
                raise PreconditionFailed(f"{self._name} cannot start the fault: {error}") from error
        return daemon.SerializeToString()

    async def _start(self, order: pb.Order, daemon: pb.Daemon, contact: Contact) -> None:
        if not order.id.isalnum():
            raise PreconditionFailed(f"{order.id!r} is not the id of a fault")
        held = pb.HeldFault(
            order=order,
            daemon=daemon,
            pid=os.getpid(),
            masters=dict.fromkeys(filter(None, contact.masters)),
            notify_socket=own_process.first_environment().get("NOTIFY_SOCKET", ""),
        )
        if contact.tls is not None:
            held.authorities = contact.tls.authorities
            held.server_name = contact.tls.server_name
        if self._runtime is not None:
            held.node_tag = SpawnerFiles(self._data_dir).node_tag()
        with contextlib.ExitStack() as for_holder, contextlib.ExitStack() as for_daemon:
            words, holders_words = os.pipe()
            lifeline, holders_lifeline = os.pipe()
            for own_end, holders_end in ((words, holders_words), (lifeline, holders_lifeline)):
                for_daemon.callback(os.close, own_end)
                for_holder.callback(os.close, holders_end)
            record = RecordFile.create(self._data_dir, held)
            for_holder.callback(record.close)
            self._has_records.set()
            await in_thread(self._start_holder, record, holders_words, holders_lifeline)
            task = spawn(self._obey(held, words, lifeline), f"fault/{order.id}", group=self._waiting)
            pipes = for_daemon.pop_all()
        task.add_done_callback(lambda _: pipes.close())

    def _start_holder(self, record: RecordFile, *pipes: int) -> None:
        """Without `pipes`, the holder only undoes the fault. This returns once it has detached itself."""
        fds = (record.fd, *pipes)
        code = subprocess.call(
            [sys.executable, "-P", "-m", _HOLDER_MODULE, str(record.path), *map(str, fds)],
            # The standard input of a local daemon closes when its cluster is gone.
            stdin=None if self._is_local else subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            pass_fds=fds,
            cwd="/",
            start_new_session=True,
        )
        if code:
            raise OSError(f"its process has exited with code {code}: see the log")

    def _finish(self, record: RecordFile, masters: Sequence[str]) -> None:
        held = record.read()
        if held is not None:
            # The masters may have other addresses by now. A full disk must not prevent the undo.
            added = set(filter(None, masters)) - set(held.masters)
            with contextlib.suppress(OSError):
                record.append(pb.HeldFault(masters=sorted(added)))
        self._start_holder(record)

    async def _obey(self, held: pb.HeldFault, words: int, lifeline: int) -> None:
        """Freezes or kills this process when the holder sends the time at which that has to end."""
        loop = asyncio.get_running_loop()
        is_readable = asyncio.Event()
        loop.add_reader(words, is_readable.set)
        try:
            await is_readable.wait()
        finally:
            loop.remove_reader(words)
        deadline = os.read(words, 64)
        # The holder gives up on a daemon that is too slow to obey.
        if not deadline or own_process.is_closed(lifeline):
            return
        order = held.order
        try:
            if order.action == pb.Order.FREEZE:
                if self._runtime is not None:
                    # The pods freeze too, so the spawner must not tell the masters that they still run.
                    self._runtime.pulse(has_session=False)
                own_process.freeze(lifeline, float(deadline))
                if time.monotonic() >= float(deadline) and not own_process.is_closed(lifeline):
                    from orchestra_agent.features.chaos.effects import end_fault

                    log.warning("the process of a fault hangs: undoing the fault", fault=order.id)
                    await in_thread(end_fault, record_path(self._data_dir, order.id))
                return
            if self._runtime is not None and order.action == pb.Order.KILL:
                await self._runtime.expect_absence(order.duration_ms / 1000)
            elif self._runtime is not None:
                # A spawner that outlived the agent would tell the masters that the pods still run.
                for pid in process_tags.spawners(held.node_tag):
                    process_tags.kill(pid, held.node_tag)
                # A power cut closes no connection, so the agent dies only when the power returns. A request
                # to stop that arrives meanwhile must not be lost then.
                for number in (signal.SIGTERM, signal.SIGINT):
                    signal.signal(number, signal.SIG_DFL)
                own_process.freeze(lifeline, float(deadline))
            own_process.die(order.id, lifeline, float(deadline))
        except (OSError, OrchestraError) as error:
            # The holder sees that this process still runs, and fails the fault.
            log.error("cannot carry out a fault", error, fault=order.id)

    async def run(self) -> None:
        """Undoes the faults whose holders are gone, including those of an earlier run."""
        attempts: Counter[Path] = Counter()
        while True:
            self._has_records.clear()
            paths = [each for each in record_paths(self._data_dir) if attempts[each] < _UNDO_ATTEMPTS]
            for path in paths:
                record = RecordFile.take_over(path)
                if record is not None:
                    log.info("finishing a fault whose process is gone", fault=path.name)
                    attempts[path] += 1
                    with contextlib.closing(record):
                        await in_thread(self._finish, record, self._contact().masters)
            await (asyncio.sleep(_CHECK_SECONDS) if paths else self._has_records.wait())
