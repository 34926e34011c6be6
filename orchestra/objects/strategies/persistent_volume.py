"""The strategy for PersistentVolume."""

from collections.abc import Iterator, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.defaults import set_if_empty, set_source_defaults
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.printers.storage import (
    access_modes_text,
    describe_phase,
    phase_or_terminating,
    storage_size_text,
)
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import time_from_ns
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.volumes import home_of, link_source, move_home, node_of, storage_class_name_of
from orchestra.objects.volumes.versions import version_of
from orchestra.pb import storage

DOCS = {
    "PersistentVolume": {
        "": "Storage with a lifetime independent of pods.",
        "spec": "The volume's size, location and claim.",
        "status": "Whether the volume is available, bound or released.",
    },
    "PersistentVolumeSpec": {
        "": "The volume's size, location and claim.",
        "accessModes": "How the volume can be mounted: ReadWriteOnce, ReadOnlyMany, ReadWriteMany, "
        "ReadWriteOncePod.",
        "capacity": "The volume's size, under the key `storage`.",
        "claimRef": "The claim that the volume is bound to. It stays set after the claim is deleted.",
        "csi": "A volume of a CSI driver.",
        "hostPath": "A directory of the node, for tests on a single node.",
        "local": "A disk or directory of one node. Requires nodeAffinity.",
        "mountOptions": "Mount options, such as ro or soft.",
        "nfs": "A directory exported by an NFS server.",
        "nodeAffinity": "The nodes that can access the volume.",
        "persistentVolumeReclaimPolicy": "What happens to the volume when its claim is deleted: Retain "
        "(the default for volumes created by hand), Delete or Recycle. Only Delete erases data, and only "
        "for dynamically provisioned volumes.",
        "storageClassName": "The volume's storage class. Only claims of this class are bound to it.",
        "volumeAttributesClassName": "The class of the volume's attributes.",
        "volumeMode": "Filesystem (the default) or Block.",
    },
    "PersistentVolumeStatus": {
        "": "Whether the volume is available, bound or released.",
        "lastPhaseTransitionTime": "When the phase last changed.",
        "message": "A human-readable description of the state.",
        "phase": "Pending, Available, Bound, Released or Failed.",
        "reason": "The reason for a failure, as a machine-readable word in CamelCase.",
    },
}
_UNSET = "<unset>"
_MOUNT_OPTIONS = "volume.beta.kubernetes.io/mount-options"
# The types of volume that Orchestra's nodes can mount. Others, such as iscsi, are accepted with a warning.
_MOUNTABLE_TYPES = ("csi", "hostPath", "local", "nfs")


