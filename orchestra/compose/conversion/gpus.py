"""Turns a Compose service's requests for GPUs into a limit of the resource of NVIDIA's device plugin.

Docker lets all containers share a GPU, whereas the scheduler gives each GPU to one container, so the requests
of a project's services may add up to more than the cluster has.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.compose.conversion.context import Context
from orchestra.compose.conversion.groups import Member
from orchestra.compose.model import Service
from orchestra.compose.model.common import DeviceRequest
from orchestra.compose.project import KeyPath
from orchestra.objects.pods.resources import amounts_of

# The extended resource, which is also the kind of NVIDIA's CDI devices.
GPU: Final = "nvidia.com/gpu"
_CAPABILITIES: Final = frozenset(("gpu", "compute", "utility", "video", "graphics", "display", "compat32"))
_OTHER_VENDORS: Final = "For Intel and AMD graphics, list /dev/dri under `devices`"


def set_gpus(context: Context, member: Member) -> None:
    """Gives the container its GPUs, or warns if no node has any."""
    nodes = context.target.nodes
    # Unlike the allocatable amount, the capacity stays while the device plugin restarts.
    capacities = [amounts_of(node.status.capacity).get(GPU, 0) for node in nodes]
    paths = []
    for keys, request in _requests(member.service):
        path = member.path(*keys)
        if not _is_for_nvidia(request):
            context.warn(path, f"is not applied: only NVIDIA's GPUs can be reserved. {_OTHER_VENDORS}")
        elif nodes and not any(capacities):
            context.warn(
                path, f"is not applied: no node has {GPU}, from NVIDIA's device plugin. {_OTHER_VENDORS}"
            )
        else:
            paths.append(path)
            if request.get("device_ids", ["all"]) != ["all"]:
                context.warn(path, "gets as many GPUs as it names, but the device plugin chooses which")
    # "All" becomes a number that fits on every node with GPUs.
    all_count = min(filter(None, capacities), default=1)
    count = _gpu_count(member.service, all_count)
    if paths and count:
        member.container.resources.limits[GPU].string = str(count)
        member.container.resources.requests[GPU].string = str(count)
        total = sum(_gpu_count(service, all_count) for service in context.services.values())
        if nodes and total > sum(capacities):
            context.warn(
                paths[0],
                f"the services need {total} GPUs, and the nodes have {sum(capacities)}, so some will wait. "
                "To share a GPU, turn on time-slicing in NVIDIA's device plugin",
            )


def _requests(service: Service) -> Iterator[tuple[KeyPath, DeviceRequest]]:
    """Yields the requests in each of Compose's four forms, with the path of their keys in the service."""
    reserved = service.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", ())
    for request in reserved:
        yield ("deploy", "resources", "reservations", "devices"), request
    for request in service.get("gpus", ()):
        yield ("gpus",), {**request, "capabilities": ["gpu"]}
    sources = (entry.get("source", "") for entry in service.get("devices", ()))
    named = [source.removeprefix(f"{GPU}=") for source in sources if source.startswith(f"{GPU}=")]
    if named:
        yield ("devices",), {"driver": "nvidia", "device_ids": named}
    elif service.get("runtime") == "nvidia" and not reserved and not service.get("gpus"):
        yield ("runtime",), {"driver": "nvidia"}


def _is_for_nvidia(request: DeviceRequest) -> bool:
    driver = request.get("driver", "")
    if driver == "cdi":
        return all(name.startswith(f"{GPU}=") for name in request.get("device_ids", ("",)))
    return driver == "nvidia" or (
        not driver and not _CAPABILITIES.isdisjoint(request.get("capabilities", ()))
    )


def _gpu_count(service: Service, all_count: int) -> int:
    """Returns how many GPUs a service needs. Under Docker, its requests would get the same GPUs."""
    counts = [0]
    for _, request in _requests(service):
        if _is_for_nvidia(request):
            names = [name.removeprefix(f"{GPU}=") for name in request.get("device_ids", ())]
            count = len(names) or request.get("count", -1)
            counts.append(all_count if count < 0 or "all" in names else count)
    return max(counts)
