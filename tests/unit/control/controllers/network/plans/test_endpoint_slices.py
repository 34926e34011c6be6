"""The plan of EndpointSlices."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestra.control.controllers.network.plans import endpoint_slices as plans
from orchestra.control.controllers.network.plans.endpoint_slices import EndpointsObserved, SlicesPlan
from orchestra.objects import intstr
from orchestra.pb import core, discovery


def service(target: int | str = 8080, **spec: object) -> core.Service:
    made = core.Service()
    made.metadata.name = "web"
    made.metadata.namespace = "default"
    made.metadata.uid = "s-uid"
    made.metadata.labels["team"] = "a"
    made.spec.selector["app"] = "web"
    made.spec.ports.add(name="http", port=80, protocol="TCP").targetPort.CopyFrom(intstr.of(target))
    for key, value in spec.items():
        setattr(made.spec, key, value)
    return made


def pod(name: str, *, host_port: int = 0, ready: bool = True, leaving: bool = False, ip: str = "127.77.0.10",
        phase: str = "Running") -> core.Pod:  # fmt: skip
    made = core.Pod()
    made.metadata.name, made.metadata.namespace, made.metadata.uid = name, "default", f"{name}-uid"
    made.metadata.labels["app"] = "web"
    made.spec.nodeName = "n1"
    container = made.spec.containers.add(name="main")
    container.ports.add(name="http", containerPort=8080, protocol="TCP")
    made.status.phase, made.status.podIP = phase, ip
    made.status.conditions.add(type="Ready", status="True" if ready else "False")
    if host_port:
        made.status.containerStatuses.add(name="main").ports.add(
            name="http", containerPort=8080, hostPort=host_port, protocol="TCP"
        )
    if leaving:
        made.metadata.deletionTimestamp.seconds = 1
    return made


class Slices:
    """Slices to which plans are applied."""

    def __init__(self) -> None:
        self.slices: dict[str, discovery.EndpointSlice] = {}
        self.made = 0

    def apply(self, target: core.Service, pods: list[core.Pod]) -> SlicesPlan:
        plan = plans.plan(EndpointsObserved(target, pods, list(self.slices.values())))
        for created in plan.create:
            self.made += 1
            created.metadata.name = f"web-{self.made:04}"
            self.slices[created.metadata.name] = created
        for updated in plan.update:
            self.slices[updated.metadata.name] = updated
        for deleted in plan.delete:
            del self.slices[deleted.metadata.name]
        return plan

    def endpoints(self) -> dict[str, tuple[int, bool, bool, bool]]:
        return {
            e.targetRef.name: (
                s.ports[0].port if s.ports else 0, e.conditions.ready, e.conditions.serving, e.conditions.terminating
            )
            for s in self.slices.values()
            for e in s.endpoints
        }  # fmt: skip


@pytest.mark.parametrize(
    ("target", "made", "expected"),
    [
        (8080, pod("a", host_port=31000), 31000),
        ("http", pod("a", host_port=31000), 31000),
        (8080, pod("a"), 8080),
        ("http", pod("a"), 8080),
        (9999, pod("a", host_port=31000), 9999),
        ("other", pod("a", host_port=31000), None),
    ],
)
def test_ports(target: int | str, made: core.Pod, expected: int | None) -> None:
    assert plans.resolve_port(service(target).spec.ports[0], plans.declared_ports(made)) == expected


def test_conditions() -> None:
    slices = Slices()
    slices.apply(service(), [pod("a"), pod("b", ready=False), pod("c", leaving=True), pod("d", ip=""),
                            pod("e", phase="Failed")])  # fmt: skip
    assert slices.endpoints() == {
        "a": (8080, True, True, False),
        "b": (8080, False, False, False),
        "c": (8080, False, True, True),
    }
    slices.apply(service(publishNotReadyAddresses=True), [pod("b", ready=False), pod("c", leaving=True)])
    assert [ready for _, ready, _, _ in slices.endpoints().values()] == [True, True]


def test_a_service_that_matches_nothing_has_one_empty_slice() -> None:
    slices = Slices()
    slices.apply(service(), [])
    [empty] = slices.slices.values()
    assert not empty.endpoints
    assert not empty.ports
    assert dict(empty.metadata.labels) == {
        "team": "a",
        plans.SERVICE_NAME_LABEL: "web",
        plans.MANAGED_BY_LABEL: plans.MANAGED_BY,
    }
    assert empty.metadata.ownerReferences[0].uid == "s-uid"
    # The empty slice is filled, not replaced; a second pod with its own ports gets a slice of its own.
    assert slices.apply(service(), [pod("a", host_port=1)]).create == ()
    slices.apply(service(), [pod("a", host_port=1), pod("b", host_port=2)])
    assert len(slices.slices) == 2
    plan = slices.apply(service(), [])
    assert (len(plan.create), len(plan.update), len(plan.delete)) == (0, 1, 1)


def test_a_replaced_pod_is_one_write() -> None:
    slices = Slices()
    slices.apply(service(), [pod("a", host_port=1), pod("b", host_port=2)])
    plan = slices.apply(service(), [pod("a", host_port=1), pod("c", host_port=3)])
    assert (len(plan.create), len(plan.update), len(plan.delete)) == (0, 1, 0)


def test_slices_are_bounded() -> None:
    slices = Slices()
    slices.apply(service(), [pod(f"p{i}") for i in range(250)])
    assert sorted(len(s.endpoints) for s in slices.slices.values()) == [50, 100, 100]


def test_no_selector_no_slices() -> None:
    bare = service()
    bare.spec.selector.clear()
    assert plans.plan(EndpointsObserved(bare, [pod("a")], [])) == SlicesPlan()
    alias = service(type="ExternalName")
    assert plans.plan(EndpointsObserved(alias, [pod("a")], [])) == SlicesPlan()


_pods = st.lists(
    st.tuples(st.integers(0, 12), st.integers(0, 3), st.booleans(), st.booleans()), max_size=12,
    unique_by=lambda p: p[0],
)  # fmt: skip


@settings(max_examples=100, deadline=None)
@given(st.lists(_pods, min_size=1, max_size=6))
def test_any_history_ends_in_what_the_pods_say(
    history: list[list[tuple[int, int, bool, bool]]],
) -> None:
    slices = Slices()
    for turn in history:
        pods = [pod(f"p{n}", host_port=p, ready=r, leaving=gone) for n, p, r, gone in turn]
        slices.apply(service(), pods)
        assert slices.endpoints() == {f"p{n}": (p or 8080, r and not gone, r, gone) for n, p, r, gone in turn}
        assert slices.slices
        assert slices.apply(service(), pods) == SlicesPlan()


@pytest.mark.parametrize(("policy", "expected"), [("Always", 4180), ("", None)])
def test_a_port_name_is_found_in_a_sidecar_but_not_in_an_init_container(
    policy: str, expected: int | None
) -> None:
    made = pod("a")
    made.spec.initContainers.add(name="side", restartPolicy=policy).ports.add(name="auth", containerPort=4180)
    assert plans.resolve_port(service("auth").spec.ports[0], plans.declared_ports(made)) == expected


def test_a_sidecar_in_the_nodes_network_is_reached_at_the_port_that_it_was_given() -> None:
    before = pod("a")
    sidecar = before.spec.initContainers.add(name="side", restartPolicy="Always")
    sidecar.ports.add(name="auth", containerPort=4180)
    after = core.Pod.FromString(before.SerializeToString())
    after.status.initContainerStatuses.add(name="side").ports.add(containerPort=4180, hostPort=31000)
    assert [
        plans.resolve_port(service(it).spec.ports[0], plans.declared_ports(after)) for it in ("auth", 4180)
    ] == [31000, 31000]
    assert plans.pod_change_affects_slices(before, after)


def zone_hints(
    zones: str, cpus: dict[str, int] | None, annotations: dict[str, str] | None = None
) -> tuple[str, str]:
    """Plans a pod in each of the zones, which are letters. Returns the hinted zones, and the problem."""
    target = service()
    target.metadata.annotations.update(annotations or {"service.kubernetes.io/topology-mode": "Auto"})
    pods = [pod(f"p{number:02}", ip=f"10.0.0.{number + 1}") for number in range(len(zones))]
    for each, zone in zip(pods, zones, strict=True):
        each.spec.nodeName = zone
    plan = plans.plan(EndpointsObserved(target, pods, [], {zone: zone for zone in "abc"}, zone_cpus=cpus))
    hints = "".join(hint.name for each in plan.create[0].endpoints for hint in each.hints.forZones)
    return hints, plan.hint_problems.get("IPv4", "")


@pytest.mark.parametrize(
    ("zones", "cpus", "hints", "problem"),
    [
        ("abc", {"a": 2, "b": 2, "c": 2}, "abc", ""),
        ("aaab", {"a": 2, "b": 2}, "baab", ""),
        ("aabb", {"a": 6, "b": 2}, "aaab", ""),
        ("abcc", {"a": 2, "b": 2}, "abba", ""),
        ("aab", {"a": 2, "b": 2}, "", "without overloading one (3 endpoints, 2 zones)"),
        ("ab", {"a": 2, "b": 2, "c": 2}, "", "Insufficient number of endpoints"),
        ("aa", {"a": 2}, "", "one zone"),
        ("ab", None, "", "Insufficient Node information"),
        ("ax", {"a": 2, "b": 2}, "", "do not have a zone"),
    ],
)
def test_each_zone_gets_its_share_of_the_endpoints_or_none_has_hints(
    zones: str, cpus: dict[str, int] | None, hints: str, problem: str
) -> None:
    found, said = zone_hints(zones, cpus)
    assert (found, bool(said)) == (hints, bool(problem))
    assert problem in said


@pytest.mark.parametrize(("older", "hints"), [("auto", "ab"), ("Disabled", "")])
def test_the_older_topology_annotation_takes_precedence(older: str, hints: str) -> None:
    annotations = {
        "service.kubernetes.io/topology-aware-hints": older,
        "service.kubernetes.io/topology-mode": "Disabled" if hints else "Auto",
    }
    assert zone_hints("ab", {"a": 1, "b": 1}, annotations) == (hints, "")