class PersistentVolumeStrategy(Strategy[storage.PersistentVolume]):
    """Behaves like Kubernetes' ValidatePersistentVolume and ValidatePersistentVolumeUpdate."""

    has_generation = False
    columns = (
        "NAME", "CAPACITY", "ACCESS MODES", "RECLAIM POLICY", "STATUS", "CLAIM", "STORAGECLASS",
        "VOLUMEATTRIBUTESCLASS", "REASON", "AGE",
    )  # fmt: skip
    wide_columns = ("VOLUMEMODE",)
    docs = DOCS

    def set_defaults(self, obj: storage.PersistentVolume) -> None:
        set_if_empty(obj.spec, "persistentVolumeReclaimPolicy", "Retain")
        set_if_empty(obj.spec, "volumeMode", "Filesystem")
        set_source_defaults(obj.spec.persistentVolumeSource)

    def prepare_create(self, obj: storage.PersistentVolume, now_ns: int) -> None:
        obj.status.phase = "Pending"
        obj.status.lastPhaseTransitionTime.CopyFrom(time_from_ns(now_ns))

    def prepare_status_update(self, new: storage.PersistentVolume, old: storage.PersistentVolume) -> None:
        if new.status.phase == old.status.phase and not new.status.HasField("lastPhaseTransitionTime"):
            copy_field("lastPhaseTransitionTime", target=new.status, source=old.status)

    def validate_before_defaults(
        self, errors: FieldErrors, obj: storage.PersistentVolume, old: storage.PersistentVolume | None
    ) -> None:
        errors.not_empty_if_set("spec", obj.spec, "volumeMode")

    def validate(self, errors: FieldErrors, obj: storage.PersistentVolume) -> None:
        from orchestra.objects.validation.pod.affinity import validate_node_selector
        from orchestra.objects.validation.storage import (
            VOLUME_MODES,
            validate_access_modes,
            validate_class_name,
            validate_positive,
        )

        spec = obj.spec
        validate_access_modes(errors, spec.accessModes, "spec.accessModes", detail="")
        if not spec.capacity:
            errors.required("spec.capacity")
        elif list(spec.capacity) != ["storage"]:
            errors.not_supported("spec.capacity", ", ".join(sorted(spec.capacity)), ("storage",))
        for name, quantity in sorted(spec.capacity.items()):
            validate_positive(errors, f"spec.capacity[{name}]", quantity.string)
        errors.one_of(
            "spec.persistentVolumeReclaimPolicy",
            spec.persistentVolumeReclaimPolicy,
            ("Delete", "Recycle", "Retain"),
        )
        errors.one_of("spec.volumeMode", spec.volumeMode, VOLUME_MODES)
        validate_class_name(errors, "spec.storageClassName", spec.storageClassName)
        if spec.HasField("nodeAffinity"):
            if spec.nodeAffinity.HasField("required"):
                validate_node_selector(errors, spec.nodeAffinity.required, "spec.nodeAffinity.required")
            else:
                errors.required("spec.nodeAffinity.required", "must specify required node constraints")
        _validate_source(errors, spec)
        if spec.HasField("volumeAttributesClassName"):
            errors.check_required(
                "spec.volumeAttributesClassName",
                spec.volumeAttributesClassName,
                names.dns_subdomain,
                detail="an empty string is disallowed",
            )
            if not spec.persistentVolumeSource.HasField("csi"):
                errors.required("spec.csi", "has to be specified when using volumeAttributesClassName")

    def validate_update(
        self, errors: FieldErrors, new: storage.PersistentVolume, old: storage.PersistentVolume
    ) -> None:
        # The source is immutable, except that a CSI volume may gain a controllerExpandSecretRef.
        new_source = storage.PersistentVolumeSource()
        old_source = old.spec.persistentVolumeSource
        new_source.CopyFrom(new.spec.persistentVolumeSource)
        if old_source.HasField("csi") and not old_source.csi.HasField("controllerExpandSecretRef"):
            new_source.csi.ClearField("controllerExpandSecretRef")
        # A move to another class changes the folder of a provisioned volume, with a new generation of data.
        if node_of(old) and node_of(new) and version_of(new).generation > version_of(old).generation:
            moved = copy_of(old)
            move_home(moved, home_of(new).rpartition("/")[0])
            old_source = moved.spec.persistentVolumeSource
        if new_source != old_source:
            errors.forbidden(
                "spec.persistentvolumesource", "spec.persistentvolumesource is immutable after creation"
            )
        if new.spec.volumeMode != old.spec.volumeMode:
            errors.with_kubernetes_path("spec.volumeMode", "volumeMode").immutable(
                "spec.volumeMode", new.spec.volumeMode
            )
        # Unlike Kubernetes, Orchestra itself provisions volumes on a node's disk, and can move them to
        # another node, which changes their nodeAffinity and that of their links.
        may_move = (node_of(old) and node_of(new)) or link_source(old)
        if (
            old.spec.HasField("nodeAffinity")
            and new.spec.nodeAffinity != old.spec.nodeAffinity
            and not may_move
        ):
            why = "field is immutable, except for updating from beta label to GA"
            errors.with_kubernetes_path("spec.nodeAffinity", "nodeAffinity").invalid(
                "spec.nodeAffinity", new.spec.nodeAffinity, why
            )
        if old.spec.volumeAttributesClassName and not new.spec.HasField("volumeAttributesClassName"):
            why = "update from non-nil value to nil is forbidden"
            errors.forbidden("spec.volumeAttributesClassName", why)

    def warnings(self, obj: storage.PersistentVolume) -> Iterator[Violation]:
        from orchestra.objects.validation.deprecations import (
            node_selector_warnings,
            unavailable_volume_warning,
        )
        from orchestra.objects.validation.storage import class_annotation_warnings

        yield from class_annotation_warnings(obj.metadata)
        if _MOUNT_OPTIONS in obj.metadata.annotations:
            message = 'deprecated since v1.31; use "mountOptions" attribute instead'
            yield Violation(f"metadata.annotations[{_MOUNT_OPTIONS}]", message)
        yield from node_selector_warnings(obj.spec.nodeAffinity.required, "spec.nodeAffinity.required")
        for field, _ in obj.spec.persistentVolumeSource.ListFields():
            if field.name not in _MOUNTABLE_TYPES:
                yield unavailable_volume_warning("spec", field.name)
        if obj.spec.persistentVolumeReclaimPolicy == "Recycle":
            path = "spec.persistentVolumeReclaimPolicy"
            advice = "Instead, the recommended approach is to use dynamic provisioning."
            yield Violation(path, f"The Recycle reclaim policy is deprecated. {advice}")
            yield Violation(path, "Recycle keeps the data, as Retain does")

    def table_row(self, obj: storage.PersistentVolume, now_ns: int) -> list[str]:
        spec = obj.spec
        return [
            obj.metadata.name,
            storage_size_text(spec.capacity),
            access_modes_text(spec.accessModes),
            spec.persistentVolumeReclaimPolicy,
            phase_or_terminating(obj),
            _claim_text(spec),
            storage_class_name_of(obj),
            spec.volumeAttributesClassName if spec.HasField("volumeAttributesClassName") else _UNSET,
            obj.status.reason,
            age(obj.metadata, now_ns),
            spec.volumeMode or _UNSET,
        ]

    def describe(self, out: Description, obj: storage.PersistentVolume, related: Sequence[ApiObject]) -> None:
        from orchestra.objects.printers.fields import describe_message

        spec = obj.spec
        out.metadata(obj.metadata)
        out.field("Finalizers", f"[{' '.join(obj.metadata.finalizers)}]")
        out.field("StorageClass", storage_class_name_of(obj))
        describe_phase(out, obj)
        out.field("Claim", _claim_text(spec))
        out.field("Reclaim Policy", spec.persistentVolumeReclaimPolicy)
        out.field("Access Modes", access_modes_text(spec.accessModes))
        out.field("VolumeMode", spec.volumeMode)
        out.field("Capacity", storage_size_text(spec.capacity))
        _describe_node_affinity(out, spec)
        out.field("Message", obj.status.message)
        out.line("Source:")
        for field, source in spec.persistentVolumeSource.ListFields():
            out.field("Type", field.name[:1].upper() + field.name[1:], level=1)
            describe_message(out, source, level=1)


