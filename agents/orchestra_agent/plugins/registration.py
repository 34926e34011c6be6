"""Registers the plugins that have a socket in the kubelet's folder plugins_registry.

Each socket gets a task, which asks the plugin for its type and name, gives it to the handler of that type,
and tells the plugin the result. The task unregisters the plugin when its socket is removed or replaced.

Source: Kubernetes, pkg/kubelet/pluginmanager.
"""

import asyncio
import contextlib
import os
import stat
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeAlias

from orchestra.aio.actor import Actor
from orchestra.aio.backoff import Backoff
from orchestra.aio.rpc.contract import CallError
from orchestra.aio.rpc.services import stub
from orchestra.aio.waiting import wait_until_set
from orchestra.base.errors import OrchestraError
from orchestra.base.log import get_logger
from orchestra.pb import plugin_registration_pb2 as pb
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.node.kubelet_root import KubeletRoot
from orchestra_agent.plugins.contract import Plugin, PluginHandler, PluginRefused
from orchestra_agent.plugins.sockets import PluginConnection

if TYPE_CHECKING:
    from orchestra.pb.plugin_registration_pb2_grpc import RegistrationAsyncStub

log = get_logger("agent.plugins")

_CALL_SECONDS: Final = 10.0
# The first delay is short, because a plugin creates its socket a moment before it listens on it.
_RETRY_MS: Final = (10, 30_000)
# The most sockets, and the most folders, that are considered.
_ENTRIES_MAX: Final = 512
# The interval between scans if a folder cannot be watched.
_POLL_SECONDS: Final = 1.0

# The inode number and the modification time of a socket. A restarted plugin may get the same inode again.
_SocketId: TypeAlias = tuple[int, int]


@dataclass(frozen=True, slots=True)
class _Registration:
    """The task of one socket."""

    socket_id: _SocketId
    task: asyncio.Task[None]
    # Set when the socket is gone, which ends the task.
    removed: asyncio.Event


def scan(top: Path) -> tuple[dict[Path, _SocketId], list[Path]]:
    """Returns the sockets in a folder and its subfolders, and all these folders.

    As in the kubelet, names that begin with a dot are ignored.
    """
    sockets: dict[Path, _SocketId] = {}
    folders = [top]
    # The list grows during the loop.
    for folder in folders:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            for name in sorted(os.listdir(folder)):
                if name.startswith("."):
                    continue
                with contextlib.suppress(FileNotFoundError):
                    status = os.lstat(folder / name)
                    if stat.S_ISSOCK(status.st_mode) and len(sockets) < _ENTRIES_MAX:
                        sockets[folder / name] = status.st_ino, status.st_mtime_ns
                    elif stat.S_ISDIR(status.st_mode) and len(folders) < _ENTRIES_MAX:
                        folders.append(folder / name)
    return sockets, folders


