"""The scheduling cycle and its plugins."""

import pytest

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import shape_of
from orchestra.objects.generic.validation import validate_create
from orchestra.pb import core


def node(
    name: str,
    cpu: str = "4",
    memory: str = "8Gi",
    pods: str = "110",
    labels: dict[str, str] | None = None,
    taints: tuple[tuple[str, str, str], ...] = (),
    ready: bool = True,
    unschedulable: bool = False,
) -> core.Node:
    made = core.Node()
    made.metadata.name = name
    made.metadata.labels.update(labels or {})
    for resource, quantity in (("cpu", cpu), ("memory", memory), ("pods", pods)):
        made.status.allocatable[resource].string = quantity
    made.status.conditions.add(type="Ready", status="True" if ready else "Unknown")
    for key, value, effect in taints:
        made.spec.taints.add(key=key, value=value, effect=effect)
    if unschedulable:
        made.spec.unschedulable = True
    return made


def pod(name: str = "p", owner: str = "", **requests: str) -> core.Pod:
    made = core.Pod()
    made.metadata.name = name
    made.metadata.uid = name
    if owner:
        made.metadata.ownerReferences.add(uid=owner, controller=True)
    container = made.spec.containers.add(name="c")
    for resource, quantity in requests.items():
        container.resources.requests[resource].string = quantity
    return made


def cluster(*nodes: core.Node) -> tuple[ClusterView, SchedulingCycle]:
    view = ClusterView()
    for each in nodes:
        view.set_node(each)
    return view, SchedulingCycle(view)


def test_the_message_without_nodes() -> None:
    _, cycle = cluster()
    assert cycle.choose(shape_of(pod())).message == "no nodes available to schedule pods"


def test_the_message_counts_reasons_as_in_kubernetes() -> None:
    _, cycle = cluster(node("a", cpu="1"), node("b", cpu="1"), node("c", cpu="1"))
    decision = cycle.choose(shape_of(pod(cpu="2")))
    assert decision.message == "0/3 nodes are available: 3 Insufficient cpu."


def test_the_message_has_each_resource_that_a_node_lacks_and_follows_changes() -> None:
    view, cycle = cluster(node("a", cpu="1", memory="1Gi"), node("b", cpu="1"))
    shape = shape_of(pod(cpu="2", memory="2Gi"))
    assert cycle.choose(shape).reasons == (("Insufficient cpu", 2), ("Insufficient memory", 1))
    view.place("other", "b", shape_of(pod(memory="7Gi")))
    view.set_node(node("a", cpu="2", memory="1Gi"))
    assert cycle.choose(shape).reasons == (("Insufficient memory", 2), ("Insufficient cpu", 1))


@pytest.mark.parametrize(
    ("refusing", "reason"),
    [
        (node("x", unschedulable=True), "node(s) were unschedulable"),
        (node("x", ready=False), "node(s) were not ready"),
        (node("x", memory="1Mi"), "Insufficient memory"),
        (node("x", pods="0"), "Too many pods"),
        (node("x", taints=(("gpu", "yes", "NoSchedule"),)), "node(s) had untolerated taint {gpu: yes}"),
        (node("x", taints=(("k", "", "NoExecute"),)), "node(s) had untolerated taint {k: }"),
    ],
)
def test_each_filter_refuses_with_its_reason(refusing: core.Node, reason: str) -> None:
    _, cycle = cluster(refusing)
    assert cycle.choose(shape_of(pod(memory="2Mi"))).message == f"0/1 nodes are available: 1 {reason}."


def test_tolerated_taints_refuse_no_pod() -> None:
    _, cycle = cluster(node("a", taints=(("gpu", "yes", "NoSchedule"),)))
    wanting = pod()
    wanting.spec.tolerations.add(key="gpu", operator="Equal", value="yes", effect="NoSchedule")
    assert cycle.choose(shape_of(wanting)).node == "a"
    wanting.spec.tolerations[0].value = "no"
    assert cycle.choose(shape_of(wanting)).node is None
    wanting.spec.tolerations[0].CopyFrom(core.Toleration(operator="Exists"))
    assert cycle.choose(shape_of(wanting)).node == "a"


