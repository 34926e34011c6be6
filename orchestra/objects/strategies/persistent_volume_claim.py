"""The strategy for PersistentVolumeClaim."""

from collections.abc import Iterator, Sequence

from orchestra.base.errors import BadRequest, Violation
from orchestra.objects.copying import copy_field
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import POD
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.storage import (
    access_modes_text,
    describe_phase,
    phase_or_terminating,
    storage_size_text,
)
from orchestra.objects.strategies.strategy import RelatedQuery, Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.volumes import (
    CLASS_ANNOTATION,
    INHERITED,
    LINK_PREFIX,
    MOVED_TO_CLASS,
    claim_names,
    storage_bytes,
    storage_class_name_of,
)
from orchestra.pb import core, storage

DOCS = {
    "PersistentVolumeClaim": {
        "": "A request for storage, which pods name in their volumes.",
        "spec": "The requested storage.",
        "status": "The bound volume.",
    },
    "PersistentVolumeClaimStatus": {
        "": "The bound volume.",
        "accessModes": "How the volume can be mounted.",
        "allocatedResources": "The size that a volume is being expanded to.",
        "capacity": "The volume's size.",
        "conditions": "Unused, Resizing, FileSystemResizePending and others.",
        "phase": "Pending, Bound, or Lost if the volume is gone.",
    },
}
_UNSET = "<unset>"
_RESIZE_STATES = (
    "ControllerResizeInProgress", "ControllerResizeInfeasible", "NodeResizeInProgress",
    "NodeResizeInfeasible", "NodeResizePending",
)  # fmt: skip
_IMMUTABLE = (
    "spec is immutable after creation except resources.requests and volumeAttributesClassName "
    "for bound claims"
)


