"""In-place resizes."""

import pytest

from orchestra.objects.codec import from_manifest
from orchestra.objects.generic.defaults import set_defaults
from orchestra.pb import core
from orchestra_agent.life import checkpoint, resize
from orchestra_agent.life.machine import PodMachine
from orchestra_agent.life.plans import BackoffPlan, plan_of
from orchestra_agent.life.resize import NodeResources, Refusal
from orchestra_agent.life.resources import container_limits, limits_of_pod, oom_score
from orchestra_agent.runtime.contract import Limits

MIB = 1 << 20


def pod(*amounts, policies=()):
    """Containers c0, c1...: (cpu request, cpu limit, memory limit)."""
    containers = []
    for number, (request, limit, memory) in enumerate(amounts):
        limits = {key: value for key, value in (("cpu", limit), ("memory", memory)) if value}
        requests = {"cpu": request} if request else {}
        resources = {"requests": requests, "limits": limits}
        policy = [{"resourceName": name, "restartPolicy": "RestartContainer"} for name in policies]
        containers.append(
            {"name": f"c{number}", "command": ["true"], "resources": resources, "resizePolicy": policy}
        )
    body = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "uid": "u"}}
    obj, violations = from_manifest({**body, "spec": {"containers": containers}})
    assert violations == []
    set_defaults(obj)
    return obj


@pytest.mark.parametrize(
    ("before", "after", "wanted"),
    [
        ("1", "2", None),
        ("1", "5", "Infeasible"),
        ("1", "4", "Deferred"),
        ("4", "3", None),
    ],
)
def test_larger_requests_need_resources(before, after, wanted):
    node = NodeResources({"cpu": 4000}, {"cpu": 2000})
    found = resize.refusal(pod((after, "", "")), pod((before, "", "")), node)
    assert (found.reason if isinstance(found, Refusal) else None) == wanted


def test_new_pod_is_rejected_without_resources():
    node = NodeResources({"cpu": 4000, "pods": 2}, {"cpu": 3000, "pods": 1})
    assert resize.admission_failure(pod(("1", "", "")), node) is None
    reason, message = resize.admission_failure(pod(("2", "", "")), node)
    assert reason == "OutOfcpu"
    assert message.endswith("cpu, requested: 2000, used: 3000, capacity: 4000")
    assert (
        resize.admission_failure(pod(("", "", "")), NodeResources({"pods": 1}, {"pods": 1}))[0] == "OutOfpods"
    )


def test_allocation_stays_until_it_is_changed():
    first = pod(("1", "2", "100Mi"), ("", "", ""))
    machine = PodMachine(plan_of(first, BackoffPlan()))
    resize.allocate_initial(machine.state, first)
    assert resize.allocate(machine.state, first) == []
    machine.state.resize = (resize.PENDING, "Deferred", "no room")
    machine, _, _ = checkpoint.load(checkpoint.dump(machine.state, first, {}), BackoffPlan())
    assert machine.state.resize == (resize.PENDING, "Deferred", "no room")
    later = pod(("1", "3", "100Mi"), ("", "", ""))
    assert resize.differs(machine.state, later)
    assert resize.with_amounts(later, machine.state).spec == first.spec
    assert [state.plan.name for state in resize.allocate(machine.state, later)] == ["c0"]
    assert resize.with_amounts(later, machine.state) == later
    assert resize.with_amounts(later, machine.state, applied=True).spec == first.spec


def test_pod_limits_grow_first_and_shrink_last():
    names = {"c0": "u/c0/1", "c1": "u/c1/1"}
    small, large = pod(("1", "1", "10Mi"), ("1", "1", "10Mi")), pod(("1", "1", "30Mi"), ("1", "1", "5Mi"))
    grown = resize.steps(small, large, names, 9)
    assert [group for group, _ in grown] == ["u", "u/c0/1", "u/c1/1"]
    assert grown[0][1].memory == 35 * MIB
    shrunk = resize.steps(large, small, names, 9)
    assert [group for group, _ in shrunk] == ["u/c0/1", "u/c1/1", "u"]
    unbounded = resize.steps(small, pod(("1", "", ""), ("1", "1", "10Mi")), names, 9)
    assert unbounded[0] == ("u", Limits(2000, 0, 0, 9))


def test_resize_restarts_a_container_only_by_its_policy():
    container = pod(("1", "1", "10Mi"), policies=["memory"]).spec.containers[0]
    before = resize.amounts(container.resources)
    container.resources.limits["cpu"].string = "2"
    assert not resize.restarts_for(container, before, resize.amounts(container.resources))
    container.resources.limits["memory"].string = "20Mi"
    assert resize.restarts_for(container, before, resize.amounts(container.resources))


def test_limits_of_containers_and_pods():
    found = pod(("100m", "500m", "10Mi"), ("200m", "", "10Mi"))
    assert container_limits(found.spec.containers[0]) == Limits(100, 500, 10 * MIB)
    assert limits_of_pod(found, 7) == Limits(300, 0, 20 * MIB, 7), "one container has no limit of cpu"


@pytest.mark.parametrize(
    ("kind", "memory", "score"),
    [
        ("Guaranteed", "1Gi", -997),
        ("BestEffort", "", 1000),
        ("Burstable", "1Gi", 750),
        ("Burstable", "", 999),
    ],
)
def test_oom_scores(kind, memory, score):
    found = pod(("1", "", memory))
    found.status.qosClass = kind
    assert oom_score(found, found.spec.containers[0], 4 << 30) == score


def test_oom_scores_of_sidecars_critical_pods_and_pods_with_requests_of_their_own():
    found = core.Pod()
    main = found.spec.containers.add(name="main")
    main.resources.requests["memory"].string = "1Gi"
    sidecar = found.spec.initContainers.add(name="side", restartPolicy="Always")
    first = found.spec.initContainers.add(name="first")
    assert [oom_score(found, each, 4 << 30) for each in (main, sidecar, first)] == [750, 750, 999]
    found.spec.resources.requests["memory"].string = "4Gi"
    assert [oom_score(found, each, 4 << 30) for each in (main, sidecar, first)] == [500, 500, 750]
    found.spec.priorityClassName = "system-node-critical"
    assert oom_score(found, main, 4 << 30) == -997
