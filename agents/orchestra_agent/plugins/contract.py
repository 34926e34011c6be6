"""The interface between plugin registration and the code for each type of plugin, and the errors of both."""

from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from orchestra.base.errors import OrchestraError


@dataclass(frozen=True, slots=True)
class Plugin:
    """One running instance of a plugin. During a rolling update, two instances may have the same name."""

    # "CSIPlugin", "DRAPlugin" or "DevicePlugin".
    type: str
    # Such as "nfs.csi.k8s.io". It comes from the plugin, and is not validated.
    name: str
    # The real path of the socket with the plugin's own service.
    endpoint: Path
    # The versions of that service that the plugin supports.
    versions: tuple[str, ...]
    # The real path of its socket in plugins_registry, which identifies the instance.
    socket: Path


class PluginRefused(OrchestraError):
    """The node does not accept a plugin. The plugin is told the message."""


class DeviceFailure(OrchestraError):
    """A pod or a container cannot get its devices at present. The message is shown to the pod's owner."""


class DevicesRefused(DeviceFailure):
    """The node does not have the devices for a new pod, and has to reject the pod."""


class PluginHandler(Protocol):
    """Manages the plugins of one type. Calls about different sockets may run concurrently."""

    async def register(self, plugin: Plugin) -> None:
        """Starts to use a plugin. After an OrchestraError, CallError or OSError it is called again."""
        ...

    async def unregister(self, plugin: Plugin) -> None:
        """Stops using a plugin whose socket is gone or replaced. The agent's exit does not call it."""
        ...
