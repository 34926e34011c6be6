"""Which endpoints of hand-written EndpointSlices the agents get, from a hub on a store in memory."""

from contextlib import asynccontextmanager
from unittest import mock

import pytest
import yaml

from orchestra.aio.supervisor import Supervisor
from orchestra.objects.kinds import ENDPOINT_SLICE, EVENT, NAMESPACE, NETWORK_POLICY, NODE, POD, SERVICE
from orchestra.objects.network.endpoint_weights import BACKEND_NAMESPACE
from orchestra.pb import core, discovery, networking
from tests.unit.control.agents.feeds.test_policies import Leader, leading, quiet
from tests.unit.control.agents.leaders import Agent
from tests.unit.objects.traffic.making import namespace, pod, policy

MANAGED_BY = "endpointslice.kubernetes.io/managed-by"
CONTROLLER = {MANAGED_BY: "endpointslice-controller.k8s.io"}
PROXY = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}}"
FRIENDS = "{namespaceSelector: {matchLabels: {team: friends}}, podSelector: {matchLabels: {app: client}}}"
RULES = f"[{{from: [{PROXY}, {FRIENDS}]}}, {{ports: [{{port: 9090}}]}}]"
ONLY_THE_PROXY = f"{{podSelector: {{matchLabels: {{app: vault}}}}, ingress: {RULES}}}"
VAULT = "10.244.1.5"
NODE_ADDRESS = "192.168.1.2"


def service(name, ports="[{port: 80}]", **spec):
    space, name = name.split("/")
    return core.Service(
        metadata={"namespace": space, "name": name}, spec={"ports": yaml.safe_load(ports), **spec}
    )


def endpoint_slice(name, address, port=8080, *, kind="IPv4", port_name="", labels=None, annotations=None):
    space, name = name.split("/")
    labels = {"kubernetes.io/service-name": name, **(labels or {})}
    return discovery.EndpointSlice(
        metadata={"namespace": space, "name": name, "labels": labels, "annotations": annotations},
        addressType=kind,
        endpoints=[{"addresses": [address]}],
        ports=[{"name": port_name, "port": port}],
    )


class Tenants:
    """`bank` has the isolated pod `vault` and the open pod `lobby`. `tenant` writes the slices."""

    def __init__(self, leader, agent):
        self.leader, self.agent, self.objects = leader, agent, leader.objects

    async def passes(self, *objects):
        """Creates objects, and returns whether the agent has the endpoint of the last one, a slice."""
        await self.leader.create(*objects)
        return await self.has_endpoint(objects[-1].metadata.name)

    async def has_endpoint(self, name):
        await quiet()
        return bool(self.agent.objects["endpoint_slice", name].endpoints)


@asynccontextmanager
async def tenants():
    async with leading() as leader:
        settings = {
            "orchestra.dev/pod-cidrs": "10.244.0.0/16",
            "orchestra.dev/cluster-domain": "cluster.local",
        }
        ranges = networking.ServiceCIDR(
            metadata={"name": "kubernetes", "annotations": settings}, spec={"cidrs": ["10.96.0.0/16"]}
        )
        vault = pod("bank/vault", "app=vault", f"{VAULT} fd00:1::5", node="n2")
        vault.spec.containers[0].ports.add(containerPort=8080, hostPort=8888)
        await leader.create(
            ranges,
            *map(namespace, ("bank", "tenant")),
            core.Node(
                metadata={"name": "n2"}, spec={"podCIDR": "10.244.1.0/24", "podCIDRs": ["10.244.1.0/24"]}
            ),
            vault,
            pod("bank/lobby", "app=lobby", "10.244.1.6", node="n2"),
            pod("tenant/own", "app=own", "10.244.1.7", node="n2"),
            policy("bank/vault", ONLY_THE_PROXY),
            policy("tenant/closed", "{podSelector: {}}"),
            service(
                "bank/vault",
                "[{port: 80, nodePort: 30080}]",
                type="NodePort",
                selector={"app": "vault"},
                clusterIP="10.96.0.50",
                externalIPs=["192.168.1.50"],
            ),
            endpoint_slice("bank/vault", VAULT, labels=CONTROLLER),
            service(
                "bank/published",
                "[{port: 8443}]",
                type="LoadBalancer",
                loadBalancerClass="orchestra.dev/host-ports",
                selector={"app": "vault"},
            ),
            endpoint_slice("bank/published", VAULT, labels=CONTROLLER),
            service("bank/lobby", selector={"app": "lobby"}, clusterIP="10.96.0.51"),
            endpoint_slice("bank/lobby", "10.244.1.6", labels=CONTROLLER),
            service("bank/asleep", selector={"app": "asleep"}, clusterIP="10.96.0.52"),
        )
        await leader.objects.mutate(
            NODE,
            "",
            "n2",
            lambda node: node.status.addresses.add(type="InternalIP", address=NODE_ADDRESS),
            subresource="status",
        )
        leader.hub.rounds.table.cluster = "c1"
        agent = Agent("n1")
        await agent.connect(leader.hub)
        try:
            yield Tenants(leader, agent)
        finally:
            await agent.disconnect()


