"""The controllers of cluster IPs, load balancer addresses, Endpoints and topology, on a small cluster."""

import asyncio

import pytest

from orchestra.base.steps import finish
from orchestra.control.controllers.network.plans import endpoint_slices, endpoints_mirroring
from orchestra.migrations.store.runner import migrate_object
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import IP_ADDRESS, NODE, SERVICE, SERVICE_CIDR
from orchestra.objects.network.cluster_ips import is_complete
from orchestra.objects.network.ranges import FORMER_POOL
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.pb import core
from orchestra.store.mvcc.model import DeleteRange, Put, Txn
from tests.unit.control.controllers.cluster import set_ready
from tests.unit.control.controllers.network.test_endpoint_slices import slices
from tests.unit.store.samples import default_cidr, pod, service_with
from tests.webhook_servers import Servers, configuration, hook, rule


async def store_as_0_3_0(world, name, **spec):
    made = service_with(name, **spec)
    made.metadata.uid = name
    set_defaults(made)
    migrate_object(SERVICE, made, store_format=0, has_key=lambda key: False)
    await world.store.txn(Txn(success=[Put(SERVICE.key("default", name).encode(), made.SerializeToString())]))
    return (await world.until(SERVICE, "default", name, is_complete)).spec.clusterIP


async def test_services_of_an_old_master_are_repaired(world):
    await world.objects.create(default_cidr())
    assert await store_as_0_3_0(world, "outside", clusterIP="10.111.0.9") == "10.111.0.9"
    assert await store_as_0_3_0(world, "headless", clusterIP="None") == "None"
    for name, spec in {
        "plain": {},
        "twin": {"clusterIP": "10.111.0.9"},
        "loopback": {"clusterIP": "127.0.0.1"},
        "odd": {"clusterIPs": ["x"], "ipFamilies": ["IPv6", "y"], "ipFamilyPolicy": "RequireDualStack"},
    }.items():
        assert (await store_as_0_3_0(world, name, **spec)).startswith("10.96.")
    assert {name for name, reason, _ in world.notes.events if reason == "ClusterIPReplaced"} == {
        "twin",
        "loopback",
    }
    assert (
        await world.objects.update(service_with("outside", type="NodePort"))
    ).spec.clusterIP == "10.111.0.9"
    lost, _ = await world.objects.delete(IP_ADDRESS, "", "10.111.0.9")
    await world.until(IP_ADDRESS, "", "10.111.0.9", lambda found: found.metadata.uid != lost.metadata.uid)
    await world.store.txn(Txn(success=[DeleteRange(SERVICE.key("default", "outside").encode())]))
    await world.gone(IP_ADDRESS, "", "10.111.0.9")


async def balancer(world, name, **spec):
    await world.objects.create(service_with(name, type="LoadBalancer", **spec))


async def has(world, name, *addresses):
    await world.until(
        SERVICE,
        "default",
        name,
        lambda found: tuple(each.ip for each in found.status.loadBalancer.ingress) == addresses,
    )


async def is_told(world, name, why):
    await world.until_all(
        lambda: any(who == name and why in text for who, _, text in world.notes.events), why
    )


async def claim_by_hand(world, name, address):
    def change(live):
        live.status.loadBalancer.ingress.add(ip=address)

    return await world.objects.mutate(SERVICE, "default", name, change, subresource="status")


async def test_load_balancers_share_the_pool(world):
    ranges = "10.96.0.0/16,fd00:96::/112", "10.244.0.0/16,fd00:244::/56"
    await world.objects.create(default_cidr(*ranges, pool="192.0.2.0/30,2001:db8::7"))
    address = core.NodeAddress(type="InternalIP", address="192.0.2.1")
    await world.objects.mutate(
        NODE, "", "n1", lambda live: live.status.addresses.append(address), subresource="status"
    )
    await world.until(NODE, "", "n1", lambda found: found.status.addresses)
    await balancer(world, "foreign", loadBalancerClass="example.com/lb")
    await balancer(world, "named", loadBalancerIP="192.0.2.3")
    await balancer(world, "dual", ipFamilyPolicy="RequireDualStack")
    await has(world, "named", "192.0.2.3")
    await has(world, "dual", "192.0.2.2", "2001:db8::7")
    for name, wish, why in (
        ("late", "", "no free IPv4 address"),
        ("rival", "192.0.2.3", "belongs to service default/named"),
        ("outside", "192.0.2.9", "not in the load balancer pool"),
        ("typo", "x", "is no IPv4 address"),
    ):
        await balancer(world, name, loadBalancerIP=wish)
        await is_told(world, name, why)
    stolen = await claim_by_hand(world, "late", "192.0.2.2")
    await world.informers.of(SERVICE).wait_revision(int(stolen.metadata.resourceVersion))
    await has(world, "late")
    await world.objects.delete(SERVICE, "default", "named")
    await has(world, "rival", "192.0.2.3")
    await world.objects.update(service_with("dual"))
    await has(world, "late", "192.0.2.2")
    await world.objects.update(default_cidr(*ranges, pool="192.0.2.9-192.0.2.10"))
    await has(world, "outside", "192.0.2.9")
    await has(world, "late", "192.0.2.10")
    await has(world, "foreign")


