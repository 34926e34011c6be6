"""What the workers need from the rest of the agent."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerServices:
    """One instance serves all workers of a node."""

    settings: AgentSettings
    catalog: VolumeCatalog
    # Saves the newest object of the volume with this name on disk.
    save_volume: Callable[[str], Awaitable[object]]
    # Kills the pods that use the volume with this name. It takes a message, and whether to kill only the pods
    # that must not run twice. It returns True if none of their processes can run any more.
    stop_pods: Callable[[str, str, bool], Awaitable[bool | None]]
    # Updates the firewall before a link with these `endpoints` is connected.
    protect_link: Callable[[str, str], Awaitable[None]]
    # Called after a worker has changed its `report`.
    report_changed: Callable[[], None]
