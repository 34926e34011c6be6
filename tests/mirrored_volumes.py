"""Builds mirrored volumes and their nodes in a given state, for tests without the controller and DRBD."""

from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.pb import core, meta, storage

RESYNCING = "resynchronizing node b (40%)"


def set_state(volume: storage.PersistentVolume, why_degraded: str = "", primary: str = "a") -> None:
    """Puts a volume on the nodes a and b. With `why_degraded`, the peer's copy is out of date."""
    state = drbd.LINKING if why_degraded else drbd.IN_SYNC
    peer = "b" if primary == "a" else "a"
    volumes.set_node(volume, primary)
    drbd.write_mirror(volume, drbd.Mirror(state=state, link=7, peer=peer, is_formatted=True))
    volume.metadata.annotations.pop(drbd.DEGRADED, None)
    if why_degraded:
        volume.metadata.annotations[drbd.DEGRADED] = why_degraded


def mirrored_volume(why_degraded: str = "") -> storage.PersistentVolume:
    """Returns the volume of the claim default/data, with the primary a and the peer b."""
    volume = storage.PersistentVolume()
    volume.metadata.name = "pvc-1"
    volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    volumes.set_home(volume, volumes.VOLUMES_FOLDER)
    volume.spec.capacity["storage"].string = "1Gi"
    volume.spec.accessModes.append("ReadWriteOnce")
    volume.spec.storageClassName = volumes.MIRRORED_CLASS
    volume.spec.claimRef.namespace = "default"
    volume.spec.claimRef.name = "data"
    set_state(volume, why_degraded)
    return volume


def supporting_node(name: str, *, is_ready: bool = True) -> core.Node:
    node = core.Node(metadata=meta.ObjectMeta(name=name))
    node.status.conditions.add(type="Ready", status=str(is_ready))
    node.status.conditions.add(type=volumes.MIRRORS_SUPPORTED, status="True")
    return node


def mount_claim(pod: core.Pod) -> None:
    pod.spec.volumes.add(name="data").volumeSource.persistentVolumeClaim.claimName = "data"
