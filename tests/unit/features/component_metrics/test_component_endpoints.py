"""The Services of a monitoring stack get masters and nodes as their endpoints."""

import asyncio

import pytest

from orchestra.aio.prometheus import Metrics
from orchestra.base.versions import REPORTED_VERSION
from orchestra.control.controllers.framework.queue_metrics import add_queue_metrics
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.network.plans.endpoint_slices import lists_components
from orchestra.features.component_metrics.endpoints import (
    ComponentEndpointsReconciler,
    MasterAddresses,
)
from orchestra.features.component_metrics.plan import Target, build_slices, node_target
from orchestra.objects import intstr
from orchestra.objects.components import DNS, ETCD, KUBE_PROXY, SCHEDULER, Component, component_of
from orchestra.objects.kinds import ENDPOINTS, NODE, SERVICE
from orchestra.pb import core
from tests.scrapes import Scrape
from tests.unit.control.controllers.cluster import World, replica_set


def service(selector: dict[str, str], *targets: int | str, namespace: str = "kube-system") -> core.Service:
    ports = [
        core.ServicePort(name=f"p{number}", port=80 + number, targetPort=intstr.of(target))
        for number, target in enumerate(targets)
    ]
    metadata = {"namespace": namespace, "name": next(iter(selector.values()), "none")}
    return core.Service(metadata=metadata, spec={"clusterIP": "None", "selector": selector, "ports": ports})


def service_for(component: Component) -> core.Service:
    return service({component.label: component.name}, component.port)


def node_status(version: str = REPORTED_VERSION) -> core.NodeStatus:
    return core.NodeStatus(
        nodeInfo={"kubeletVersion": version}, addresses=[{"type": "InternalIP", "address": "192.0.2.11"}]
    )


@pytest.mark.parametrize(
    ("asked", "component"),
    [
        (service({"component": "etcd", "tier": "control-plane"}, 2381), ETCD),
        (service({"k8s-app": "kube-dns"}, "metrics"), DNS),
        (service({"k8s-app": "kube-dns"}, 53, 9153), None),
        (service({"component": "etcd"}, 2379), None),
        (service({"component": "etcd", "app": "mine"}, 2381), None),
        (service({"tier": "control-plane"}, 2381), None),
        (service({}, 2381), None),
        (service({"component": "etcd"}), None),
        (service({"component": "etcd"}, 2381, namespace="default"), None),
    ],
)
def test_which_services_are_metrics_services(asked: core.Service, component: Component | None) -> None:
    assert component_of(asked) == component


def test_a_node_that_would_not_answer_is_no_target() -> None:
    assert node_target(core.Node(status=node_status()), KUBE_PROXY) == Target("192.0.2.11", is_ready=False)
    assert node_target(core.Node(status=node_status()), DNS) is None
    for version in ("simulated", "", "v1.34.3"):
        assert node_target(core.Node(status=node_status(version)), KUBE_PROXY) is None


def test_many_nodes_are_split_by_family_and_size() -> None:
    targets = [Target(f"192.0.2.{number}", is_ready=True) for number in range(150)]
    targets += [Target("fd00::1", is_ready=True), Target("192.0.2.1", is_ready=False)]
    slices = build_slices(service_for(KUBE_PROXY), KUBE_PROXY, targets)
    sizes = [(each.addressType, len(each.endpoints)) for each in slices]
    assert sizes == [("IPv4", 100), ("IPv4", 50), ("IPv6", 1)]
    assert len({each.metadata.name for each in slices}) == 3
    assert all(endpoint.conditions.ready for each in slices for endpoint in each.endpoints)


def test_only_slices_in_kube_system_list_components() -> None:
    (built,) = build_slices(service_for(ETCD), ETCD, [Target("192.0.2.1", is_ready=True)])
    assert lists_components(built)
    built.metadata.namespace = "tenant"
    assert not lists_components(built)


async def test_endpoints_follow_masters_and_nodes_and_nothing_is_written_when_idle(world: World) -> None:
    members = [("192.0.2.1", 7070), ("192.0.2.2", 7070)]
    running = members[:]
    masters = MasterAddresses(
        *(lambda found=found: asyncio.sleep(0, found) for found in (members[:1], running, members))
    )
    controller = Controller("components", ComponentEndpointsReconciler(world.group.context, masters), 1)
    world.supervisor.start("components", controller.run)

    async def listed(component: Component) -> tuple[list[str], list[str]]:
        await asyncio.sleep(15)
        subsets = (await world.objects.get(ENDPOINTS, "kube-system", component.name)).subsets
        assert all(port.port == component.port for subset in subsets for port in subset.ports)
        ready = [each.ip for subset in subsets for each in subset.addresses]
        return ready, [each.ip for subset in subsets for each in subset.notReadyAddresses]

    def report(node: core.Node) -> None:
        node.status.MergeFrom(node_status())

    for component in (SCHEDULER, ETCD, KUBE_PROXY):
        await world.objects.create(service_for(component))
    assert await listed(SCHEDULER) == (["192.0.2.1"], [])
    assert await listed(KUBE_PROXY) == ([], [])
    await world.objects.mutate(NODE, "", "n1", report, subresource="status")
    assert await listed(KUBE_PROXY) == (["192.0.2.11"], [])
    running.pop()
    assert await listed(ETCD) == (["192.0.2.1"], ["192.0.2.2"])
    revision = world.store.revision
    await asyncio.sleep(120)
    assert world.store.revision == revision
    await world.objects.mutate(SERVICE, "kube-system", "etcd", lambda it: it.spec.selector.update(app="mine"))
    assert await listed(ETCD) == ([], [])


async def test_each_work_queue_is_measured_and_reported_in_one_place(world: World) -> None:
    def scrape(*, of_api_server: bool) -> Scrape:
        metrics = Metrics()
        add_queue_metrics(metrics, of_api_server=of_api_server)
        return Scrape(metrics.text())

    await world.settle()
    assert scrape(of_api_server=False).total("workqueue_adds_total") == 0
    await world.objects.create(replica_set("web"))
    await world.settle()
    found = scrape(of_api_server=False)
    adds = found.total("workqueue_adds_total", name="replicaset")
    assert adds > 0
    assert found.total("workqueue_queue_duration_seconds_count", name="replicaset") == adds
    assert found.total("workqueue_work_duration_seconds_count", name="replicaset") == adds
    api_queues = scrape(of_api_server=True).values_of("workqueue_depth", "name")
    assert "crd-naming" in api_queues - found.values_of("workqueue_depth", "name")


async def test_controllers_with_one_name_share_their_series(world: World) -> None:
    masters = MasterAddresses(*[lambda: asyncio.sleep(0, [])] * 3)
    twins = [ComponentEndpointsReconciler(world.group.context, masters) for _ in range(2)]
    for number, reconciler in enumerate(twins):
        world.supervisor.start(f"twin-{number}", Controller("twin", reconciler, 1).run)
    await world.settle()
    add_queue_metrics(Metrics(), of_api_server=False)
    for reconciler in twins:
        reconciler.queue.add(("default", "missing"))
    metrics = Metrics()
    add_queue_metrics(metrics, of_api_server=False)
    found = Scrape(metrics.text())
    assert found.total("workqueue_depth", name="twin") == 2
    assert found.total("workqueue_adds_total", name="twin") == 2
