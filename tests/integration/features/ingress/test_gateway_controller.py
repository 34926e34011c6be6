"""The Gateway API's controller with the bundled definitions, on a master in memory. A report stands for a node."""

import asyncio
from contextlib import asynccontextmanager

import pytest
import yaml

from orchestra.aio.actor import OnDemand
from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver.bundled import bundled_definitions
from orchestra.control.agents.feeds.routes import RouteFeed
from orchestra.control.agents.sessions import SessionTable
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.control.home.tracker import Home
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.demand import EdgeDemand
from orchestra.features.ingress.control.setup import start_edge
from orchestra.objects.codec.content import content_of
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION, ENDPOINT_SLICE, NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.gateways import GROUP
from orchestra.pb import core, discovery, meta, networking
from orchestra.pb import routes_v1_pb2 as routes
from scripts.harness.bundled_crds import gateway_crd
from tests.contract.apis.grpc_api import grpc_api
from tests.unit.control.controllers.cluster import World
from tests.unit.features.ingress.control.gateways.planning import HTTP, TO_WEB, said
from tests.waiting import until


def manifest(kind, name, spec):
    made = {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": {"name": name}}
    return {**made, "spec": yaml.safe_load(spec)}


@pytest.fixture
async def world():
    made = World(ControllerSettings(), bundled_definitions())
    await made.start()
    spec = networking.ServiceCIDRSpec(cidrs=["10.96.0.0/24"])
    noted = {"orchestra.dev/pod-cidrs": "10.244.0.0/16", "orchestra.dev/cluster-domain": "cluster.local"}
    metadata = meta.ObjectMeta(name="kubernetes", annotations=noted)
    await made.objects.create(networking.ServiceCIDR(metadata=metadata, spec=spec))
    await made.until(SERVICE_CIDR, "", "kubernetes", bool)
    await made.add_node("n1")

    def report(node):
        node.status.nodeInfo.kubeletVersion = "v1.34.0+orchestra.0.5.0"
        node.status.addresses.add(type="InternalIP", address="192.0.2.1")

    await made.objects.mutate(NODE, "", "n1", report, subresource="status")
    yield made
    await made.stop()


@asynccontextmanager
async def leading(world):
    """One term of a leader. Yields its edge and its feed, once the model is complete."""
    feed = RouteFeed(SessionTable(world.liveness, world.clock))
    context = world.group.context
    home = Home(context.objects, context.informers, context.clock)
    edge = OnDemand(lambda: lambda: Edge(context, feed, lambda: asyncio.sleep(0, ""), home))
    async with Supervisor("term") as tasks:
        start_edge(EdgeDemand(context, feed), edge, tasks)
        await asyncio.wait_for(feed.completed.wait(), 60)
        yield edge, feed


async def status(world, kind, name, holds):
    async def look():
        found = world.objects.kinds.in_group(GROUP, kind)
        listed = (await world.objects.list(found)).items if found else ()
        return next((content_of(each).get("status") for each in listed if each.metadata.name == name), None)

    return await until(look, lambda found: found and holds(found))


async def test_installing_the_definitions_creates_the_class(world):
    async with grpc_api(world.objects) as client, leading(world):
        await client.create(gateway_crd("gatewayclasses"))
        await status(world, "GatewayClass", "orchestra", lambda found: "supportedFeatures" in found)


async def test_life_of_a_gateway(world):
    services = world.informers.of(SERVICE)
    async with grpc_api(world.objects) as client:
        async with leading(world) as (edge, feed):
            assert edge.actor is None
            gateway = (
                f"{{gatewayClassName: orchestra, listeners: [{HTTP}], infrastructure: {{labels: LABELS}}}}"
            )
            await client.apply(manifest("Gateway", "g", gateway.replace("LABELS", "{old: x}")))
            await status(world, "GatewayClass", "orchestra", lambda found: "supportedFeatures" in found)
            waiting = await status(world, "Gateway", "g", lambda found: "listeners" in found)
            assert said(waiting["conditions"]) == {"Accepted": "True/Accepted", "Programmed": "False/Pending"}

            service = await world.until(SERVICE, "default", "g-orchestra", bool)
            ports = {"nodes/80": 80, "default/g/80": service.spec.ports[0].targetPort.intVal}
            report = routes.ProxyReport(ports=ports).SerializeToString()
            feed.record_report("n1", report)
            served = await status(world, "Gateway", "g", lambda found: "addresses" in found)
            assert [each["value"] for each in served["addresses"]] == ["192.0.2.1", service.spec.clusterIP]
            await client.apply(manifest("Gateway", "g", gateway.replace("LABELS", "{new: x}")))
            await world.until(SERVICE, "default", "g-orchestra", lambda it: "new" in it.metadata.labels)
            assert "old" not in services.get("default", "g-orchestra").metadata.labels

            await client.create(gateway_crd("gateways"))
            await client.apply(
                manifest("HTTPRoute", "r", f"{{parentRefs: [{{name: g}}], rules: [{{{TO_WEB}}}]}}")
            )
            [parent] = (await status(world, "HTTPRoute", "r", bool))["parents"]
            assert said(parent["conditions"])["ResolvedRefs"] == "False/BackendNotFound"
            await status(world, "Gateway", "g", lambda found: found["listeners"][0]["attachedRoutes"] == 1)
            revision, entries = await world.settle(), feed.snapshot("n1")

        async with leading(world) as (_, feed):
            assert feed.snapshot("n1") == entries
            assert await world.settle() == revision
            feed.record_report("n1", report)
            assert await world.settle() == revision

            await world.objects.delete(world.objects.kinds.in_group(GROUP, "GatewayClass"), "", "orchestra")
            await status(world, "GatewayClass", "orchestra", lambda found: "supportedFeatures" in found)
            await world.settle()
            assert services.get("default", "g-orchestra").metadata.uid == service.metadata.uid

            await client.apply(manifest("Gateway", "g", f"{{gatewayClassName: none, listeners: [{HTTP}]}}"))
            orphaned = await status(world, "Gateway", "g", lambda found: "addresses" not in found)
            assert said(orphaned["conditions"])["Programmed"] == "Unknown/Pending"
            await world.gone(SERVICE, "default", "g-orchestra")
            await client.apply(manifest("Gateway", "g", gateway.replace("LABELS", "{}")))
            await world.until(SERVICE, "default", "g-orchestra", bool)

            await world.objects.delete(CUSTOM_RESOURCE_DEFINITION, "", f"gateways.{GROUP}")
            await world.gone(SERVICE, "default", "g-orchestra")
            await status(world, "HTTPRoute", "r", lambda found: not found["parents"])
            await until(lambda: not feed.snapshot("n1"))


async def test_a_udp_route_follows_the_endpoints_of_its_backend(world):
    def forwarded_to():
        listed = world.informers.of(ENDPOINT_SLICE).list()
        return {
            (each.metadata.labels["kubernetes.io/service-name"], endpoint.addresses[0], each.ports[0].port)
            for each in listed
            if each.metadata.name != "dns"
            for endpoint in each.endpoints
        }

    services = ("g-orchestra", "g-orchestra-udp")
    port = {"name": "dns", "protocol": "UDP"}
    metadata = {"namespace": "default", "name": "dns", "labels": {"kubernetes.io/service-name": "dns"}}
    await world.objects.create(core.Service(metadata=metadata, spec={"ports": [{**port, "port": 53}]}))
    endpoints = {"ports": [{**port, "port": 5353}], "endpoints": [{"addresses": ["10.244.0.5"]}]}
    await world.objects.create(discovery.EndpointSlice(metadata=metadata, addressType="IPv4", **endpoints))
    async with grpc_api(world.objects) as client, leading(world):
        gateway = "{gatewayClassName: orchestra, listeners: [{name: quic, port: 443, protocol: UDP}]}"
        await client.apply(manifest("Gateway", "g", gateway))
        route = "{parentRefs: [{name: g}], rules: [{backendRefs: [{name: dns, port: 53}]}]}"
        await client.apply(manifest("UDPRoute", "r", route))
        await until(lambda: forwarded_to() == {(name, "10.244.0.5", 5353) for name in services})

        def move(live):
            live.endpoints[0].addresses[0] = "10.244.0.6"

        await world.objects.mutate(ENDPOINT_SLICE, "default", "dns", move)
        await until(lambda: forwarded_to() == {(name, "10.244.0.6", 5353) for name in services})
        await status(
            world, "Gateway", "g", lambda it: said(it["conditions"])["Programmed"] == "True/Programmed"
        )
