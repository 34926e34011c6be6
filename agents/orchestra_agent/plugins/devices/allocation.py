"""Decisions about the devices of device plugins, without I/O.

Source: Kubernetes, pkg/kubelet/cm/devicemanager.
"""

import posixpath
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from orchestra.objects.pods.resources import amount_of
from orchestra.pb import core
from orchestra.pb import device_plugin_pb2 as pb
from orchestra_agent.plugins.cdi import nvidia
from orchestra_agent.plugins.cdi.edits import ContainerEdits, DeviceNode, Mount
from orchestra_agent.plugins.cdi.resolution import annotated_devices


@dataclass(frozen=True, slots=True)
class Request:
    """How many devices of one resource a container needs."""

    container: str
    count: int
    # True for an init container that is no sidecar. It exits before the next container starts, so that
    # container may reuse its devices.
    is_temporary: bool


def requests_of(pod: core.Pod, resource: str) -> list[Request]:
    """Returns the requests of the containers that need the resource, in the order in which they start."""
    temporary = {each.name for each in pod.spec.initContainers if each.restartPolicy != "Always"}
    requests = [
        Request(
            each.name, amount_of(resource, each.resources.limits[resource].string), each.name in temporary
        )
        for each in (*pod.spec.initContainers, *pod.spec.containers)
        if resource in each.resources.limits
    ]
    return [request for request in requests if request.count > 0]


def devices_needed(requests: Iterable[Request]) -> int:
    """Returns how many different devices a pod needs, which is the most that it uses at one time."""
    kept = 0
    peak = 0
    for request in requests:
        peak = max(peak, kept + request.count)
        if not request.is_temporary:
            kept += request.count
    return peak


def pick(count: int, reusable: Sequence[str], free: Sequence[str], preferred: Iterable[str]) -> list[str]:
    """Chooses devices: those of earlier init containers, then the plugin's choice, and then any free ones."""
    allowed = set(free)
    in_order = (*reusable, *(each for each in preferred if each in allowed), *free)
    return list(dict.fromkeys(in_order))[:count]


def why_too_few(resource: str, needed: int, healthy: Collection[str], free: Collection[str]) -> str:
    """Returns the kubelet's message for a pod that cannot get its devices."""
    if not healthy:
        return f"no healthy devices present; cannot allocate unhealthy devices {resource}"
    return (
        f"requested number of devices unavailable for {resource}. Requested: {needed}, Available: {len(free)}"
    )


def why_invalid(response: pb.ContainerAllocateResponse) -> str:
    """Returns what is wrong with a plugin's answer to Allocate, or ""."""
    for name, value in response.envs.items():
        if not name or "=" in name or "\0" in name + value:
            return f"the variable {name[:64]!r} is not valid"
    entries: list[pb.Mount | pb.DeviceSpec] = [*response.mounts, *response.devices]
    for entry in entries:
        paths = entry.host_path + entry.container_path
        if not entry.host_path.startswith("/") or not entry.container_path or "\0" in paths:
            return f"{entry.host_path[:200]!r} at {entry.container_path[:200]!r} is not a valid pair of paths"
    return ""


def edits_of(response: pb.ContainerAllocateResponse) -> ContainerEdits:
    """Returns the variables, device files and mounts in a plugin's answer."""
    devices = (
        DeviceNode(
            _absolute(each.container_path),
            each.host_path,
            permissions=each.permissions or "rwm",
            copies_host_file=True,
        )
        for each in response.devices
    )
    mounts = (
        Mount(
            each.host_path,
            _absolute(each.container_path),
            ("ro",) if each.read_only else (),
            creates_source=True,
        )
        for each in response.mounts
    )
    return ContainerEdits(tuple(sorted(response.envs.items())), tuple(devices), tuple(mounts))


def cdi_devices_of(response: pb.ContainerAllocateResponse) -> list[str]:
    """Returns the CDI devices that a plugin's answer names, in any of the ways that plugins use."""
    named = [*(each.name for each in response.cdi_devices), *annotated_devices(response.annotations)]
    return named or nvidia.visible_devices(response.envs, (each.container_path for each in response.mounts))


def _absolute(path: str) -> str:
    return posixpath.normpath(f"/{path.lstrip('/')}")
