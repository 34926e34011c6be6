"""VolumeAttachment: asks a CSI driver to attach a volume to a node."""

from typing import Any

from orchestra.objects import names
from orchestra.objects.docs.csi import CSI_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.field_checks import present
from orchestra.objects.validation.violations import Findings
from orchestra.pb import storage

_METADATA_BYTES_MAX = 256 * 1024
_MESSAGE_BYTES_MAX = 1024


class AttachmentStrategy(Strategy[storage.VolumeAttachment]):
    """The spec cannot change."""

    update_needs_version = True
    status_metadata = ()
    has_generation = False
    unheeded = "Orchestra stores VolumeAttachments, and attaches no volume by them"
    columns = ("NAME", "ATTACHER", "PV", "NODE", "ATTACHED", "AGE")
    docs = CSI_DOCS

    def validate(self, found: Findings, obj: storage.VolumeAttachment) -> None:
        spec = obj.spec
        source = obj.spec.source
        found.check_required("spec.attacher", spec.attacher, names.driver_name)
        found.check("spec.nodeName", spec.nodeName, names.dns_subdomain)
        either = "must specify exactly one of inlineVolumeSpec and persistentVolumeName"
        if not source.HasField("inlineVolumeSpec"):
            if present(found, "spec.source", source.HasField("persistentVolumeName"), either):
                found.check_required(
                    "spec.source.persistentVolumeName", source.persistentVolumeName, names.dns_subdomain
                )
        elif source.HasField("persistentVolumeName"):
            found.forbidden("spec.source", either)
        else:
            _inline_volume(found, source.inlineVolumeSpec, "spec.source.inlineVolumeSpec")

    def validate_update(
        self, found: Findings, new: storage.VolumeAttachment, old: storage.VolumeAttachment
    ) -> None:
        if new.spec != old.spec:
            found.immutable("spec", new.spec)

    def validate_status_update(
        self, found: Findings, new: storage.VolumeAttachment, old: storage.VolumeAttachment
    ) -> None:
        status = new.status
        if (
            sum(len((key + text).encode()) for key, text in status.attachmentMetadata.items())
            > _METADATA_BYTES_MAX
        ):
            found.too_long("status.attachmentMetadata", _METADATA_BYTES_MAX)
        for field, error in (("attachError", status.attachError), ("detachError", status.detachError)):
            if len(error.message.encode()) > _MESSAGE_BYTES_MAX:
                found.too_long(f"status.{field}.message", _MESSAGE_BYTES_MAX)
            found.at_least(f"status.{field}.errorCode", error.errorCode, 0)

    def row(self, obj: storage.VolumeAttachment, now_ns: int) -> list[str]:
        spec = obj.spec
        about = spec.attacher, spec.source.persistentVolumeName, spec.nodeName
        return [obj.metadata.name, *about, str(obj.status.attached).lower(), age(obj.metadata, now_ns)]


def _inline_volume(found: Findings, spec: Any, path: str) -> None:
    from orchestra.objects.validation.storage import validate_access_modes

    validate_access_modes(found, spec.accessModes, f"{path}.accessModes", "")
    present(
        found,
        f"{path}.csi",
        spec.persistentVolumeSource.HasField("csi"),
        "has to be specified in an inline volume",
    )
    for field, value in spec.ListFields():
        if field.name in ("claimRef", "capacity", "nodeAffinity", "storageClassName") and value:
            found.forbidden(f"{path}.{field.name}", "may not be specified in the context of inline volumes")


STRATEGY = AttachmentStrategy()