@pytest.mark.parametrize(
    ("address", "port", "kind", "passes"),
    [
        (VAULT, 8080, "IPv4", False),
        (VAULT, 9090, "IPv4", True),
        ("fd00:1:0::0005", 8080, "IPv6", False),
        (f"::ffff:{VAULT}", 8080, "IPv6", False),
        (VAULT, 8080, "FQDN", False),
        ("vault.example.org", 8080, "FQDN", False),
        ("10.96.0.50", 80, "IPv4", False),
        ("192.168.1.50", 80, "IPv4", False),
        (NODE_ADDRESS, 30080, "IPv4", False),
        ("10.244.1.1", 30080, "IPv4", False),
        (NODE_ADDRESS, 8443, "IPv4", False),
        (NODE_ADDRESS, 8888, "IPv4", False),
        ("10.96.0.52", 80, "IPv4", False),
        ("10.244.1.99", 8080, "IPv4", False),
        ("10.96.0.99", 80, "IPv4", False),
        ("10.244.1.6", 8080, "IPv4", True),
        ("10.96.0.51", 80, "IPv4", True),
        ("10.244.1.7", 8080, "IPv4", True),
        (NODE_ADDRESS, 9100, "IPv4", True),
        ("192.168.1.20", 30080, "IPv4", True),
    ],
)
async def test_a_slice_leads_only_where_the_pods_of_its_namespace_could_go(address, port, kind, passes):
    async with tenants() as cluster:
        written = endpoint_slice("tenant/relay", address, port, kind=kind)
        assert await cluster.passes(service("tenant/relay"), written) == passes
        assert await cluster.has_endpoint("vault")


async def test_labels_and_detours_do_not_get_a_slice_through():
    async with tenants() as cluster:
        posing = endpoint_slice("tenant/posing", VAULT, labels=CONTROLLER)
        posing.endpoints[0].targetRef.MergeFrom(core.ObjectReference(kind="Pod", name="own"))
        assert not await cluster.passes(service("tenant/posing", selector={"app": "own"}), posing)
        mirrored = endpoint_slice("tenant/mirrored", VAULT, annotations={BACKEND_NAMESPACE: "bank"})
        assert not await cluster.passes(mirrored)
        # An administrator's slice may lead there, but a tenant may not use it.
        admin = service("kube-system/admin", clusterIP="10.96.0.60")
        assert await cluster.passes(admin, endpoint_slice("kube-system/admin", VAULT))
        assert not await cluster.passes(endpoint_slice("tenant/detour", "10.96.0.60", 80))
        looping = service("tenant/loop", clusterIP="10.96.0.61")
        loop = endpoint_slice("tenant/loop", "10.96.0.61", 80)
        assert await cluster.passes(looping, loop)
        # The proxy would use the Service's targetPort.
        assert await cluster.passes(endpoint_slice("tenant/misnamed", VAULT, 9090, port_name="other"))
        await cluster.leader.create(service("tenant/misnamed", "[{name: web, port: 8080}]"))
        assert not await cluster.has_endpoint("misnamed")


@pytest.mark.parametrize(("address", "passes"), [(VAULT, False), ("10.244.1.6", True), ("10.244.1.7", True)])
async def test_a_headless_service_without_ports_leads_to_every_port(address, passes):
    async with tenants() as cluster:
        assert await cluster.passes(endpoint_slice("tenant/all", address, 9090))
        await cluster.leader.create(service("tenant/all", "[]", clusterIP="None"))
        assert await cluster.has_endpoint("all") == passes


async def test_a_gateways_slice_leads_where_its_backend_may():
    async with tenants() as cluster:
        for backend, passes in (("bank", True), ("tenant", False)):
            copied = endpoint_slice(
                f"default/from-{backend}",
                VAULT,
                labels={MANAGED_BY: "orchestra-edge"},
                annotations={BACKEND_NAMESPACE: backend},
            )
            assert await cluster.passes(copied) == passes


async def test_the_verdict_follows_policies_namespaces_and_pods():
    async with tenants() as cluster:
        leader = cluster.leader
        assert not await cluster.passes(service("tenant/relay"), endpoint_slice("tenant/relay", VAULT))
        await leader.label(NAMESPACE, "", "tenant", "team=friends")
        assert await cluster.has_endpoint("relay")
        await leader.label(NAMESPACE, "", "tenant", "team=others")
        assert not await cluster.has_endpoint("relay")
        await leader.label(POD, "bank", "vault", "app=open")
        assert await cluster.has_endpoint("relay")
        # An isolated pod gets the address of the tenant's own, which has ended.
        assert await cluster.passes(endpoint_slice("tenant/stale", "10.244.1.7"))
        await cluster.objects.mutate(
            POD, "tenant", "own", lambda own: setattr(own.status, "phase", "Succeeded"), subresource="status"
        )
        await leader.create(pod("bank/next", "app=vault", "10.244.1.7", node="n2"))
        assert not await cluster.has_endpoint("stale")
        await cluster.objects.delete(NETWORK_POLICY, "bank", "vault")
        await cluster.objects.delete(NETWORK_POLICY, "tenant", "closed")
        assert await cluster.has_endpoint("stale")
        await leader.create(policy("bank/vault", ONLY_THE_PROXY))
        assert not await cluster.has_endpoint("stale")
        assert (await cluster.objects.get(ENDPOINT_SLICE, "tenant", "stale")).endpoints


