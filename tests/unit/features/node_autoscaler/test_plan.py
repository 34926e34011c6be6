"""Which nodes the plan orders, and which it gives up."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestra.control.home.applications import Standing
from orchestra.features.node_autoscaler.plan import fill_plan
from orchestra.features.node_autoscaler.scale_down import (
    CANDIDATES_MAX,
    SAFE_TO_EVICT,
    SAFE_VOLUMES,
    SCALE_DOWN_DISABLED,
)
from orchestra.features.node_autoscaler.shapes import SHAPE_LABEL, NodeShape
from orchestra.features.node_autoscaler.snapshot import ScalingInput, ScalingPlan
from orchestra.features.node_autoscaler.state import DRAINING, REMOVED, REMOVING, ShapeRecord, set_stage
from orchestra.objects import volumes
from orchestra.pb import apps, core, meta, policy, storage
from tests.unit.objects.workloads import node, workload

NOW = 1_000_000
PI = NodeShape("pi", {"cpu": "4", "memory": "4Gi"}, {}, (), 0, 200, removable=True)
BIG = replace(PI, name="big", resources={"cpu": "16", "memory": "16Gi"})


def shaped(name: str, stage: str = "", age: int = 10) -> core.Node:
    made = node(name)
    made.metadata.uid, made.metadata.labels[SHAPE_LABEL] = name, "pi"
    if stage:
        set_stage(made, stage, NOW - age)
    return made


def pods(places: str, cpu: int = 1, name: str = "w") -> list[core.Pod]:
    made = workload(name, places)[1]
    for pod in made:
        pod.metadata.labels["app"] = name
        pod.spec.containers.add(name="c").resources.requests["cpu"].string = str(cpu)
        if not pod.spec.nodeName:
            pod.status.conditions[1].reason = "Unschedulable"
    return made


def plan(nodes, its_pods, shapes=(PI,), **fields) -> ScalingPlan:
    made = ScalingPlan()
    list(fill_plan(ScalingInput(NOW, shapes, nodes, its_pods, **fields), made))
    return made


def test_pods_fill_the_present_nodes_and_then_as_few_new_ones_as_they_need():
    assert plan([node("a")], pods("????")).add == {}
    assert plan([node("a")], pods("aaaa") + pods("???", 1, "s") + pods("???", 3, "l")).add == {"pi": 3}


def test_the_first_shape_that_helps_is_ordered_up_to_its_limit():
    made = plan([], pods("?", 8, "l") + pods("?", 64, "x"), (PI, BIG))
    assert made.add == {"big": 1}
    assert [why for _, why in made.unplaceable] == ["pi: Insufficient cpu; big: Insufficient cpu"]
    assert plan([], pods("???", 4), (replace(PI, max_nodes=2), BIG)).add == {"pi": 2, "big": 1}
    assert plan(
        [], pods("?"), (PI, BIG), records={"pi": ShapeRecord().with_failure(0, "no stock", NOW)}
    ).add == {"big": 1}


def test_no_public_machine_is_ordered_for_a_pod_that_stays_at_home():
    rented = replace(BIG, labels={"orchestra.dev/public-address": "own"})
    waiting = pods("aaaa") + pods("?", 1, "s")
    assert plan([node("a")], waiting, (rented, PI), standing=lambda pod: Standing.UNDECIDED).add == {"big": 1}
    assert plan([node("a")], waiting, (rented, PI), standing=lambda pod: Standing.PRIVATE).add == {"pi": 1}


def test_labels_and_taints_of_a_shape_count():
    gpu = replace(PI, labels={"gpu": "yes"}, taints=(("gpu", "", "NoSchedule"),))
    (pod,) = pods("?")
    pod.spec.nodeSelector["gpu"] = "yes"
    assert plan([], [pod], (BIG, gpu)).add == {}
    pod.spec.tolerations.add(key="gpu", operator="Exists")
    assert plan([], [pod], (BIG, gpu)).add == {"pi": 1}


def test_daemon_sets_take_their_share_of_a_new_node():
    daemons = apps.DaemonSet(metadata=meta.ObjectMeta(name="d", namespace="default", uid="d"))
    daemons.spec.template.spec.containers.add(name="c").resources.limits["cpu"].string = "1"
    assert plan([], pods("????", 2), daemon_sets=[daemons]).add == {"pi": 4}
    assert plan([], pods("?", 4), daemon_sets=[daemons]).add == {}
    daemons.spec.template.spec.nodeSelector["elsewhere"] = "yes"
    assert plan([], pods("????", 2), daemon_sets=[daemons]).add == {"pi": 2}


def test_pods_that_avoid_each_other_get_a_node_each():
    apart = pods("???")
    for pod in apart:
        term = pod.spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.add()
        term.topologyKey, term.labelSelector.matchLabels["app"] = "kubernetes.io/hostname", "w"
    assert plan([], apart).add == {"pi": 3}


@pytest.mark.parametrize("surprise", ["label", "taint"])
def test_a_new_node_that_is_of_no_use_ends_the_orders_and_stays(surprise: str):
    old, new, its_pods = shaped("a"), shaped("b"), pods("aaaa?")
    old.metadata.labels["disk"] = its_pods[-1].spec.nodeSelector["disk"] = "ssd"
    if surprise == "taint":
        new.metadata.labels["disk"] = "ssd"
        new.spec.taints.add(key="k", effect="NoSchedule")
    assert plan([old], its_pods).add == {"pi": 1}
    made = plan([old, new], its_pods, overdue={"b"})
    assert (made.add, made.stages, set(made.kept)) == ({}, {}, {"b"})
    assert made.unplaceable[0][1].startswith("pi: its newest node b is idle and does not take the pod: ")
    assert plan([old, new], its_pods[:-1]).unneeded == {"b"}


NO_DEMAND = {
    "it preempts": lambda pod: setattr(pod.status, "nominatedNodeName", "a"),
    "it has a gate": lambda pod: pod.spec.schedulingGates.add(name="g"),
    "it has another scheduler": lambda pod: setattr(pod.spec, "schedulerName", "other"),
    "the scheduler has not tried it": lambda pod: pod.status.ClearField("conditions"),
    "it is deleted": lambda pod: pod.metadata.deletionTimestamp.SetInParent(),
    "it is a daemon": lambda pod: setattr(pod.metadata.ownerReferences[0], "kind", "DaemonSet"),
}


@pytest.mark.parametrize("case", NO_DEMAND)
def test_a_pod_orders_no_node_if(case: str):
    waiting = pods("aaaa?")
    assert plan([node("a")], waiting).add == {"pi": 1}
    NO_DEMAND[case](waiting[-1])
    assert plan([node("a")], waiting).add == {}


def test_a_real_node_corrects_its_shape():
    boastful = replace(PI, resources={"cpu": "8", "memory": "4Gi"})
    assert plan([], pods("?", 6), (boastful,)).add == {"pi": 1}
    assert plan([shaped("a")], pods("?", 6), (boastful,)).add == {}


def test_a_minimum_is_ordered_and_kept():
    two = (replace(PI, min_nodes=2),)
    assert plan([shaped("a")], [], two).add == {"pi": 1}
    assert len(plan(list(map(shaped, "abc")), [], two).unneeded) == 1


@settings(max_examples=30)
@given(st.lists(st.integers(1, 5), max_size=12), st.integers(0, 12))
def test_an_order_is_enough_and_is_not_repeated_while_its_nodes_arrive(sizes: list[int], arrived: int):
    waiting = [pod for index, cpu in enumerate(sizes) for pod in pods("?", cpu, f"w{index}")]
    count = plan([], waiting).add.get("pi", 0)
    assert sum(cpu for cpu in sizes if cpu <= 4) <= 4 * count <= 4 * sum(cpu <= 4 for cpu in sizes)
    nodes = [shaped(f"n{number}") for number in range(min(arrived, count))]
    record = ShapeRecord().with_order(count, [], NOW + 60).with_arrivals(nodes)
    assert plan(nodes, waiting, records={"pi": record}).add == {}


def test_nodes_are_unneeded_only_as_far_as_their_pods_fit_elsewhere_together():
    nodes = [node("a"), shaped("b"), shaped("c")]
    assert plan(nodes, pods("abc")).unneeded == {"b", "c"}
    assert plan(nodes, pods("aabbcc")).unneeded == {"b"}
    assert plan(nodes, pods("abc", 3)).unneeded == set()
    assert plan(nodes, pods("aaaa?")).unneeded < {"b", "c"}


def test_overdue_nodes_are_drained_but_only_one_with_pods_at_a_time():
    nodes = [node("a"), *map(shaped, "bcde")]
    assert plan(nodes, pods("bc")).stages == {}
    assert set(plan(nodes, pods("bc"), overdue=set("bcde")).stages) >= {"d", "e"}
    assert len({"b", "c"} & set(plan(nodes, pods("bc"), overdue=set("bcde")).stages)) == 1


def _volume(*, provisioned: bool, copies: str = volumes.COPY_NODES) -> storage.PersistentVolume:
    made = storage.PersistentVolume(metadata=meta.ObjectMeta(name="v"))
    made.spec.persistentVolumeSource.local.path = "volumes/v/data"
    volumes.set_node(made, "a" if provisioned else "b")
    if provisioned:
        made.metadata.annotations.update({volumes.PROVISIONED_BY: volumes.PROVISIONER, copies: "b"})
    return made


def _csi_volume(*nodes: str) -> storage.PersistentVolume:
    made = storage.PersistentVolume(metadata=meta.ObjectMeta(name="v"))
    made.spec.persistentVolumeSource.csi.driver = "example.com"
    for name in nodes:
        term = made.spec.nodeAffinity.required.nodeSelectorTerms.add()
        term.matchFields.add(key="metadata.name", operator="In", values=[name])
    return made


def test_a_volume_that_several_nodes_reach_keeps_none():
    assert plan([node("a"), shaped("b")], [], volumes=[_csi_volume("a", "b")]).unneeded == {"b"}


SPENT = policy.PodDisruptionBudget(metadata=meta.ObjectMeta(namespace="default"), spec={"selector": {}})
TIED = apps.ReplicaSet(spec={"template": {"spec": {"nodeName": "b"}}})
# Each changes the node or its pod, or returns fields of the Cluster.
KEEPS = {
    "a master": lambda node, pod: {"is_master": lambda node: True},
    "a shape that is not removable": lambda node, pod: {"shapes": (replace(PI, removable=False),)},
    "no shape": lambda node, pod: node.metadata.labels.clear(),
    "a cordon": lambda node, pod: setattr(node.spec, "unschedulable", True),
    "its annotation": lambda node, pod: node.metadata.annotations.update({SCALE_DOWN_DISABLED: "true"}),
    "the pod's annotation": lambda node, pod: pod.metadata.annotations.update({SAFE_TO_EVICT: "false"}),
    "a bare pod": lambda node, pod: pod.metadata.ClearField("ownerReferences"),
    "a system pod": lambda node, pod: setattr(pod.metadata, "namespace", "kube-system"),
    "an emptyDir": lambda node, pod: pod.spec.volumes.add(name="v").volumeSource.emptyDir.SetInParent(),
    "a pod that ignores cordons": lambda node, pod: pod.spec.tolerations.extend(
        [core.Toleration(operator="Exists")]
    ),
    "a pod that names it": lambda node, pod: {"owners": {"w": TIED}},
    "a budget": lambda node, pod: {"budgets": [SPENT]},
    "a volume's copy": lambda node, pod: {"volumes": [_volume(provisioned=True)]},
    "the second copy of a mirrored volume": lambda node, pod: {
        "volumes": [_volume(provisioned=True, copies=volumes.MIRROR_NODES)]
    },
    "a CSI volume that no other node reaches": lambda node, pod: {"volumes": [_csi_volume("b")]},
    "a local volume": lambda node, pod: {"volumes": [_volume(provisioned=False)]},
}


@pytest.mark.parametrize("case", KEEPS)
def test_a_node_stays_for(case: str):
    nodes, its_pods = [node("a"), shaped("b")], pods("b")
    assert set(plan(nodes, its_pods, overdue={"b"}).stages) == {"b"}
    fields = KEEPS[case](nodes[1], its_pods[0]) or {}
    made = plan(nodes, its_pods, overdue={"b"}, **fields)
    assert (made.unneeded, made.stages) == (set(), {})


@pytest.mark.parametrize("consent", [{SAFE_TO_EVICT: "true"}, {SAFE_VOLUMES: "v"}])
def test_a_pod_can_give_up_its_files(consent):
    (pod,) = pods("b")
    KEEPS["an emptyDir"](None, pod)
    pod.metadata.annotations.update(consent)
    assert plan([node("a"), shaped("b")], [pod]).unneeded == {"b"}


def test_a_draining_node_loses_its_pods_and_is_then_reported():
    nodes = [node("a"), shaped("b", DRAINING)]
    made = plan(nodes, pods("ab"))
    assert ([pod.spec.nodeName for pod in made.evict], made.drained) == (["b"], {})
    assert plan(nodes, pods("aa")).drained == {"pi": ["b"]}


def test_a_draining_node_comes_back_before_a_new_one_is_ordered_but_a_reported_one_does_not():
    made = plan([node("a"), shaped("b", DRAINING)], pods("aaaa?"))
    assert (made.add, made.drained, made.stages["b"][0]) == ({}, {}, "")
    made = plan([node("a"), shaped("b", REMOVING)], pods("aaaa?"))
    assert (made.add, made.stages) == ({"pi": 1}, {})


def test_a_drain_is_given_up_when_room_or_time_runs_out():
    assert "no longer fits" in plan([node("a"), shaped("b", DRAINING)], pods("aaaab")).stages["b"][1]
    assert "in time" in plan([node("a"), shaped("b", DRAINING, 601)], pods("b")).stages["b"][1]


def test_a_removed_node_is_deleted_once_it_is_silent_and_reported_again_if_it_never_is():
    removed = shaped("b", REMOVED)
    assert plan([removed], []) == ScalingPlan()
    assert plan([shaped("b", REMOVED, 601)], []).stages["b"][0] == DRAINING
    removed.status.ClearField("conditions")
    assert plan([removed], []).delete == ["b"]


def test_the_turns_of_a_large_cluster_reach_every_node():
    nodes, its_pods = (
        [shaped(f"n{number:03}") for number in range(CANDIDATES_MAX + 5)],
        pods("a" * (CANDIDATES_MAX + 5), 3),
    )
    for each, pod in zip(nodes, its_pods, strict=True):
        pod.spec.nodeName = each.metadata.name
    nodes[-1].spec.taints.add(key="full", effect="NoSchedule")
    its_pods[-1].spec.containers[0].resources.requests["cpu"].string = "1"
    assert [plan(nodes, its_pods, plan_number=turn).unneeded for turn in (0, 1)] == [set(), {"n054"}]
