"""What the tables and descriptions of PersistentVolumes and their claims share."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from orchestra.objects.printers.ages import since
from orchestra.objects.printers.description import Description
from orchestra.pb import meta

if TYPE_CHECKING:
    from orchestra.pb import storage

_SHORT = {"ReadWriteOnce": "RWO", "ReadOnlyMany": "ROX", "ReadWriteMany": "RWX", "ReadWriteOncePod": "RWOP"}


def access_modes(modes: Sequence[str]) -> str:
    """`RWO,ROX`: each mode once, in a fixed order."""
    return ",".join(short for mode, short in _SHORT.items() if mode in modes)


def storage_amount(amounts: Mapping[str, meta.Quantity]) -> str:
    """`1Gi`, the amount of storage."""
    return amounts["storage"].string if "storage" in amounts else "0"


def phase(obj: "storage.PersistentVolume | storage.PersistentVolumeClaim") -> str:
    """The phase of a volume or claim; Terminating once it is deleted."""
    return "Terminating" if obj.metadata.HasField("deletionTimestamp") else str(obj.status.phase)


def describe_phase(out: Description, obj: "storage.PersistentVolume | storage.PersistentVolumeClaim") -> None:
    """The phase, and for how long the object has been terminating."""
    is_deleted = obj.metadata.HasField("deletionTimestamp")
    lasts = f" (lasts {since(obj.metadata.deletionTimestamp, out.now_ns)})" if is_deleted else ""
    out.field("Status", phase(obj) + lasts)
