"""Translates requests for NVIDIA's container runtime into CDI devices, so that nodes need no such runtime.

By default, NVIDIA's device plugin does not name CDI devices. It lists a container's GPUs in the variable
NVIDIA_VISIBLE_DEVICES, and relies on nvidia-container-runtime to read that. The plugin's own pod gets the
driver's libraries in the same way, through a RuntimeClass.

Source: NVIDIA/nvidia-container-toolkit, internal/modifier/cdi.go; NVIDIA/k8s-device-plugin, server.go.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from orchestra_agent.plugins.contract import DeviceFailure

VISIBLE_DEVICES: Final = "NVIDIA_VISIBLE_DEVICES"
# The kind of the spec that `nvidia-ctk cdi generate` writes. It names each GPU by its index and its UUID.
_KIND: Final = "nvidia.com/gpu"
# The kinds that a container may name itself. NVIDIA's runtime accepts any kind, which lets a pod take the
# devices of all vendors, and the devices that a DRA driver has prepared for other pods.
_REQUESTABLE_KINDS: Final = (_KIND, "management.nvidia.com/gpu")
# With the strategy `volume-mounts`, the plugin sets the variable to this folder, and mounts a file in it for
# each GPU.
_DEVICE_LIST_FOLDER: Final = "/var/run/nvidia-container-devices"


def visible_devices(environment: Mapping[str, str], plugin_mounts: Iterable[str] = ()) -> list[str]:
    """Returns the CDI devices that NVIDIA_VISIBLE_DEVICES asks for.

    `plugin_mounts` has the container paths of the mounts in the device plugin's answer.
    """
    value = environment.get(VISIBLE_DEVICES, "")
    if value == _DEVICE_LIST_FOLDER:
        parts = (path.rpartition("/") for path in plugin_mounts)
        ids = [name for folder, _, name in parts if folder == _DEVICE_LIST_FOLDER]
    else:
        ids = [each.strip() for each in value.split(",")]
    if "void" in ids or "none" in ids:
        return []
    return [each if "=" in each else f"{_KIND}={each}" for each in ids if each]


def requested_by_container(environment: Mapping[str, str]) -> list[str]:
    """Returns the GPUs that a container's own or its image's variable asks for. Raises: DeviceFailure."""
    names = visible_devices(environment)
    for name in names:
        if name.partition("=")[0] not in _REQUESTABLE_KINDS:
            raise DeviceFailure(f"{VISIBLE_DEVICES} names {name:.200}, but may name only NVIDIA's GPUs")
    return names


def advice(devices: Iterable[str]) -> str:
    """Returns a sentence to append to the message that these CDI devices cannot be resolved, or ""."""
    if any(name.startswith(f"{_KIND}=") for name in devices):
        return ". On the node, run: nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml"
    return ""