def test_node_selector_and_required_affinity() -> None:
    _, cycle = cluster(node("a", labels={"zone": "east"}), node("b", labels={"zone": "west", "disk": "9"}))
    selecting = pod()
    selecting.spec.nodeSelector["zone"] = "west"
    assert cycle.choose(shape_of(selecting)).node == "b"
    selecting.spec.nodeSelector["zone"] = "north"
    assert "node affinity/selector" in cycle.choose(shape_of(selecting)).message
    demanding = pod()
    terms = demanding.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution
    terms.nodeSelectorTerms.add().matchExpressions.add(key="disk", operator="Gt", values=["8"])
    assert cycle.choose(shape_of(demanding)).node == "b"
    terms.nodeSelectorTerms[0].matchExpressions[0].values[0] = "9"
    assert cycle.choose(shape_of(demanding)).node is None


def test_a_host_port_in_use_refuses_the_node() -> None:
    view, cycle = cluster(node("a"), node("b"))
    insisting = pod()
    insisting.spec.containers[0].ports.add(containerPort=80, hostPort=8080)
    shape = shape_of(insisting)
    taken = []
    for uid in ("1", "2"):
        chosen = cycle.choose(shape).node
        assert chosen is not None
        view.place(uid, chosen, shape)
        taken.append(chosen)
    assert sorted(taken) == ["a", "b"]
    assert "free ports" in cycle.choose(shape).message
    view.release("1")
    assert cycle.choose(shape).node == taken[0]


@pytest.mark.parametrize(
    ("held", "wanted", "fits"),
    [
        (("0.0.0.0", "TCP", 80), ("127.0.0.1", "TCP", 80), False),
        (("127.0.0.1", "TCP", 80), ("", "TCP", 80), False),
        (("127.0.0.1", "TCP", 80), ("127.0.0.1", "TCP", 80), False),
        (("127.0.0.1", "TCP", 80), ("127.0.0.2", "TCP", 80), True),
        (("0.0.0.0", "TCP", 80), ("0.0.0.0", "UDP", 80), True),
        (("0.0.0.0", "TCP", 80), ("0.0.0.0", "TCP", 81), True),
    ],
)
def test_a_host_port_without_address_conflicts_with_every_address(
    held: tuple[str, str, int], wanted: tuple[str, str, int], fits: bool
) -> None:
    view, cycle = cluster(node("a"))
    for uid, (address, protocol, port) in enumerate((held, wanted)):
        insisting = pod()
        insisting.spec.containers[0].ports.add(
            containerPort=8080, hostPort=port, hostIP=address, protocol=protocol
        )
        shape = shape_of(insisting)
        if uid == 0:
            view.place("held", "a", shape)
        else:
            assert (cycle.choose(shape).node == "a") is fits


def test_pods_of_one_owner_are_spread() -> None:
    view, cycle = cluster(*(node(name) for name in "abc"))
    shape = shape_of(pod(owner="rs"))
    for uid in range(9):
        chosen = cycle.choose(shape).node
        assert chosen is not None
        view.place(str(uid), chosen, shape)
    assert {name: view.nodes[name].pod_count for name in "abc"} == {"a": 3, "b": 3, "c": 3}


def test_the_emptier_node_is_preferred() -> None:
    view, cycle = cluster(node("a"), node("b"))
    view.place("big", "a", shape_of(pod(cpu="3", memory="6Gi")))
    assert cycle.choose(shape_of(pod(cpu="100m"))).node == "b"


