"""Which nodes get the data of a backup."""

from orchestra.control.controllers.storage.plans.data_placement import NodeData, new_nodes
from orchestra.objects.exposure.nodes import PUBLIC_ADDRESS_LABEL
from orchestra.objects.pods.placement import HOSTNAME_LABEL
from orchestra.pb import core
from tests.mirrored_volumes import supporting_node


def volume(claim, node="old"):
    return NodeData("", node, claim)


def node(name, ready="True", public="none", **spec):
    status = {"conditions": [{"type": "Ready", "status": ready}]}
    labels = {HOSTNAME_LABEL: name, PUBLIC_ADDRESS_LABEL: public, "name": name}
    return core.Node(metadata={"name": name, "labels": labels}, spec=spec, status=status)


def pod(*names, **spec):
    sources = [
        {"hostPath": {"path": each}} if "/" in each else {"persistentVolumeClaim": {"claimName": each}}
        for each in names
    ]
    return core.Pod(spec={"volumes": [{"volumeSource": each} for each in sources], "nodeName": "old", **spec})


def chosen(data, *arguments, **options):
    found = new_nodes(data, *arguments, **options)
    return [found[each] for each in data]


def test_a_node_that_exists_keeps_its_volumes_and_the_others_spread():
    data = [volume("a", "n1"), volume("b", "old1"), volume("c", "old1"), volume("d", "old2")]
    assert chosen(data, [node("n1"), node("n2"), node("n3")], []) == ["n1", "n2", "n2", "n3"]


def test_volumes_go_only_where_their_pods_can_run():
    tainted = node("n3", taints=[{"key": "gpu", "effect": "NoSchedule"}])
    nodes = [node("n1", "False"), node("n2", unschedulable=True), tainted, node("n4")]
    lost = [volume("a")]
    assert chosen(lost, nodes, [pod("a")]) == ["n4"]
    assert chosen(lost, nodes, [pod("a", nodeSelector={"name": "n3"})]) == [""]
    assert chosen(lost, nodes, [pod("a", tolerations=[{"operator": "Exists"}])]) == ["n3"]
    assert chosen(lost, nodes, [pod("a", nodeSelector={HOSTNAME_LABEL: "old"})]) == ["n4"]


def test_data_that_pods_link_stays_together_and_an_unfit_pod_blocks_only_its_own():
    data = [volume("a"), NodeData("", "old", path="/srv/conf"), volume("b"), volume("c")]
    pods = [
        pod("a", "/srv/conf/a.ini"),
        pod("/srv/conf", "b", nodeSelector={"name": "n2"}),
        pod("c", nodeSelector={"name": "none"}),
    ]
    assert chosen(data, [node("n1"), node("n2")], pods) == ["n2", "n2", "n2", ""]


def test_the_rest_joins_what_an_earlier_restore_has_placed():
    nodes = [node("n1"), node("n2")]
    folder = NodeData("", "n2", path="/srv/data", is_in_project=True)
    assert chosen([volume("a"), folder], nodes, [pod("a", "/srv/data")]) == ["n2", "n2"]
    # Any other path is different data on each node.
    unrelated = folder._replace(is_in_project=False)
    assert chosen([volume("a"), unrelated], nodes, [pod("a", "/srv/data")]) == ["n1", "n2"]


def test_private_data_goes_to_a_public_node_only_if_its_pods_ask_for_it():
    nodes = [node("a-vm", public="own"), node("pi")]
    data = [volume("a"), volume("b"), volume("c", "pi")]
    pods = [pod("a", nodeSelector={"name": "a-vm"}), pod("b")]
    assert chosen(data, nodes, pods) == ["a-vm", "pi", "pi"]
    assert chosen(data, nodes, pods, were_public={"old"}) == ["a-vm", "a-vm", "pi"]
    nodes[1].spec.unschedulable = True
    assert chosen(data, nodes, pods) == ["a-vm", "", "pi"]


def test_a_mirrored_volume_goes_to_a_node_that_supports_it():
    lost = [NodeData("", "old", "a", is_mirrored=True)]
    assert chosen(lost, [node("n1"), supporting_node("n2")], []) == ["n2"]
    assert chosen(lost, [node("n1")], []) == ["n1"]
