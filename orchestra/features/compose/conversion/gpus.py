"""Converts a Compose service's requests for GPUs and other devices of the Container Device Interface (CDI).

They become the Docker option `cdiDevices`, with which all containers share a device, as under Docker. But
where NVIDIA's device plugin runs, its GPUs may belong to other pods. There they become a limit of its
resource, and the scheduler gives each GPU to one container.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.features.compose.conversion.container.abilities import enforces_pod_security
from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Member
from orchestra.features.compose.model import Service
from orchestra.features.compose.model.common import DeviceRequest
from orchestra.features.compose.project import KeyPath
from orchestra.objects.pods.isolation import CDI_DEVICES_MAX, CDI_NAME, cdi_devices_of
from orchestra.objects.pods.resources import amounts_of

# The extended resource, which is also the kind of NVIDIA's CDI devices.
GPU: Final = "nvidia.com/gpu"
_KIND_BY_DRIVER: Final = {"nvidia": GPU, "amd": "amd.com/gpu"}
_CAPABILITIES: Final = frozenset(("gpu", "compute", "utility", "video", "graphics", "display", "compat32"))
_OTHER_VENDORS: Final = "For Intel and AMD graphics, list /dev/dri under `devices`"


def set_gpus(context: Context, member: Member) -> None:
    """Gives the container its devices, or warns if no node has them."""
    of_plugin: list[tuple[KeyPath, list[str]]] = []
    for keys, request in _requests(member.service):
        path = member.path(*keys)
        names = _device_names(context, request)
        if names is None:
            context.warn(path, f"is not applied: the drivers are nvidia, amd and cdi. {_OTHER_VENDORS}")
        elif invalid := [name for name in names if not re.fullmatch(CDI_NAME, name)]:
            context.error(path, f"{invalid[0]} is not the name of a CDI device, such as {GPU}=all")
        elif names and _are_nvidia_gpus(names) and _uses_plugin(context, member):
            of_plugin.append((path, names))
            if request.get("device_ids", ["all"]) not in (["all"], [f"{GPU}=all"]):
                context.warn(path, "gets as many GPUs as it names, but the device plugin chooses which")
        elif names:
            _add_cdi_devices(context, member, names, path)
    if of_plugin:
        _set_limit(context, member, of_plugin[0][0])


def _requests(service: Service) -> Iterator[tuple[KeyPath, DeviceRequest]]:
    """Yields the requests in each of Compose's four forms, with the path of their keys in the service."""
    reserved = service.get("deploy", {}).get("resources", {}).get("reservations", {}).get("devices", ())
    for request in reserved:
        yield ("deploy", "resources", "reservations", "devices"), request
    for request in service.get("gpus", ()):
        yield ("gpus",), {**request, "capabilities": ["gpu"]}
    sources = (entry.get("source", "") for entry in service.get("devices", ()))
    named = [source for source in sources if "=" in source and not source.startswith("/")]
    gpus = [name for name in named if _are_nvidia_gpus([name])]
    for names in (gpus, [name for name in named if name not in gpus]):
        if names:
            yield ("devices",), {"driver": "cdi", "device_ids": names}
    if service.get("runtime") == "nvidia" and not (reserved or service.get("gpus") or gpus):
        # The images that are made for this runtime set the variable to "all".
        visible = service.get("environment", {}).get("NVIDIA_VISIBLE_DEVICES")
        ids = ["all"] if visible is None else [each.strip() for each in visible.split(",") if each.strip()]
        if ids and not {"none", "void"} & set(ids):
            yield ("runtime",), {"driver": "nvidia", "device_ids": ids}


def _device_names(context: Context, request: DeviceRequest) -> list[str] | None:
    """Returns the CDI devices that a request stands for, or None if its driver is unknown."""
    driver = request.get("driver", "")
    ids = request.get("device_ids", [])
    if driver == "cdi":
        return ids
    if not driver and not _CAPABILITIES.isdisjoint(request.get("capabilities", ())):
        kinds = {name.partition("=")[0] for node in context.target.nodes for name in cdi_devices_of(node)}
        driver = next((each for each, kind in _KIND_BY_DRIVER.items() if kind in kinds), "nvidia")
    if driver not in _KIND_BY_DRIVER:
        return None
    count = request.get("count", -1)
    if not ids:
        ids = ["all"] if count < 0 else [str(index) for index in range(min(count, CDI_DEVICES_MAX))]
    return [each if "=" in each else f"{_KIND_BY_DRIVER[driver]}={each}" for each in ids]


def _are_nvidia_gpus(names: Sequence[str]) -> bool:
    return all(name.startswith(f"{GPU}=") for name in names)


def _add_cdi_devices(context: Context, member: Member, names: Sequence[str], path: KeyPath) -> None:
    wanted = list(dict.fromkeys((*member.options.get("cdiDevices", ()), *names)))
    by_node = [cdi_devices_of(node) for node in context.target.nodes]
    if not by_node or any(devices.issuperset(wanted) for devices in by_node):
        member.options["cdiDevices"] = wanted
        return
    missing = [name for name in names if not any(name in devices for devices in by_node)]
    if not missing:
        problem = f"no single node has all of {', '.join(wanted)}"
    elif _are_nvidia_gpus(missing):
        command = "sudo nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"
        problem = (
            f"no node has {missing[0]}. On a node with NVIDIA's driver, run `{command}`. {_OTHER_VENDORS}"
        )
    else:
        problem = f"no node has a CDI spec for {missing[0]} in /etc/cdi or /var/run/cdi"
    context.warn(path, f"is not applied: {problem}")


def _plugin_capacities(context: Context) -> list[int]:
    # Unlike the allocatable amount, the capacity stays while the device plugin restarts.
    return [amounts_of(node.status.capacity).get(GPU, 0) for node in context.target.nodes]


def _uses_plugin(context: Context, member: Member) -> bool:
    if context.target.nodes:
        return any(_plugin_capacities(context))
    deployed = context.deployed_container(member.name)
    # Pod Security allows only the plugin's GPUs.
    return enforces_pod_security(context) or (deployed is not None and GPU in deployed[0].resources.limits)


def _set_limit(context: Context, member: Member, path: KeyPath) -> None:
    capacities = _plugin_capacities(context)
    # "All" becomes a number that fits on every node with GPUs.
    all_count = min(filter(None, capacities), default=1)
    count = _gpu_count(context, member.service, all_count)
    member.container.resources.limits[GPU].string = str(count)
    member.container.resources.requests[GPU].string = str(count)
    total = sum(_gpu_count(context, service, all_count) for service in context.services.values())
    if capacities and total > sum(capacities):
        context.warn(
            path,
            f"the services need {total} GPUs, and the nodes have {sum(capacities)}, so some will wait. "
            "To share a GPU, turn on time-slicing in NVIDIA's device plugin, or remove the plugin",
        )


def _gpu_count(context: Context, service: Service, all_count: int) -> int:
    """Returns how many GPUs a service needs. Under Docker, its requests would get the same GPUs."""
    counts = [0]
    for _, request in _requests(service):
        names = _device_names(context, request) or []
        if _are_nvidia_gpus(names):
            counts.append(all_count if f"{GPU}=all" in names else len(names))
    return max(counts)
