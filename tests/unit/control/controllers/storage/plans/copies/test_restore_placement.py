"""Which nodes get the volumes of a backup."""

from orchestra.control.controllers.storage.plans.copies.restore_placement import new_nodes
from orchestra.objects import volumes
from orchestra.pb import core, storage
from tests.mirrored_volumes import mirrored_volume, supporting_node


def volume(claim, node):
    made = storage.PersistentVolume(metadata={"name": claim}, spec={"claimRef": {"name": claim}})
    made.metadata.annotations[volumes.PROVISIONED_BY] = volumes.PROVISIONER
    made.spec.persistentVolumeSource.local.path = f"volumes/{claim}/data"
    volumes.set_node(made, node)
    return made


def node(name, ready="True", **spec):
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    return core.Node(metadata={"name": name, "labels": {"name": name}}, spec=spec, status=status)


def pod(claim, **spec):
    source = {"persistentVolumeClaim": {"claimName": claim}}
    return core.Pod(spec={"volumes": [{"volumeSource": source}], "nodeName": "gone", **spec})


def test_a_node_that_exists_keeps_its_volumes_and_the_others_spread():
    lost = [volume("a", "n1"), volume("b", "old1"), volume("c", "old1"), volume("d", "old2")]
    assert new_nodes(lost, [node("n1"), node("n2"), node("n3")], []) == {
        "n1": "n1",
        "old1": "n2",
        "old2": "n3",
    }


def test_volumes_go_only_where_their_pods_can_run():
    tainted = node("n3", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    nodes, lost = (
        [node("n1", "False"), node("n2", unschedulable=True), tainted, node("n4")],
        [volume("a", "old")],
    )
    assert new_nodes(lost, nodes, [pod("a")]) == {"old": "n4"}
    assert new_nodes(lost, nodes, [pod("a", nodeSelector={"name": "n3"})]) == {"old": ""}
    assert new_nodes(lost, nodes, [pod("a", tolerations=[{"operator": "Exists"}])]) == {"old": "n3"}


def test_a_mirrored_volume_goes_to_a_node_that_supports_it():
    assert new_nodes([mirrored_volume()], [node("n1"), supporting_node("n2")], []) == {"a": "n2"}
    assert new_nodes([mirrored_volume()], [node("n1")], []) == {"a": "n1"}