async def test_an_agent_that_was_away_learns_of_a_new_verdict():
    async with tenants() as cluster:
        assert await cluster.passes(endpoint_slice("tenant/relay", "10.244.1.6"))
        await cluster.objects.delete(SERVICE, "bank", "asleep")
        await quiet()
        await cluster.agent.disconnect()
        await cluster.leader.label(POD, "bank", "lobby", "app=vault")
        await cluster.agent.connect(cluster.leader.hub)
        assert not await cluster.has_endpoint("relay")
        assert cluster.agent.messages[-1].resumed


async def test_the_verdict_follows_services_nodes_and_host_ports():
    async with tenants() as cluster:
        leader = cluster.leader
        assert await cluster.passes(endpoint_slice("tenant/by-service", "10.96.0.51", 80))
        await leader.create(
            endpoint_slice("bank/more", VAULT, labels={"kubernetes.io/service-name": "lobby"})
        )
        assert not await cluster.has_endpoint("by-service")

        assert await cluster.passes(endpoint_slice("tenant/by-node", "192.168.1.3", 30080))
        await cluster.objects.mutate(
            NODE,
            "",
            "n2",
            lambda node: node.status.addresses.add(type="ExternalIP", address="192.168.1.3"),
            subresource="status",
        )
        assert not await cluster.has_endpoint("by-node")
        await cluster.objects.delete(SERVICE, "bank", "vault")
        assert await cluster.has_endpoint("by-node")

        assert await cluster.passes(endpoint_slice("tenant/by-host-port", NODE_ADDRESS, 7777))
        late = pod("bank/late", "app=vault", "10.244.1.9", node="n2")
        late.spec.containers[0].ports.add(containerPort=8080, hostPort=7777)
        await leader.create(late)
        assert not await cluster.has_endpoint("by-host-port")


async def test_a_new_leader_tells_an_agent_what_the_previous_one_did_not_withhold():
    async with tenants() as cluster, Supervisor("standby") as tasks:
        objects = cluster.objects
        standby = Leader(objects, tasks)
        standby.hub.rounds.table.cluster = "c1"
        await standby.informers.wait_synced()
        standby.hub.follow()
        # Like an older version, the leader lets everything pass.
        cluster.leader.informers._supervisor.cancel("informer/networkpolicies")
        assert await cluster.passes(endpoint_slice("tenant/relay", "10.244.1.6"))
        await objects.create(policy("bank/all", "{podSelector: {}}"))
        for name in ("one", "two"):
            await quiet()
            await objects.create(service(f"tenant/{name}"))
        assert await cluster.has_endpoint("relay")
        standby.hub.start()
        await cluster.agent.connect(standby.hub)
        assert not await cluster.has_endpoint("relay")
        assert cluster.agent.messages[-1].resumed
        await cluster.agent.disconnect()
        standby.hub.stop()


async def test_a_refusal_gets_one_event():
    async with tenants() as cluster:
        leader = cluster.leader
        leader.tasks.start("events", leader.recorder.run)
        assert not await cluster.passes(endpoint_slice("tenant/relay", VAULT))
        await leader.label(POD, "bank", "vault", "more=labels")
        await quiet()
        await leader.recorder.flushed()
        (event,) = (await cluster.objects.list(EVENT, "tenant")).items
        assert (event.involvedObject.name, event.reason, event.count) == ("relay", "EndpointWithheld", 1)


async def test_a_change_costs_only_the_checks_of_the_slices_that_depend_on_it():
    async with tenants() as cluster:
        leader = cluster.leader
        await leader.create(*(endpoint_slice(f"tenant/nas-{it}", f"192.168.2.{it}") for it in range(1, 50)))
        assert await cluster.passes(endpoint_slice("tenant/relay", "10.244.1.6"))
        feed = leader.hub.feed.policies
        with mock.patch.object(feed, "owner_of_address", wraps=feed.owner_of_address) as lookups:
            await leader.label(POD, "bank", "lobby", "app=vault")
            assert not await cluster.has_endpoint("relay")
        assert {call.args for call in lookups.call_args_list} == {("10.244.1.6",)}


async def test_large_policies_count_towards_the_limit_of_a_check():
    async with tenants() as cluster:
        large = policy("bank/large", "{podSelector: {matchLabels: {app: none}}, ingress: [{}]}")
        for number in range(900):
            getattr(large.spec.ingress[0], "from").add().podSelector.matchLabels["app"] = f"{number:050}"
        assert await cluster.passes(large, endpoint_slice("tenant/narrow", "10.244.1.6"))
        wide = endpoint_slice("tenant/wide", "10.244.1.6")
        for number in range(1, 100):
            wide.ports.add(name=f"p{number}", port=number)
        assert not await cluster.passes(wide)
