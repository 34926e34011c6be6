"""Formats the fields that PersistentVolumes and their claims share, like `kubectl get` and `describe`."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.objects.printers.ages import time_since
from orchestra.objects.printers.description import Description
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import storage

_ABBREVIATIONS = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}


def access_modes_text(modes: Sequence[str]) -> str:
    """Formats access modes as `RWO,ROX`: each mode appears once, in a fixed order."""
    return ",".join(short for mode, short in _ABBREVIATIONS.items() if mode in modes)


def storage_size_text(amounts: Mapping[str, meta.Quantity]) -> str:
    """Returns the text of the quantity `storage` in a capacity or in resource requests, such as `1Gi`."""
    return amounts["storage"].string if "storage" in amounts else "0"


def phase_or_terminating(obj: "storage.PersistentVolume | storage.PersistentVolumeClaim") -> str:
    """Returns the phase of a volume or claim, or `Terminating` if it is being deleted."""
    return "Terminating" if obj.metadata.HasField("deletionTimestamp") else str(obj.status.phase)


def describe_phase(out: Description, obj: "storage.PersistentVolume | storage.PersistentVolumeClaim") -> None:
    """Writes the phase and, for an object that is being deleted, how long it has been terminating."""
    is_deleted = obj.metadata.HasField("deletionTimestamp")
    lasts = f" (lasts {time_since(obj.metadata.deletionTimestamp, out.now_ns)})" if is_deleted else ""
    out.field("Status", phase_or_terminating(obj) + lasts)
