"""The size and the use of a volume, as /stats/summary and `kubelet_volume_stats_*` report them."""

from typing import Final, NamedTuple

from orchestra.pb import core, storage

# The kubelet's volume plugins, by the field of a volume's source.
PLUGINS: Final = {
    "configMap": "kubernetes.io/configmap",
    "downwardAPI": "kubernetes.io/downward-api",
    "emptyDir": "kubernetes.io/empty-dir",
    "hostPath": "kubernetes.io/host-path",
    "image": "kubernetes.io/image",
    "local": "kubernetes.io/local-volume",
    "nfs": "kubernetes.io/nfs",
    "projected": "kubernetes.io/projected",
    "secret": "kubernetes.io/secret",
}


def plugin_of(volume: core.Volume, bound: "storage.PersistentVolume | None" = None) -> str:
    """Returns the name of the kubelet's plugin for a pod's volume, or "" if it is unknown.

    `bound` is the PersistentVolume of the volume's claim, if it has one.
    """
    source = volume.volumeSource if bound is None else bound.spec.persistentVolumeSource
    if source.HasField("csi"):
        return f"kubernetes.io/csi:{source.csi.driver}"
    return next((PLUGINS.get(field.name, "") for field, _ in source.ListFields()), "")


class VolumeStats(NamedTuple):
    """The measurements of one volume. None means that a value is unknown."""

    capacity_bytes: int | None = None
    available_bytes: int | None = None
    used_bytes: int | None = None
    inodes: int | None = None
    inodes_free: int | None = None
    inodes_used: int | None = None

    def within(self, size_bytes: int) -> "VolumeStats":
        """Takes the stats of a folder and its disk, and returns those of a volume of the given size in it.

        The volume is full when it has reached its size, even if no quota enforces that, or when the disk is.
        """
        capacity = min(size_bytes, self.capacity_bytes or size_bytes)
        available = min(max(0, capacity - (self.used_bytes or 0)), self.available_bytes or 0)
        return self._replace(capacity_bytes=capacity, available_bytes=available)
