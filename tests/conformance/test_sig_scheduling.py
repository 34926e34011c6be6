"""sig-scheduling: where a pod is put, and why it is not."""

from typing import Any

import pytest

from orchestra.base.errors import Invalid
from orchestra.objects.kinds import NODE, POD, PRIORITY_CLASS
from tests.conformance.place import SLEEP, Place, container, is_running, is_true, pod, shell
from tests.conformance.verbs import copies, every_verb

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.batch("scheduling"),
    pytest.mark.usefixtures("empty_nodes"),
]


def wanting(name: str, cpu: str, **spec: Any) -> Any:
    return pod(name, container(*SLEEP, resources={"requests": {"cpu": cpu}}), **spec)


async def test_resource_limits_of_pods(place: Place) -> None:
    """resource limits of pods"""
    # Each node says it has 4: this fills 3 of both.
    await place.create_all(wanting("one", "3"), wanting("two", "3"))
    placed = await place.until_all(POD, lambda pods: len(pods) == 2 and all(map(is_running, pods)))
    assert {found.spec.nodeName for found in placed} == {"n1", "n2"}
    await place.create(wanting("more", "2"))
    await place.unschedulable("more", "Insufficient cpu")
    await place.delete(POD, "one", grace_seconds=0)
    found = await place.until(POD, "more", is_running)
    assert is_true(found, "PodScheduled")


async def test_node_selector_matches(place: Place) -> None:
    """nodeSelector matches"""
    key = f"kubernetes.io/e2e-{place.namespace}"
    await place.client.patch(NODE, "", "n2", {"metadata": {"labels": {key: "42"}}})
    await place.create(pod("p", nodeSelector={key: "42"}))
    assert (await place.until(POD, "p", is_running)).spec.nodeName == "n2"
    await place.client.patch(NODE, "", "n2", {"metadata": {"labels": {key: None}}})
    assert is_running(await place.get(POD, "p"))


async def test_node_selector_does_not_match(place: Place) -> None:
    """nodeSelector does not match"""
    await place.create(pod("p", nodeSelector={"label": "nonempty"}))
    await place.unschedulable("p", "didn't match Pod's node affinity/selector")


async def test_host_port_conflict(place: Place) -> None:
    """hostPort conflict with 0.0.0.0"""

    def holding(name: str, address: str) -> Any:
        port = {"containerPort": 8080, "hostPort": 54322, "protocol": "TCP", "hostIP": address}
        here = {"kubernetes.io/hostname": "n1"}
        return pod(name, container(*SLEEP, ports=[port]), nodeSelector=here)

    await place.create(holding("first", "0.0.0.0"))
    await place.until(POD, "first", is_running)
    await place.create(holding("second", "127.0.0.1"))
    await place.unschedulable("second", "didn't have free ports for the requested pod ports")


@pytest.mark.beyond
async def test_a_host_port_of_a_pod_removed_by_force(place: Place) -> None:
    """Not in the list: who takes the place of a pod that was removed by force gets its port when it has ended."""
    port = {"containerPort": 8080, "hostPort": 54323}
    stubborn = shell("trap '' TERM; echo deaf; while :; do sleep 1; done", ports=[port])
    await place.create(pod("p", stubborn, nodeName="n1"))
    await place.log_until("p", "deaf")
    await place.delete(POD, "p", grace_seconds=0)
    await place.create(pod("p", container(*SLEEP, ports=[port]), nodeName="n1"))
    assert is_running(await place.until(POD, "p", lambda found: found.status.phase != "Pending"))


async def test_priority_class_endpoints(place: Place) -> None:
    """PriorityClass endpoints"""
    manifest = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 100}

    def describe(found: Any) -> None:
        found.description = "updated"

    assert (await every_verb(place, manifest, describe)).description == "updated"
    (made,) = await place.create_all(*copies(place, manifest, 1))
    name = made.metadata.name
    with pytest.raises(Invalid, match="value: Forbidden: field is immutable"):
        await place.patch(PRIORITY_CLASS, name, {"value": 101})
    assert (await place.create(pod("p", priorityClassName=name))).spec.priority == 100
    await place.delete(PRIORITY_CLASS, name)
