"""Waits for the node's first plugin, and only then imports the code for it.

Until then the agent only watches the folder plugins_registry, and listens on sockets without serving them.
`daemon/parts.py` says which code handles each type of plugin, and which code serves each socket.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.loading import import_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.base.log import get_logger
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.node.kubelet_root import KubeletRoot

if TYPE_CHECKING:
    from orchestra_agent.plugins.contract import PluginHandler

log = get_logger("agent.plugins")

# The interval between checks of plugins_registry if it cannot be watched.
_POLL_SECONDS: Final = 2.0
_SOCKET_MODE: Final = 0o600


class NodePlugins:
    """The node's plugins. Fill `handlers` and `servers` before calling `start`."""

    def __init__(self, root: KubeletRoot) -> None:
        self.root = root
        # By the type of plugin, such as "CSIPlugin": a function that loads and returns its handler. It is
        # called at each registration.
        self.handlers: dict[str, Callable[[], Awaitable[PluginHandler]]] = {}
        # By a socket's path in the kubelet's folder: a function that serves it until it is cancelled. It is
        # called with the listening socket when the first client connects, and has to close that socket.
        self.servers: dict[str, Callable[[socket.socket], Awaitable[None]]] = {}

    def start(self, supervisor: Supervisor) -> None:
        """Starts the tasks that wait for plugins."""
        supervisor.start("plugin-registration", self._register_plugins)
        for name, serve in self.servers.items():
            supervisor.start(f"socket/{name}", partial(self._serve_on_demand, self.root.path / name, serve))

    async def _register_plugins(self) -> None:
        await _wait_for_entry(self.root.path / "plugins_registry")
        await import_in_thread("orchestra_agent.plugins.registration")
        from orchestra_agent.plugins.registration import PluginRegistrar

        await PluginRegistrar(self.root, self._handler_for).run()

    async def _handler_for(self, plugin_type: str) -> "PluginHandler":
        from orchestra_agent.plugins.contract import PluginRefused

        if plugin_type not in self.handlers:
            known = ", ".join(sorted(self.handlers))
            raise PluginRefused(f'the plugin type "{plugin_type[:64]}" is not one of {known}')
        return await self.handlers[plugin_type]()

    async def _serve_on_demand(self, path: Path, serve: Callable[[socket.socket], Awaitable[None]]) -> None:
        try:
            listener = _listen(path)
        except OSError as error:
            log.warning("plugins cannot call this node", socket=path, why=error)
            return
        loop = asyncio.get_running_loop()
        has_client = asyncio.Event()
        loop.add_reader(listener.fileno(), has_client.set)
        try:
            try:
                await has_client.wait()
            finally:
                loop.remove_reader(listener.fileno())
        except asyncio.CancelledError:
            listener.close()
            raise
        await serve(listener)


def _listen(path: Path) -> socket.socket:
    """Replaces the socket at a path of any length. Device plugins see that, and register again.

    Raises: OSError.
    """
    with contextlib.ExitStack() as cleanup:
        folder_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        cleanup.callback(os.close, folder_fd)
        path.unlink(missing_ok=True)
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        try:
            listener.bind(f"/proc/self/fd/{folder_fd}/{path.name}")
            listener.listen()
            path.chmod(_SOCKET_MODE)
        except OSError:
            listener.close()
            raise
        return listener


async def _wait_for_entry(folder: Path) -> None:
    """Returns once the folder has an entry."""
    changed = asyncio.Event()
    with contextlib.ExitStack() as cleanup:
        poll_seconds = None
        try:
            cleanup.callback(FolderWatch(folder, changed.set).close)
        except OSError:
            poll_seconds = _POLL_SECONDS
        while not (folder.is_dir() and os.listdir(folder)):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(poll_seconds):
                    await changed.wait()
            changed.clear()
