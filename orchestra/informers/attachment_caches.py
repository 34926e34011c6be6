"""The informers of `FolderCaches` and those of VolumeAttachments and CSINodes, indexed by CSI volume."""

from typing import TYPE_CHECKING

from orchestra.informers.folder_caches import FolderCaches
from orchestra.objects.kinds import CSI_NODE, VOLUME_ATTACHMENT
from orchestra.objects.volumes import csi
from orchestra.pb import storage

if TYPE_CHECKING:
    from orchestra.informers import Informers

_BY_UNIQUE_NAME = "csi-volume"
# Has only the attachments without the annotation ATTACHED_VOLUME, which other programs have created.
_BY_PERSISTENT_VOLUME = "persistent-volume"


class AttachmentCaches(FolderCaches):
    """Looks up the PersistentVolumes and the VolumeAttachments of a CSI volume."""

    def __init__(self, informers: "Informers") -> None:
        super().__init__(informers)
        self.attachments = informers.of(VOLUME_ATTACHMENT)
        self.csi_nodes = informers.of(CSI_NODE)
        self.volumes.add_index(_BY_UNIQUE_NAME, lambda volume: _unless_empty(csi.unique_name_of(volume)))
        self.attachments.add_index(_BY_UNIQUE_NAME, lambda each: _unless_empty(_annotated_name(each)))
        self.attachments.add_index(
            _BY_PERSISTENT_VOLUME,
            lambda each: [] if _annotated_name(each) else [each.spec.source.persistentVolumeName],
        )

    def volumes_named(self, unique_name: str) -> list[storage.PersistentVolume]:
        """The PersistentVolumes that refer to a CSI volume."""
        return self.volumes.by_index(_BY_UNIQUE_NAME, unique_name)

    def attachments_of(self, unique_name: str) -> list[storage.VolumeAttachment]:
        """The attachments of a CSI volume, to any node."""
        found = self.attachments.by_index(_BY_UNIQUE_NAME, unique_name)
        for volume in self.volumes_named(unique_name):
            found += self.attachments.by_index(_BY_PERSISTENT_VOLUME, volume.metadata.name)
        return found

    def unique_name_of(self, attachment: storage.VolumeAttachment) -> str:
        """The unique name of an attachment's volume, or "" if it is unknown."""
        if name := _annotated_name(attachment):
            return name
        volume = self.volumes.get("", attachment.spec.source.persistentVolumeName)
        return "" if volume is None else csi.unique_name_of(volume)


def _annotated_name(attachment: storage.VolumeAttachment) -> str:
    return attachment.metadata.annotations.get(csi.ATTACHED_VOLUME, "")


def _unless_empty(name: str) -> list[str]:
    return [name] if name else []
