"""Finds the container edits of CDI devices in the node's spec files, without I/O."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.objects.pods.isolation import CDI_DEVICES_MAX, CDI_FOLDERS
from orchestra_agent.plugins.cdi.edits import ContainerEdits
from orchestra_agent.plugins.cdi.specs import Spec
from orchestra_agent.plugins.contract import DeviceFailure

_ANNOTATION_PREFIX: Final = "cdi.k8s.io/"
# By convention, DRA drivers and device plugins use such a vendor for the devices that they hand out
# themselves. Those come and go with pods.
_PLUGIN_VENDOR_PREFIX: Final = "k8s."
# How many invalid files a message names.
_PROBLEMS_SHOWN_MAX: Final = 3


@dataclass(frozen=True, slots=True)
class SpecFile:
    """A file in one of the CDI_FOLDERS."""

    path: str
    # The folder's index. A device in a folder with a higher one hides the device of that name in the others.
    priority: int
    # None if the file is invalid. `problem` then says why.
    spec: Spec | None
    problem: str = ""


def annotated_devices(annotations: Mapping[str, str]) -> list[str]:
    """Returns the CDI devices in the annotations of a device plugin's answer.

    Never call it with a pod's annotations, or any pod could take any device.
    """
    keys = sorted(key for key in annotations if key.startswith(_ANNOTATION_PREFIX))
    return [name for key in keys for name in annotations[key].split(",") if name]


def offered_devices(files: Sequence[SpecFile]) -> list[str]:
    """Returns the names that the node reports to the scheduler, for pods that name a device themselves."""
    names = {name for file in files if file.spec is not None for name in file.spec.devices}
    return sorted(name for name in names if not name.startswith(_PLUGIN_VENDOR_PREFIX))[:CDI_DEVICES_MAX]


def resolve(names: Iterable[str], files: Sequence[SpecFile]) -> ContainerEdits:
    """Returns the edits for devices such as "nvidia.com/gpu=0". Raises: DeviceFailure."""
    edits = ContainerEdits()
    used_paths: set[str] = set()
    missing = []
    for name in dict.fromkeys(names):
        defining = [(file, file.spec) for file in files if file.spec and name in file.spec.devices]
        if not defining:
            missing.append(name)
            continue
        highest = max(file.priority for file, _ in defining)
        (file, spec), *rivals = [each for each in defining if each[0].priority == highest]
        if rivals:
            raise DeviceFailure(
                f"the CDI device {name} is defined in both {file.path} and {rivals[0][0].path}"
            )
        if file.path not in used_paths:
            used_paths.add(file.path)
            edits += spec.common_edits
        edits += spec.devices[name]
        if edits.unsupported:
            raise DeviceFailure(f"the CDI device {name} needs {edits.unsupported[0]}, which is not supported")
    if missing:
        problems = [f"; {file.path} is invalid: {file.problem}" for file in files if file.spec is None]
        raise DeviceFailure(
            f"unresolvable CDI devices {', '.join(missing)}: no spec in {' or '.join(CDI_FOLDERS)} has them"
            + "".join(problems[:_PROBLEMS_SHOWN_MAX])
        )
    return edits