class PluginRegistrar(Actor):
    """Keeps the registered plugins equal to the sockets in plugins_registry.

    `handler_for` returns the handler of a type of plugin, and raises PluginRefused for an unknown type.
    """

    def __init__(self, root: KubeletRoot, handler_for: Callable[[str], Awaitable[PluginHandler]]) -> None:
        self._root = root
        self._handler_for = handler_for
        self._changed = asyncio.Event()
        self._watches: dict[Path, FolderWatch] = {}
        # By the socket's path. An entry stays until its task has ended.
        self._registrations: dict[Path, _Registration] = {}

    async def run(self) -> None:
        """Follows the folder until it is cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    self._changed.clear()
                    sockets, folders = scan(self._root.path / "plugins_registry")
                    is_watched = self._watch(folders)
                    self._reconcile(sockets, tasks)
                    await wait_until_set(self._changed, None if is_watched else _POLL_SECONDS)
        finally:
            self._watch([])
            self._registrations.clear()

    def _watch(self, folders: list[Path]) -> bool:
        """Watches exactly these folders. Returns False if one of them cannot be watched."""
        for folder in self._watches.keys() - set(folders):
            self._watches.pop(folder).close()
        for folder in folders:
            if folder not in self._watches:
                try:
                    self._watches[folder] = FolderWatch(folder, self._changed.set)
                except OSError:
                    return False
                # A socket may have appeared between the scan and the start of the watch.
                self._changed.set()
        return True

    def _reconcile(self, sockets: dict[Path, _SocketId], tasks: asyncio.TaskGroup) -> None:
        for path, registration in tuple(self._registrations.items()):
            if registration.task.done():
                del self._registrations[path]
            elif sockets.get(path) != registration.socket_id:
                registration.removed.set()
        # A new socket at an old path waits until the old socket's plugin is unregistered.
        for path in sockets.keys() - self._registrations.keys():
            removed = asyncio.Event()
            task = tasks.create_task(self._follow(path, removed))
            task.add_done_callback(lambda _: self._changed.set())
            self._registrations[path] = _Registration(sockets[path], task, removed)

    async def _follow(self, socket: Path, removed: asyncio.Event) -> None:
        """Registers a socket's plugin, with retries, and unregisters it once `removed` is set."""
        backoff = Backoff(*_RETRY_MS)
        logged = ""
        while not removed.is_set():
            try:
                plugin, handler = await self._register(socket)
            except Exception as error:  # noqa: BLE001 - it would end the tasks of all other plugins
                if str(error) != logged:
                    logged = str(error)
                    _log_failure(socket, error)
                await wait_until_set(removed, backoff.next_ms() / 1000)
            else:
                log.info("registered a plugin", type=plugin.type, name=plugin.name)
                await removed.wait()
                await handler.unregister(plugin)
                log.info("unregistered a plugin", type=plugin.type, name=plugin.name)

    async def _register(self, socket: Path) -> tuple[Plugin, PluginHandler]:
        """Makes one attempt to register a plugin. Raises: CallError, OrchestraError, OSError."""
        async with PluginConnection(socket) as connection:
            calls: RegistrationAsyncStub = stub(
                connection.channel, pb.DESCRIPTOR.services_by_name["Registration"]
            )
            info = await calls.GetInfo(pb.InfoRequest(), timeout=_CALL_SECONDS)
            try:
                endpoint = self._endpoint(info.endpoint) if info.endpoint else socket
                plugin = Plugin(info.type, info.name, endpoint, tuple(info.supported_versions), socket)
                handler = await self._handler_for(info.type)
                await handler.register(plugin)
            except (CallError, OrchestraError, OSError) as error:
                # node-driver-registrar exits when it is told of a failure, so this call may fail too.
                with contextlib.suppress(CallError):
                    status = pb.RegistrationStatus(error=str(error))
                    await calls.NotifyRegistrationStatus(status, timeout=_CALL_SECONDS)
                raise
            try:
                status = pb.RegistrationStatus(plugin_registered=True)
                await calls.NotifyRegistrationStatus(status, timeout=_CALL_SECONDS)
            except CallError:
                await handler.unregister(plugin)
                raise
            return plugin, handler

    def _endpoint(self, address: str) -> Path:
        """Returns the real path of the socket that a plugin names. Raises: PluginRefused."""
        path = address.removeprefix("unix://")
        if not path.startswith("/") or "\0" in path:
            raise PluginRefused(f"the endpoint {address[:200]!r} is not the absolute path of a socket")
        return self._root.on_node(path)


def _log_failure(socket: Path, error: Exception) -> None:
    if isinstance(error, CallError):
        # A plugin that was killed leaves its socket behind, which is no fault.
        log.info("cannot register a plugin", socket=socket.name, why=error)
    elif isinstance(error, (OrchestraError, OSError)):
        log.warning("cannot register a plugin", socket=socket.name, why=error)
    else:
        log.error("cannot register a plugin because of a bug", error, socket=socket.name)
