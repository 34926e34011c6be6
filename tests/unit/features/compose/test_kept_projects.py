"""A Compose project finds its data in the cluster that follows an uninstallation."""

from orchestra.features.compose.hosts import follow_renamed_node
from orchestra.hosts.fleet.kept.data_objects import DataObject, data_objects_for
from orchestra.objects import volumes
from orchestra.pb import storage
from tests.unit.features.compose.conversion.converting import node, run, service


def reinstall(converted, former_node, new_node):
    """Returns the objects that the next cluster has, if each claim's volume was kept."""
    data_objects = [each for each in converted.stored if isinstance(each, DataObject)]
    kept = []
    for claim in data_objects:
        if isinstance(claim, storage.PersistentVolumeClaim):
            volume = storage.PersistentVolume()
            volume.metadata.name = claim.spec.volumeName = f"pvc-{len(kept)}"
            volume.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
            volume.spec.persistentVolumeSource.local.path = f"volumes/{volume.metadata.name}/data"
            volumes.set_node(volume, former_node)
            claim.metadata.uid = "of the former cluster"
            claim.metadata.annotations[volumes.SELECTED_NODE] = former_node
            kept.append(volume)
    assert data_objects_for([], data_objects) == []
    objects = data_objects_for(kept, data_objects)
    follow_renamed_node(objects, kept[0], new_node)
    assert not any(
        each.metadata.uid or volumes.SELECTED_NODE in each.metadata.annotations for each in objects
    )
    return objects


def test_a_renamed_volume_and_a_bind_mount_stay_where_they_were():
    first = run(
        service("volumes: [old:/db, ./data:/data]", "volumes: {old: {}}"),
        nodes=[node("n1")],
        local_nodes=frozenset(["n1"]),
    )
    # The file is now applied from another computer, and the machine has another name.
    renamed = service("volumes: [new:/db, ./data:/data]", "volumes: {new: {name: shop_old}}")
    again = run(renamed, after=reinstall(first, "n1", "n2"))
    assert again.mounts("app") == first.mounts("app") != run(renamed).mounts("app")
    assert again.nodes("app") == ["n2"]
