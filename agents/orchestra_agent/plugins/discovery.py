"""Waits for the node's first plugin.

Until then the agent only watches the folder plugins_registry, and listens on sockets without serving them.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.actor import Actor, Factory, OnDemand
from orchestra.aio.supervisor import Branch
from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra_agent.node.folder_watch import FolderWatch
from orchestra_agent.node.kubelet_root import KubeletRoot

if TYPE_CHECKING:
    from orchestra_agent.plugins.contract import PluginHandler

log = get_logger("agent.plugins")

# The interval between checks of plugins_registry if it cannot be watched.
_POLL_SECONDS: Final = 2.0
_SOCKET_MODE: Final = 0o600


class NodePlugins(Branch):
    """The node's plugins. Fill `handlers` before it runs."""

    def __init__(self, root: KubeletRoot) -> None:
        super().__init__("plugins")
        self.root = root
        # By the type of plugin, such as "CSIPlugin": a function that loads and returns its handler. It is
        # called at each registration.
        self.handlers: dict[str, Callable[[], Awaitable[PluginHandler]]] = {}
        self._registrar = OnDemand(self._load_registrar)
        self.start("registration", self._registrar)
        self.start("first-plugin", self._wait_for_first_plugin)

    def add_socket(self, name: str, serve: Callable[[socket.socket], Awaitable[None]]) -> None:
        """Listens at a path in the kubelet's folder.

        `serve` gets the listening socket when the first client connects, and has to close it.
        """
        self.start(f"socket/{name}", partial(self._serve_on_demand, self.root.path / name, serve))

    async def _wait_for_first_plugin(self) -> None:
        await _wait_for_entry(self.root.path / "plugins_registry")
        self._registrar.needed.set()

    def _load_registrar(self) -> Factory[Actor]:
        from orchestra_agent.plugins.registration import PluginRegistrar

        return partial(PluginRegistrar, self.root, self._handler_for)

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
            await wait_until_set(changed, poll_seconds)
            changed.clear()