def _claim_text(spec: storage.PersistentVolumeSpec) -> str:
    return f"{spec.claimRef.namespace}/{spec.claimRef.name}" if spec.HasField("claimRef") else ""


def _validate_source(errors: FieldErrors, spec: storage.PersistentVolumeSpec) -> None:
    from orchestra.objects.validation.volume_sources import validate_source

    source = spec.persistentVolumeSource
    volume_type = validate_source(errors, source, path="spec")
    if volume_type == "csi":
        errors.require_fields("spec.csi", source.csi, "volumeHandle")
    if source.HasField("local") and not spec.nodeAffinity.required.nodeSelectorTerms:
        errors.required("spec.nodeAffinity", "Local volume requires node affinity")
    if spec.persistentVolumeReclaimPolicy == "Recycle" and source.hostPath.path == "/":
        errors.forbidden(
            "spec.persistentVolumeReclaimPolicy", "may not be 'recycle' for a hostPath mount of '/'"
        )


def _describe_node_affinity(out: Description, spec: storage.PersistentVolumeSpec) -> None:
    terms = spec.nodeAffinity.required.nodeSelectorTerms
    out.line("Node Affinity:" + ("" if terms else "\t<none>"))
    if terms:
        out.line("Required Terms:", level=1)
    for index, term in enumerate(terms):
        requirements = [
            f"{each.key} {each.operator.lower()}" + (f" [{', '.join(each.values)}]" if each.values else "")
            for each in (*term.matchExpressions, *term.matchFields)
        ]
        out.values(f"Term {index}", requirements, level=2)


STRATEGY = PersistentVolumeStrategy()
