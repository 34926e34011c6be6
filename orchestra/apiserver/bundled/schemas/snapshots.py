"""VolumeSnapshot, VolumeSnapshotContent and VolumeSnapshotClass."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from orchestra.objects.copying import copy_of
from orchestra.objects.custom.declared import (
    Fields,
    Props,
    Schema,
    api_object,
    boolean,
    choice,
    immutable,
    integer,
    map_of,
    record,
    text,
    timestamp,
)

_NUMBER: Final = r"(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))"
_QUANTITY: Final = f"^{_NUMBER}(([KMGTPE]i)|[numkMGTPE]|([eE]{_NUMBER}))?$"

_DRIVER: Final = text("The driver that takes the snapshot and holds its data.")
_DELETION_POLICY: Final = choice(
    "Whether the content and its data are deleted with the VolumeSnapshot.", "Delete", "Retain"
)
_READY: Final = boolean("Whether a volume can be made from the snapshot.")
_ERROR: Final = record(
    "The latest failure. A success clears it.",
    optional={"message": text("What went wrong."), "time": timestamp("When it happened.")},
)


def _set_once(owner: Schema, *names: str) -> Schema:
    """Returns `owner` with fields that can be neither changed nor removed once they are set."""

    def check_kept(value: Fields, old: Fields) -> Iterator[str]:
        for name in names:
            if name in old and name not in value:
                yield f"{name} cannot be removed"

    fixed = {name: owner.fields[name].checked_on_update(immutable) for name in names}
    return replace(owner, fields={**owner.fields, **fixed}).checked_on_update(check_kept)


def _source(**alternatives: Schema) -> Schema:
    def check_one(source: Fields) -> Iterator[str]:
        if sum(name in source for name in alternatives) != 1:
            yield f"needs exactly one of {' and '.join(alternatives)}"

    source = record("Where the data comes from. Set one field, which is then fixed.", optional=alternatives)
    return _set_once(source.checked(check_one), *alternatives)


def _check_class_name(name: str) -> Iterator[str]:
    if not name:
        yield "cannot be empty: omit it to get the default class"


def _check_snapshot_is_named(reference: Fields) -> Iterator[str]:
    if "name" not in reference or "namespace" not in reference:
        yield "needs a name and a namespace"


SNAPSHOT_CLASS: Final = api_object(
    "A way of taking snapshots: a driver and its settings.",
    required={"driver": _DRIVER, "deletionPolicy": _DELETION_POLICY},
    optional={"parameters": map_of("Settings that are passed to the driver.", text())},
)

SNAPSHOT: Final = api_object(
    "A copy of a volume's data at one moment, from which new claims can be filled.",
    required={
        "spec": record(
            "What to take a snapshot of, and how.",
            required={
                "source": _source(
                    persistentVolumeClaimName=text("A claim in this namespace, for a new snapshot."),
                    volumeSnapshotContentName=text("The VolumeSnapshotContent of an existing snapshot."),
                )
            },
            optional={
                "volumeSnapshotClassName": text(
                    "The VolumeSnapshotClass. Without it, the driver's default class is used."
                ).checked(_check_class_name)
            },
        )
    },
    optional={
        "status": record(
            "The state that the controller has observed.",
            optional={
                "boundVolumeSnapshotContentName": text("The VolumeSnapshotContent that has the data."),
                "creationTime": timestamp("When the data was captured."),
                "readyToUse": _READY,
                "restoreSize": text("The size that a restored volume needs.", pattern=_QUANTITY).having(
                    Props(xKubernetesIntOrString=True)
                ),
                "error": _ERROR,
                "volumeGroupSnapshotName": text("The VolumeGroupSnapshot that it belongs to, if any."),
            },
        )
    },
)

_SNAPSHOT_REFERENCE: Final = record(
    "The VolumeSnapshot that uses this content. It needs a name and a namespace.",
    optional={
        "apiVersion": text("The snapshot's API version."),
        "kind": text("The snapshot's kind."),
        "namespace": text("The snapshot's namespace."),
        "name": text("The snapshot's name."),
        "uid": text("The snapshot's uid, once the two are bound."),
        "resourceVersion": text("The snapshot's resourceVersion at that time."),
        "fieldPath": text("Not used."),
    },
)
_CONTENT_SPEC: Final = record(
    "The data, and the VolumeSnapshot that it belongs to.",
    required={
        "driver": _DRIVER,
        "deletionPolicy": _DELETION_POLICY,
        "source": _source(
            volumeHandle=text("The driver's id of a volume, for a new snapshot."),
            snapshotHandle=text("The driver's id of an existing snapshot."),
        ),
        "volumeSnapshotRef": _SNAPSHOT_REFERENCE.atomic().checked(_check_snapshot_is_named),
    },
    optional={
        "volumeSnapshotClassName": text("The VolumeSnapshotClass that it was taken with."),
        "sourceVolumeMode": text("The volume's mode, Filesystem or Block. Once set, it is fixed."),
    },
)

CONTENT: Final = api_object(
    "The data of a VolumeSnapshot, as a PersistentVolume is that of a claim.",
    required={"spec": _set_once(_CONTENT_SPEC, "sourceVolumeMode")},
    optional={
        "status": record(
            "The state that the driver has reported.",
            optional={
                "snapshotHandle": text("The driver's id of the snapshot."),
                "creationTime": integer("When the data was captured, in nanoseconds since 1970.", bits=64),
                "readyToUse": _READY,
                "restoreSize": integer("The bytes that a restored volume needs.", minimum=0, bits=64),
                "error": _ERROR,
                "volumeGroupSnapshotHandle": text("The driver's id of its group snapshot, if any."),
            },
        )
    },
)

_ONLY_IN_V1: Final = ("metadata", "sourceVolumeMode", "volumeGroupSnapshotHandle", "volumeGroupSnapshotName")


def _v1beta1(schema: Schema) -> Schema:
    """Returns a schema as v1beta1 has it: with fewer fields, and without checks or atomic objects."""
    keywords = copy_of(schema.keywords)
    keywords.ClearField("xKubernetesMapType")
    fields = {name: _v1beta1(each) for name, each in schema.fields.items() if name not in _ONLY_IN_V1}
    return Schema(keywords, fields)


SNAPSHOT_CLASS_V1BETA1: Final = _v1beta1(SNAPSHOT_CLASS)
SNAPSHOT_V1BETA1: Final = _v1beta1(SNAPSHOT)
CONTENT_V1BETA1: Final = _v1beta1(CONTENT)
