"""The strategy for VolumeAttachment."""

from orchestra.objects import names
from orchestra.objects.docs.csi import CSI_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import storage

_ATTACHMENT_METADATA_BYTES_MAX = 256 * 1024
_MESSAGE_BYTES_MAX = 1024


class VolumeAttachmentStrategy(Strategy[storage.VolumeAttachment]):
    """The spec is immutable."""

    update_requires_resource_version = True
    metadata_writable_via_status = ()
    has_generation = False
    columns = ("NAME", "ATTACHER", "PV", "NODE", "ATTACHED", "AGE")
    docs = CSI_DOCS

    def validate(self, errors: FieldErrors, obj: storage.VolumeAttachment) -> None:
        spec = obj.spec
        source = obj.spec.source
        errors.check_required("spec.attacher", spec.attacher, names.driver_name)
        errors.check("spec.nodeName", spec.nodeName, names.dns_subdomain)
        exactly_one = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
        if not source.HasField("inlineVolumeSpec"):
            if source.HasField("persistentVolumeName"):
                errors.check_required(
                    "spec.source.persistentVolumeName", source.persistentVolumeName, names.dns_subdomain
                )
            else:
                errors.required("spec.source", exactly_one)
        elif source.HasField("persistentVolumeName"):
            errors.forbidden("spec.source", exactly_one)
        else:
            _validate_inline_volume(errors, source.inlineVolumeSpec, "spec.source.inlineVolumeSpec")

    def validate_update(
        self, errors: FieldErrors, new: storage.VolumeAttachment, old: storage.VolumeAttachment
    ) -> None:
        if new.spec != old.spec:
            errors.immutable("spec", new.spec)

    def validate_status_update(
        self, errors: FieldErrors, new: storage.VolumeAttachment, old: storage.VolumeAttachment
    ) -> None:
        status = new.status
        metadata_bytes = sum(len((key + text).encode()) for key, text in status.attachmentMetadata.items())
        if metadata_bytes > _ATTACHMENT_METADATA_BYTES_MAX:
            errors.too_long("status.attachmentMetadata", _ATTACHMENT_METADATA_BYTES_MAX)
        for field, error in (("attachError", status.attachError), ("detachError", status.detachError)):
            if len(error.message.encode()) > _MESSAGE_BYTES_MAX:
                errors.too_long(f"status.{field}.message", _MESSAGE_BYTES_MAX)
            errors.at_least(f"status.{field}.errorCode", error.errorCode, minimum=0)

    def table_row(self, obj: storage.VolumeAttachment, now_ns: int) -> list[str]:
        spec = obj.spec
        cells = spec.attacher, spec.source.persistentVolumeName, spec.nodeName
        return [obj.metadata.name, *cells, str(obj.status.attached).lower(), age(obj.metadata, now_ns)]


def _validate_inline_volume(errors: FieldErrors, spec: storage.PersistentVolumeSpec, path: str) -> None:
    from orchestra.objects.validation.storage import validate_access_modes

    # With an empty `detail`, the error for a missing access mode is just "Required value".
    validate_access_modes(errors, spec.accessModes, f"{path}.accessModes", detail="")
    if not spec.persistentVolumeSource.HasField("csi"):
        errors.required(f"{path}.csi", "has to be specified in an inline volume")
    for field, value in spec.ListFields():
        if field.name in ("claimRef", "capacity", "nodeAffinity", "storageClassName") and value:
            errors.forbidden(f"{path}.{field.name}", "may not be specified in the context of inline volumes")


STRATEGY = VolumeAttachmentStrategy()