def test_a_node_that_returns_has_its_pods_again() -> None:
    view, cycle = cluster(node("a", cpu="1"))
    shape = shape_of(pod(cpu="1"))
    view.place("1", "a", shape)
    view.remove_node("a")
    assert cycle.choose(shape).node is None
    view.set_node(node("a", cpu="1"))
    assert cycle.choose(shape).node is None
    view.release("1")
    assert cycle.choose(shape).node == "a"


def test_a_node_that_returns_smaller_is_scored_again() -> None:
    view, cycle = cluster(node("a", cpu="4"))
    shape = shape_of(pod(cpu="2"))
    assert cycle.choose(shape).node == "a"
    view.remove_node("a")
    view.set_node(node("a", cpu="1"))
    assert cycle.choose(shape).node is None


def test_an_infeasible_resize_counts_as_the_allocated_resources() -> None:
    resized = pod(cpu="100")
    status = resized.status.containerStatuses.add(name="c")
    status.allocatedResources["cpu"].string = "1"
    assert dict(shape_of(resized).requests) == {"cpu": 100_000}
    resized.status.conditions.add(type="PodResizePending", status="True", reason="Infeasible")
    assert dict(shape_of(resized).requests) == {"cpu": 1000}


def test_a_pod_with_smaller_requests_makes_room() -> None:
    view, _ = cluster(node("n1", cpu="4"))
    assert not view.place("p", "n1", shape_of(pod(cpu="3")))
    assert view.place("p", "n1", shape_of(pod(cpu="1")))
    assert view.nodes["n1"].requested["cpu"] == 1000


def test_requests_of_sidecars_add_up_and_of_init_containers_the_largest_counts() -> None:
    made = pod(cpu="1")
    for name, amount, policy in (("a", "3", ""), ("side", "500m", "Always"), ("b", "2", "")):
        init = made.spec.initContainers.add(name=name, restartPolicy=policy)
        init.resources.requests["cpu"].string = amount
    assert dict(shape_of(made).requests) == {"cpu": 3000}
    made.spec.containers[0].resources.requests["cpu"].string = "4"
    assert dict(shape_of(made).requests) == {"cpu": 4500}
    made.spec.resources.requests["cpu"].string, made.spec.overhead["cpu"].string = "5", "100m"
    assert dict(shape_of(made).requests) == {"cpu": 5100}


def test_a_node_without_the_needed_isolation_is_refused() -> None:
    made = pod()
    made.spec.containers[0].securityContext.readOnlyRootFilesystem = True
    made.spec.containers[0].securityContext.runAsUser = 65534
    labels = {"host": {"orchestra.dev/runtime": "host"}, "user": {"orchestra.dev/user": "1000"}}
    _, cycle = cluster(*(node(name, labels=found) for name, found in labels.items()))
    message = cycle.choose(shape_of(made)).message
    assert "1 node(s) couldn't provide readOnlyRootFilesystem" in message
    assert "1 node(s) couldn't provide runAsUser 65534" in message
    _, cycle = cluster(node("any"), node("good", labels={"orchestra.dev/runtime": "namespaces"}))
    assert cycle.choose(shape_of(made)).node in ("any", "good")


def test_a_pod_goes_to_the_node_that_has_its_cdi_device() -> None:
    def naming(device: str) -> core.Pod:
        made = pod()
        made.metadata.annotations["orchestra.dev/docker-options"] = f'{{"c": {{"cdiDevices": ["{device}"]}}}}'
        return made

    nodes = [node(f"n{number}") for number in range(3)]
    for number in (1, 2):
        nodes[number].metadata.annotations["orchestra.dev/cdi-devices"] = f"a.org/gpu=0,a.org/gpu={number}"
    _, cycle = cluster(*nodes)
    assert [cycle.choose(shape_of(naming(f"a.org/gpu={number}"))).node for number in (1, 2)] == ["n1", "n2"]
    message = cycle.choose(shape_of(naming("a.org/gpu=3"))).message
    assert "3 node(s) didn't have the CDI device a.org/gpu=3" in message


