"""A node that returns from being lost keeps its own ready pods in their Services."""

import asyncio

import pytest

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import core, discovery
from orchestra_agent.daemon.own_endpoints import OwnEndpoints
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL

ADDRESS = "10.244.0.2"


def pod(*, is_ready: bool = True, app: str = "web") -> core.Pod:
    return core.Pod(
        metadata={"namespace": "default", "labels": {"app": app}},
        status={"conditions": [{"type": "Ready", "status": str(is_ready)}]},
    )


def lost_slice() -> discovery.EndpointSlice:
    return discovery.EndpointSlice(
        metadata={"namespace": "default", "name": "web-1", "labels": {SERVICE_NAME_LABEL: "web"}},
        endpoints=[{"addresses": [ADDRESS], "nodeName": "n1", "conditions": {"ready": False}}],
    )


class Node:
    def __init__(self, *pods: core.Pod) -> None:
        self.pods = list(pods)
        self.catalog = ServiceCatalog()
        self.catalog.set_service(
            core.Service(metadata={"namespace": "default", "name": "web"}, spec={"selector": {"app": "web"}})
        )
        self.endpoints = OwnEndpoints(
            "n1",
            self.catalog,
            lambda address: self.pods if address == ADDRESS else [],
            self.catalog.set_slice,
        )

    def is_served(self) -> bool:
        return any(each.endpoints[0].conditions.ready for each in self.catalog.slices(("default", "web")))


def test_a_correction_begins_with_a_snapshot_and_ends_when_the_masters_agree() -> None:
    node = Node(pod(), pod(is_ready=False, app="other"))
    node.endpoints.set_slice(lost_slice(), is_in_snapshot=True)
    assert node.is_served()
    node.endpoints.set_slice(lost_slice())
    assert node.is_served()
    agreeing = lost_slice()
    agreeing.endpoints[0].conditions.ready = True
    node.endpoints.set_slice(agreeing)
    node.endpoints.set_slice(lost_slice())
    assert not node.is_served()


@pytest.mark.parametrize(
    "pods", [[], [pod(is_ready=False)], [pod(), pod(is_ready=False)], [pod(app="other")]]
)
def test_an_endpoint_needs_its_pod_to_be_ready(pods: list[core.Pod]) -> None:
    node = Node(*pods)
    node.endpoints.set_slice(lost_slice(), is_in_snapshot=True)
    assert not node.is_served()


@pytest.mark.parametrize(
    "change",
    [
        {"endpoints": [{"addresses": [ADDRESS], "nodeName": "n2", "conditions": {"ready": False}}]},
        {
            "endpoints": [
                {
                    "addresses": [ADDRESS],
                    "nodeName": "n1",
                    "conditions": {"ready": False, "terminating": True},
                }
            ]
        },
        {"metadata": {"labels": {"endpointslice.kubernetes.io/managed-by": "a-mesh"}}},
        {"metadata": {"annotations": {WAKES: "true"}}},
    ],
)
def test_other_reasons_to_be_not_ready_stand(change: dict[str, object]) -> None:
    received = lost_slice()
    if "endpoints" in change:
        received.ClearField("endpoints")
    received.MergeFrom(discovery.EndpointSlice(**change))
    node = Node(pod())
    node.endpoints.set_slice(received, is_in_snapshot=True)
    assert not node.is_served()


async def test_a_pod_that_fails_meanwhile_leaves_without_a_word_from_the_masters() -> None:
    node = Node(pod())
    node.endpoints.set_slice(lost_slice(), is_in_snapshot=True)
    synced = asyncio.Event()

    async def sync() -> None:
        synced.set()

    running = asyncio.create_task(node.endpoints.run(sync))
    node.pods = [pod(is_ready=False)]
    node.endpoints.pod_changed("uid")
    await synced.wait()
    running.cancel()
    assert not node.is_served()