class PersistentVolumeClaimStrategy(Strategy[storage.PersistentVolumeClaim]):
    """Behaves like Kubernetes' ValidatePersistentVolumeClaim and ValidatePersistentVolumeClaimUpdate."""

    has_generation = False
    columns = (
        "NAME", "STATUS", "VOLUME", "CAPACITY", "ACCESS MODES", "STORAGECLASS", "VOLUMEATTRIBUTESCLASS", "AGE"
    )  # fmt: skip
    wide_columns = ("VOLUMEMODE",)
    docs = DOCS

    def set_defaults(self, obj: storage.PersistentVolumeClaim) -> None:
        set_if_empty(obj.spec, "volumeMode", "Filesystem")
        _copy_data_source(obj.spec)

    def prepare_create(self, obj: storage.PersistentVolumeClaim, now_ns: int) -> None:
        obj.status.phase = "Pending"

    def prepare_update(
        self, new: storage.PersistentVolumeClaim, old: storage.PersistentVolumeClaim, now_ns: int
    ) -> None:
        """Keeps volumeName and storageClassName if the update omits them, as the control plane may set them.

        An update that omits a non-empty value is rejected by `validate_before_defaults` instead.
        """
        for field in ("volumeName", "storageClassName"):
            if old.spec.HasField(field) and not new.spec.HasField(field):
                setattr(new.spec, field, getattr(old.spec, field))

    def validate_before_defaults(
        self,
        errors: FieldErrors,
        obj: storage.PersistentVolumeClaim,
        old: storage.PersistentVolumeClaim | None,
    ) -> None:
        errors.not_empty_if_set(path="spec", message=obj.spec, field="volumeMode")
        for field in ("volumeName", "storageClassName"):
            if old is not None and getattr(old.spec, field) and not obj.spec.HasField(field):
                why = f"{_IMMUTABLE}: repeat the value {getattr(old.spec, field)}"
                errors.with_kubernetes_path(f"spec.{field}", "spec").forbidden(f"spec.{field}", why)

    def validate(self, errors: FieldErrors, obj: storage.PersistentVolumeClaim) -> None:
        from orchestra.objects.validation.storage import validate_claim_spec
        from orchestra.objects.volumes.pauses import MAX_PAUSE, max_pause_seconds

        validate_claim_spec(errors, obj.spec, "spec")
        # A Compose volume sets the limit with a label.
        for field, settings in (("labels", obj.metadata.labels), ("annotations", obj.metadata.annotations)):
            try:
                max_pause_seconds(settings)
            except BadRequest:
                path = f"metadata.{field}[{MAX_PAUSE}]"
                errors.invalid(path, settings[MAX_PAUSE], "must be a duration, such as 30s")

    def validate_update(
        self, errors: FieldErrors, new: storage.PersistentVolumeClaim, old: storage.PersistentVolumeClaim
    ) -> None:
        """Checks that the spec is unchanged, with a few exceptions.

        volumeName and storageClassName can be set once. A bound claim can change its requested size and its
        volumeAttributesClassName.
        """
        # The new spec with the allowed changes undone. It must equal the old spec.
        reverted = core.PersistentVolumeClaimSpec()
        reverted.CopyFrom(new.spec)
        for field in ("volumeName", "storageClassName"):
            if not old.spec.HasField(field):
                reverted.ClearField(field)
        if old.spec.HasField("volumeName") and not old.spec.volumeName:
            reverted.volumeName = ""
        if (
            old.spec.storageClassName
            and new.metadata.annotations.get(MOVED_TO_CLASS) == new.spec.storageClassName
        ):
            # The admission plugin ClaimClass checks that the volume has this class.
            reverted.storageClassName = old.spec.storageClassName
        if old.spec.volumeName.startswith(LINK_PREFIX) and INHERITED in new.metadata.annotations:
            # The admission plugin ClaimClass checks that the volume names this claim, and has this class.
            reverted.volumeName = old.spec.volumeName
            copy_field("storageClassName", reverted, old.spec)
        if old.status.phase == "Bound":
            reverted.ClearField("volumeAttributesClassName")
            if old.spec.HasField("volumeAttributesClassName"):
                reverted.volumeAttributesClassName = old.spec.volumeAttributesClassName
            if "storage" in reverted.resources.requests:
                reverted.resources.requests["storage"].CopyFrom(old.spec.resources.requests["storage"])
        if reverted != old.spec:
            errors.forbidden("spec", _IMMUTABLE)
        new_class = new.metadata.annotations.get(CLASS_ANNOTATION, "")
        old_class = old.metadata.annotations.get(CLASS_ANNOTATION, "")
        # The deprecated annotation may only be removed, and only if storageClassName takes over its value.
        if new_class != old_class and (new_class or new.spec.storageClassName != old_class):
            errors.immutable(f"metadata.annotations[{CLASS_ANNOTATION}]", new_class)
        new_bytes = storage_bytes(new.spec.resources.requests)
        old_bytes = storage_bytes(old.spec.resources.requests)
        if new_bytes < old_bytes and new_bytes <= storage_bytes(old.status.capacity):
            errors.forbidden("spec.resources.requests.storage", "field can not be less than status.capacity")
        has_lost_class = old.spec.volumeAttributesClassName and not new.spec.volumeAttributesClassName
        if has_lost_class and old.status.HasField("currentVolumeAttributesClassName"):
            value = "empty string" if new.spec.HasField("volumeAttributesClassName") else "nil"
            why = f"update to {value} is forbidden when status.currentVolumeAttributesClassName is not nil"
            errors.forbidden("spec.volumeAttributesClassName", why)

    def validate_status_update(
        self, errors: FieldErrors, new: storage.PersistentVolumeClaim, old: storage.PersistentVolumeClaim
    ) -> None:
        for field in ("capacity", "allocatedResources"):
            for name, quantity in sorted(getattr(new.status, field).items()):
                errors.quantity(f"status.{field}[{name}]", quantity.string)
        for _, state in sorted(new.status.allocatedResourceStatuses.items()):
            errors.one_of("status.allocatedResourceStatuses", state, _RESIZE_STATES)

    def warnings(self, obj: storage.PersistentVolumeClaim) -> Iterator[Violation]:
        from orchestra.objects.validation.pod.warnings import fractional_byte_warnings
        from orchestra.objects.validation.storage import class_annotation_warnings

        yield from class_annotation_warnings(obj.metadata)
        yield from fractional_byte_warnings(obj.spec.resources, "spec.resources")

    def table_row(self, obj: storage.PersistentVolumeClaim, now_ns: int) -> list[str]:
        spec = obj.spec
        return [
            obj.metadata.name,
            phase_or_terminating(obj),
            spec.volumeName,
            storage_size_text(obj.status.capacity) if spec.volumeName else "",
            access_modes_text(obj.status.accessModes) if spec.volumeName else "",
            storage_class_name_of(obj),
            spec.volumeAttributesClassName if spec.HasField("volumeAttributesClassName") else _UNSET,
            age(obj.metadata, now_ns),
            spec.volumeMode or _UNSET,
        ]

    def related_queries(self, obj: storage.PersistentVolumeClaim) -> RelatedQuery:
        """Returns the query for the pods of the claim's namespace."""
        return RelatedQuery(POD, obj.metadata.namespace)

    def describe(
        self, out: Description, obj: storage.PersistentVolumeClaim, related: Sequence[core.Pod]
    ) -> None:
        from orchestra.objects.printers.fields import describe_message

        spec = obj.spec
        out.name_and_namespace(obj.metadata)
        out.field("StorageClass", storage_class_name_of(obj))
        describe_phase(out, obj)
        out.field("Volume", spec.volumeName)
        out.labels("Labels", obj.metadata.labels)
        out.annotations(obj.metadata.annotations)
        out.field("Finalizers", f"[{' '.join(obj.metadata.finalizers)}]")
        out.field("Capacity", storage_size_text(obj.status.capacity) if spec.volumeName else "")
        out.field("Access Modes", access_modes_text(obj.status.accessModes) if spec.volumeName else "")
        out.field("VolumeMode", spec.volumeMode)
        if spec.dataSource.name:
            out.line("DataSource:")
            describe_message(out, spec.dataSource, level=1)
        if spec.dataSourceRef.name:
            out.line("DataSourceRef:")
            describe_message(out, spec.dataSourceRef, level=1)
        out.values(
            "Used By", sorted(pod.metadata.name for pod in related if obj.metadata.name in claim_names(pod))
        )
        if obj.status.conditions:
            out.line("Conditions:")
            out.table(
                ("Type", "Status", "Reason", "Message"),
                (
                    (f"{condition.type} ", f"{condition.status} ", condition.reason, condition.message)
                    for condition in obj.status.conditions
                ),
            )


def _copy_data_source(spec: core.PersistentVolumeClaimSpec) -> None:
    """Fills in dataSource from dataSourceRef or the reverse. They are two forms of the same reference."""
    has_data_source = spec.HasField("dataSource")
    if has_data_source != spec.HasField("dataSourceRef") and not spec.dataSourceRef.namespace:
        target, source = (
            (spec.dataSourceRef, spec.dataSource)
            if has_data_source
            else (spec.dataSource, spec.dataSourceRef)
        )
        for field in ("apiGroup", "kind", "name"):
            copy_field(field, target, source)


STRATEGY = PersistentVolumeClaimStrategy()