@pytest.mark.parametrize("ingress", [{"ip": "198.51.100.7"}, {"hostname": "lb.example.com"}])
async def test_another_controllers_address_stays_also_where_the_pool_has_been(world, ingress):
    async def assign_elsewhere(name, entry):
        def change(live):
            live.status.loadBalancer.CopyFrom(core.LoadBalancerStatus(ingress=[entry]))

        return await world.objects.mutate(SERVICE, "default", name, change, subresource="status")

    await world.objects.create(default_cidr(pool="192.0.2.1-192.0.2.2"))
    for name, address in (("theirs", "192.0.2.1"), ("ours", "192.0.2.2")):
        await balancer(world, name)
        await has(world, name, address)
    written = await assign_elsewhere("theirs", ingress)
    await world.objects.update(default_cidr(pool="192.0.2.9-192.0.2.10"))
    await has(world, "ours", "192.0.2.9")
    await world.until(SERVICE_CIDR, "", "kubernetes", lambda it: FORMER_POOL not in it.metadata.annotations)
    assert await world.objects.get(SERVICE, "default", "theirs") == written
    written = await assign_elsewhere("theirs", {"ip": "192.0.2.1"})
    await world.settle()
    assert await world.objects.get(SERVICE, "default", "theirs") == written


async def test_an_address_that_waits_for_a_webhook_is_held_and_holds_up_no_other(world):
    world.objects.remote.transport = Servers(h=lambda it: asyncio.sleep(5 * (it["name"] == "slow"), {}))
    await world.objects.create(default_cidr(pool="192.0.2.1-192.0.2.2"))
    await world.objects.create(configuration("Validating", hook("h", rule("services/status"))))
    await balancer(world, "slow")
    await asyncio.sleep(1)
    await balancer(world, "quick")
    await has(world, "quick", "192.0.2.2")
    assert not (await world.objects.get(SERVICE, "default", "slow")).status.loadBalancer.ingress
    await asyncio.sleep(5)
    await has(world, "slow", "192.0.2.1")


async def test_without_a_pool_the_status_is_left_alone(world):
    await world.objects.create(default_cidr())
    await balancer(world, "web")
    await is_told(world, "web", "--load-balancer-pool")
    written = await claim_by_hand(world, "web", "192.0.2.2")
    await world.settle()
    assert await world.objects.get(SERVICE, "default", "web") == written


async def test_hints_follow_the_nodes_zone_and_the_service(world):
    async def until(*wanted):
        await world.until_all(
            lambda: (
                [
                    (each.zone, [hint.name for hint in (*each.hints.forZones, *each.hints.forNodes)])
                    for part in slices(world)
                    for each in part.endpoints
                ]
                == [wanted]
            )
        )

    backend = pod("one", app="web")
    backend.spec.nodeName = "n1"
    await world.objects.create(backend)
    await world.objects.create(service_with(trafficDistribution="PreferSameNode"))
    await until("", ["n1"])
    await world.objects.mutate(NODE, "", "n1", lambda live: live.metadata.labels.update({ZONE_LABEL: "a"}))
    await until("a", ["a", "n1"])
    await world.objects.update(service_with(trafficDistribution="PreferClose"))
    await until("a", ["a"])
    await world.objects.update(service_with())
    await until("a", [])


def running(name, *addresses, ready=True):
    made = pod(name)
    made.metadata.uid, made.status.podIP = name, addresses[0]
    made.status.podIPs.extend(core.PodIP(ip=each) for each in addresses)
    set_ready(made, ready, 0)
    return made


def planned(pods, *families):
    service = service_with(ipFamilies=families)
    made = endpoint_slices.plan(endpoint_slices.EndpointsObserved(service, pods, [])).create
    by_family = {part.addressType: [each.addresses[0] for each in part.endpoints] for part in made}
    return by_family, finish(endpoints_mirroring.build_endpoints(service, made, None))


def test_each_family_has_its_slices_and_endpoints_have_each_pod_once():
    pods = [running("dual", "10.244.0.2", "fd00::2"), running("host", "192.0.2.1", ready=False)]
    assert planned([], "IPv6", "IPv4")[0] == {"IPv4": [], "IPv6": []}
    assert planned(pods, "IPv6")[0] == {"IPv4": ["192.0.2.1"], "IPv6": ["fd00::2"]}
    by_family, filled = planned(pods, "IPv6", "IPv4")
    assert by_family == {"IPv4": ["10.244.0.2", "192.0.2.1"], "IPv6": ["fd00::2"]}
    (subset,) = filled.subsets
    assert [[each.ip for each in part] for part in (subset.addresses, subset.notReadyAddresses)] == [
        ["fd00::2"],
        ["192.0.2.1"],
    ]


def test_large_endpoints_lose_unready_addresses_first():
    _, filled = planned([running(f"p{n}", f"fd00::{n}", ready=n > 5) for n in range(1, 1004)], "IPv6")
    assert (len(filled.subsets[0].addresses), len(filled.subsets[0].notReadyAddresses)) == (998, 2)
    assert filled.metadata.annotations[endpoints_mirroring.OVER_CAPACITY] == "truncated"


async def test_an_address_that_a_node_gives_up_goes_to_a_pending_service(world):
    await world.objects.create(default_cidr(pool="192.0.2.1/32"))
    address = core.NodeAddress(type="InternalIP", address="192.0.2.1")
    await world.objects.mutate(
        NODE, "", "n1", lambda live: live.status.addresses.append(address), subresource="status"
    )
    await world.until(NODE, "", "n1", lambda found: found.status.addresses)
    await balancer(world, "web", loadBalancerIP="192.0.2.1")
    await is_told(world, "web", "node n1")
    await asyncio.sleep(1)
    await world.objects.mutate(
        NODE, "", "n1", lambda live: live.status.ClearField("addresses"), subresource="status"
    )
    await has(world, "web", "192.0.2.1")
