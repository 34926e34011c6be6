"""The objects of the snapshot API as typed records, and the step that a plan returns.

The API's objects are custom resources, whose spec and status are JSON. Their CRDs have validated them.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from orchestra.control.controllers.storage.plans.volumes import Event
from orchestra.objects import volumes
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, Kind
from orchestra.objects.volumes.snapshots import GROUP
from orchestra.pb import custom

API_VERSION: Final = f"{GROUP}/v1"
# The built-in provisioner's name is also the `driver` of its snapshots.
DRIVER: Final = volumes.PROVISIONER
DEFAULT_CLASS: Final = "snapshot.storage.kubernetes.io/is-default-class"

# Kubernetes' snapshot-controller removes this finalizer from a deleted snapshot once it has written the
# content.
SOURCE_PROTECTION: Final = "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection"

Json: TypeAlias = Mapping[str, object]
# Returns the kind of the snapshot API that has this name.
KindNamed: TypeAlias = Callable[[str], Kind[custom.CustomObject]]


@dataclass(frozen=True, slots=True)
class Step:
    """At most one write, and one Event about the reconciled object. A write fails if `obj` is outdated."""

    # "status" updates the status subresource, and "" means no write.
    verb: Literal["", "create", "update", "status", "delete"] = ""
    obj: ApiObject | None = None
    event: Event | None = None


@dataclass(frozen=True, slots=True)
class Progress:
    """The state of a snapshot's data, for the statuses of the VolumeSnapshot and of its content."""

    is_ready: bool = False
    # When the snapshot was taken, in nanoseconds since the epoch, or 0 until then.
    taken_ns: int = 0
    # The smallest claim into which it can be restored.
    size_bytes: int = 0
    error: str = ""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A VolumeSnapshot. Exactly one of `claim` and `given_content` is set."""

    obj: custom.CustomObject
    # The claim to take a snapshot of.
    claim: str
    # The existing VolumeSnapshotContent to bind to.
    given_content: str
    class_name: str
    # The content in its status, or "".
    bound_content: str
    status: Json

    @classmethod
    def of(cls, obj: custom.CustomObject) -> "Snapshot":
        document = content_of(obj)
        spec = document.get("spec", {})
        source = spec.get("source", {})
        status = document.get("status", {})
        return cls(
            obj,
            claim=source.get("persistentVolumeClaimName", ""),
            given_content=source.get("volumeSnapshotContentName", ""),
            class_name=spec.get("volumeSnapshotClassName", ""),
            bound_content=status.get("boundVolumeSnapshotContentName", ""),
            status=status,
        )

    @property
    def content_name(self) -> str:
        """The name of its content. Kubernetes' snapshot-controller chooses the same, so both can run."""
        return self.given_content or f"snapcontent-{self.obj.metadata.uid}"

    @property
    def needs_content(self) -> bool:
        """Whether its content must stay.

        After a deletion, Kubernetes' snapshot-controller acts first. If the content disappears while that
        controller writes it, the content stays in its cache, and it never removes its finalizers.
        """
        return not is_deleted(self.obj) or SOURCE_PROTECTION in self.obj.metadata.finalizers


@dataclass(frozen=True, slots=True)
class Content:
    """A VolumeSnapshotContent. Exactly one of `source_volume` and `given_handle` is set."""

    obj: custom.CustomObject
    driver: str
    is_retained: bool
    # The name of the PersistentVolume to take a snapshot of.
    source_volume: str
    # The name of an existing snapshot volume.
    given_handle: str
    # The namespace and the name of its VolumeSnapshot.
    snapshot_key: tuple[str, str]
    # The uid of that VolumeSnapshot, or "" until they are bound.
    snapshot_uid: str
    # The name of the snapshot volume in its status, or "" until the snapshot is taken.
    handle: str
    progress: Progress
    status: Json

    @classmethod
    def of(cls, obj: custom.CustomObject) -> "Content":
        document = content_of(obj)
        spec = document.get("spec", {})
        source = spec.get("source", {})
        reference = spec.get("volumeSnapshotRef", {})
        status = document.get("status", {})
        return cls(
            obj,
            driver=spec.get("driver", ""),
            is_retained=spec.get("deletionPolicy") != "Delete",
            source_volume=source.get("volumeHandle", ""),
            given_handle=source.get("snapshotHandle", ""),
            snapshot_key=(reference.get("namespace", ""), reference.get("name", "")),
            snapshot_uid=reference.get("uid", ""),
            handle=status.get("snapshotHandle", ""),
            progress=Progress(
                is_ready=status.get("readyToUse", False),
                taken_ns=status.get("creationTime", 0),
                size_bytes=status.get("restoreSize", 0),
                error=status.get("error", {}).get("message", ""),
            ),
            status=status,
        )

    def belongs_to(self, snapshot: Snapshot) -> bool:
        """Whether its volumeSnapshotRef names this very snapshot."""
        metadata = snapshot.obj.metadata
        return (self.snapshot_key, self.snapshot_uid) == ((metadata.namespace, metadata.name), metadata.uid)


@dataclass(frozen=True, slots=True)
class SnapshotClass:
    """A VolumeSnapshotClass."""

    name: str
    driver: str
    deletion_policy: str
    is_default: bool

    @classmethod
    def of(cls, obj: custom.CustomObject) -> "SnapshotClass":
        document = content_of(obj)
        is_default = obj.metadata.annotations.get(DEFAULT_CLASS) == "true"
        return cls(
            obj.metadata.name, document.get("driver", ""), document.get("deletionPolicy", ""), is_default
        )


def new_object(kind: Kind[custom.CustomObject], name: str, document: Json) -> custom.CustomObject:
    """Builds a cluster-scoped object of the snapshot API from its top-level fields."""
    obj = kind.new()
    obj.apiVersion = API_VERSION
    obj.metadata.name = name
    obj.content = encoded_content(dict(document))
    return obj


def with_field(obj: custom.CustomObject, path: str, value: object) -> custom.CustomObject:
    """Returns a copy of an object with a new value at a path such as "spec.volumeSnapshotClassName"."""
    document = content_of(obj)
    *parents, name = path.split(".")
    parent = document
    for each in parents:
        parent = parent.setdefault(each, {})
    parent[name] = value
    changed = copy_of(obj)
    changed.content = encoded_content(document)
    return changed


def is_deleted(obj: ApiObject) -> bool:
    """Whether an object waits for its finalizers."""
    return obj.metadata.HasField("deletionTimestamp")


def error_change(old: Json, new: Json) -> tuple[str, str] | None:
    """Returns the old and the new message if two statuses differ only in their errors, and otherwise None."""
    if {**old, "error": None} != {**new, "error": None}:
        return None
    return _error_message(old), _error_message(new)


def _error_message(status: Json) -> str:
    error = status.get("error")
    return str(error.get("message", "")) if isinstance(error, Mapping) else ""


def error_field(message: str, status: Json, now: str) -> Json:
    """Returns the field `error` of a new status. It keeps the old time if the message is the same."""
    if not message:
        return {}
    return {
        "error": status["error"] if _error_message(status) == message else {"message": message, "time": now}
    }