def test_a_node_gets_only_the_pods_whose_features_it_declares() -> None:
    restarting = pod()
    restarting.spec.containers[0].restartPolicyRules.add(action="RestartAllContainers")
    agent = node("n1")
    agent.status.conditions.add(type="PodNetwork", status="True")
    _, cycle = cluster(agent)
    assert cycle.choose(shape_of(pod())).node == "n1"
    assert "1 node(s) didn't match Pod's required features" in cycle.choose(shape_of(restarting)).message
    agent.status.declaredFeatures.append("RestartAllContainersOnContainerExits")
    _, cycle = cluster(agent)
    assert cycle.choose(shape_of(restarting)).node == "n1"


def test_a_pod_with_its_own_users_waits_for_a_node_that_says_it_can() -> None:
    made, of_0_4_0 = pod(), {"orchestra.dev/runtime": "namespaces"}
    made.spec.hostUsers = False
    _, cycle = cluster(node("old", labels=of_0_4_0))
    assert "couldn't provide a user namespace for hostUsers: false" in cycle.choose(shape_of(made)).message
    _, cycle = cluster(node("new", labels={**of_0_4_0, "orchestra.dev/user-namespaces": "true"}))
    assert cycle.choose(shape_of(made)).node == "new"


def test_a_node_that_cannot_run_images_is_the_last_resort_of_a_pod_with_one() -> None:
    denied = node("denied", labels={"orchestra.dev/no-images": "true"})
    shunned = node("shunned", taints=(("slow", "", "PreferNoSchedule"),))
    with_image, without = pod(), pod()
    with_image.spec.containers.add(name="web", image="nginx")
    _, cycle = cluster(denied, shunned)
    assert cycle.choose(shape_of(with_image)).node == "shunned"
    assert cycle.choose(shape_of(without)).node == "denied"
    _, cycle = cluster(denied)
    assert cycle.choose(shape_of(with_image)).node == "denied"


def test_a_confined_pod_waits_for_a_node_that_can_isolate_it() -> None:
    made, shared = pod(), node("shared")
    made.metadata.annotations["orchestra.dev/pod-security"] = "baseline"
    view, cycle = cluster(shared, node("host", labels={"orchestra.dev/runtime": "host"}))
    assert "node(s) had no pod network for Pod Security" in cycle.choose(shape_of(made)).message
    shared.status.conditions.add(type="PodNetwork", status="True")
    view.set_node(shared)
    assert cycle.choose(shape_of(made)).node == "shared"


def test_network_sysctls_wait_for_a_pod_network() -> None:
    made, only = pod(), node("n1")
    made.spec.securityContext.sysctls.add(name="net/ipv4/tcp_syncookies", value="1")
    view, cycle = cluster(only)
    assert "1 node(s) had no pod network for net.* sysctls" in cycle.choose(shape_of(made)).message
    only.status.conditions.add(type="PodNetwork", status="True")
    assert view.set_node(only), "the scheduler tries waiting pods again"
    assert cycle.choose(shape_of(made)).node == "n1"
    made.spec.hostNetwork = True
    assert any("when 'hostNetwork' is true" in each.message for each in validate_create(made))


def test_a_node_where_a_pod_of_the_owner_failed_is_avoided_for_a_while() -> None:
    view, cycle = cluster(node("small", cpu="1"), node("large", cpu="64"))
    mine, others = shape_of(pod(owner="mine", cpu="100m")), shape_of(pod(owner="others", cpu="100m"))
    assert cycle.choose(mine).node == "large"
    view.record_failure("large", "mine", until_ns=100)
    view.expire_failures(99)
    assert cycle.choose(mine).node == "small"
    assert cycle.choose(others).node == "large"
    view.remove_node("small")
    assert cycle.choose(mine).node == "large"
    view.set_node(node("small", cpu="1"))
    assert cycle.choose(mine).node == "small"
    view.expire_failures(100)
    assert cycle.choose(mine).node == "large"
