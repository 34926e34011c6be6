"""What mirrored volumes need from the rest of the agent."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from orchestra.pb import core
from orchestra_agent.settings import AgentSettings
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog


@dataclass(frozen=True, slots=True)
class DrbdDependencies:
    """The agent's components that mirrored volumes use."""

    settings: AgentSettings
    catalog: VolumeCatalog
    # Returns the pod with this uid, or None if it is gone or has been told to stop.
    running_pod: Callable[[str], core.Pod | None]
    # Whether the pod with this uid is fenced, even if it has been told to stop.
    is_fenced: Callable[[str], bool]
    # Kills the pod with this uid at once. It takes the reason and the message for the pod's status.
    kill_pod: Callable[[str, str, str], Awaitable[None]]
    # Whether each pod's processes are in a cgroup of that pod.
    has_cgroups: Callable[[], bool]
    # Saves the newest object of the volume with this name on disk.
    save_volume: Callable[[str], Awaitable[object]]
    # Sends an encoded MirrorReports message to the master.
    send_reports: Callable[[bytes], None]
    # Makes an iptables firewall that drops by default accept packets. It takes matches by built-in chain.
    accept_packets: Callable[[dict[str, list[str]]], None]
