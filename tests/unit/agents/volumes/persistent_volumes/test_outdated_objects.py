"""A node never acts on an older object of a volume than it has seen before."""

from orchestra.objects.volumes.versions import advance
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import storage
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog


def volume(changes: int, uid: str = "u") -> storage.PersistentVolume:
    made = storage.PersistentVolume(metadata={"name": "v", "uid": uid})
    for _ in range(changes):
        advance(made)
    return made


def listing(listed: storage.PersistentVolume) -> VolumeCatalog:
    catalog = VolumeCatalog()
    catalog.start_list()
    catalog.handle(wire.Orders(orders=[{"object": {"persistent_volume": listed}}], synced=True))
    return catalog


def restarted(*, saved: storage.PersistentVolume, known: storage.PersistentVolume) -> VolumeCatalog:
    catalog = VolumeCatalog()
    catalog.last_known["v"] = known
    catalog.load(listing(saved).dump())
    return catalog


def test_the_object_of_a_restored_store_stays_outdated_while_the_node_reconnects():
    catalog = listing(volume(1))
    catalog.last_known["v"] = volume(2)
    assert catalog.is_outdated("v")
    catalog.start_list()
    assert catalog.is_outdated("v")


def test_a_restarted_agent_uses_the_newer_of_its_two_saved_objects():
    assert restarted(saved=volume(1), known=volume(2)).volumes == {"v": volume(2)}
    assert restarted(saved=volume(2), known=volume(1)).volumes == {"v": volume(2)}


def test_another_volume_of_the_same_name_does_not_replace_the_saved_one():
    assert restarted(saved=volume(1), known=volume(2, uid="other")).volumes == {"v": volume(1)}
