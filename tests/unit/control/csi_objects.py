"""Builds the objects of CSI volumes, for the tests of the controllers, the scheduler and the simulation."""

from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.pb import core, storage

DRIVER = "disk.example.com"


def csi_volume(name: str, mode: str = "ReadWriteOnce", handle: str = "") -> storage.PersistentVolume:
    """A volume that is reserved for the claim of the same name."""
    volume = storage.PersistentVolume(metadata={"name": name})
    volume.spec.accessModes.append(mode)
    volume.spec.capacity["storage"].string = "1Gi"
    volume.spec.persistentVolumeSource.csi.driver = DRIVER
    volume.spec.persistentVolumeSource.csi.volumeHandle = handle or name
    volume.spec.claimRef.namespace = "default"
    volume.spec.claimRef.name = name
    return volume


def claim(name: str, mode: str = "ReadWriteOnce", storage_class: str = "") -> storage.PersistentVolumeClaim:
    made = storage.PersistentVolumeClaim(metadata={"namespace": "default", "name": name})
    made.spec.accessModes.append(mode)
    made.spec.storageClassName = storage_class
    made.spec.resources.requests["storage"].string = "1Gi"
    return made


def csi_node(name: str, limit: int | None = None) -> storage.CSINode:
    made = storage.CSINode(metadata={"name": name})
    driver = made.spec.drivers.add(name=DRIVER, nodeID=name)
    if limit is not None:
        driver.allocatable.count = limit
    return made


def use_claims(spec: core.PodSpec, *claims: str) -> None:
    for name in claims:
        spec.volumes.add(name=name).volumeSource.persistentVolumeClaim.claimName = name


def pod(name: str, node: str, *claims: str, is_fenced: bool = False) -> core.Pod:
    made = core.Pod(metadata={"namespace": "default", "name": name})
    if node:
        made.spec.nodeName = node
    made.spec.containers.add(name="main", command=["true"])
    # A pod that tolerates every taint stays on a lost node until the test deletes it.
    made.spec.tolerations.add(operator="Exists")
    use_claims(made.spec, *claims)
    if is_fenced:
        made.metadata.annotations[AT_MOST_ONE] = "true"
    return made
