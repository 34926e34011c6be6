"""Cluster IPs and health check ports come and go with their Service's write."""

import asyncio
import json

import pytest

from orchestra.base.errors import AlreadyExists, Forbidden, Invalid
from orchestra.objects.kinds import IP_ADDRESS, SERVICE, SERVICE_CIDR
from orchestra.objects.network.ranges import POD_CIDRS, POOL
from tests.unit.store.samples import default_cidr, ip_address, service, service_cidr, service_with

DUAL = "10.96.0.0/16,fd00:96::/112", "10.244.0.0/16,fd00:244::/56"


async def recorded(objects):
    return {each.metadata.name for each in (await objects.list(IP_ADDRESS)).items}


async def patched(objects, **spec):
    return (await objects.patch(SERVICE, "default", "web", "merge", json.dumps({"spec": spec}).encode())).spec


async def test_an_address_comes_and_goes_in_the_services_transaction(objects, store):
    revision = int((await objects.create(default_cidr())).metadata.resourceVersion)
    assert (await objects.create(service("web"), dry_run=True)).spec.clusterIP.startswith("10.96.")
    made = await objects.create(service("web"))
    assert await recorded(objects) == {made.spec.clusterIP}
    assert await objects.update(service("web")) == made
    with pytest.raises(Invalid, match="immutable"):
        await patched(objects, clusterIP="10.96.0.9")
    await objects.delete(SERVICE, "default", "web")
    assert (await recorded(objects), store.revision) == (set(), revision + 2)


async def test_concurrent_creates_fill_the_range_and_a_service_cidr_extends_it(objects):
    await objects.create(default_cidr("10.96.0.0/26"))
    first = await asyncio.gather(*(objects.create(service(f"a{n}")) for n in range(46)))
    assert {each.spec.clusterIP for each in first} == {f"10.96.0.{n}" for n in range(17, 63)}
    kept = await asyncio.gather(*(objects.create(service(f"b{n}")) for n in range(15)))
    assert {each.spec.clusterIP for each in kept} == {f"10.96.0.{n}" for n in range(2, 17)}
    with pytest.raises(Forbidden, match="create a ServiceCIDR"):
        await objects.create(service("web"))
    await objects.create(service_cidr("more", "10.97.0.0/29"))
    assert (await objects.create(service("web"))).spec.clusterIP.startswith("10.97.0.")


@pytest.mark.parametrize("address", ["10.111.0.9", "fd00::9"])
async def test_an_address_outside_of_the_ranges_is_refused(objects, address):
    await objects.create(default_cidr())
    with pytest.raises(Invalid, match="the provided network does not match the current range"):
        await objects.create(service_with(clusterIP=address))


@pytest.mark.parametrize(("address", "again"), [("10.96.0.9",) * 2, ("FD00::0:9", "fd00::9")])
async def test_a_named_address_is_given_once(objects, address, again):
    await objects.create(default_cidr("10.96.0.0/16,fd00::/112", "10.244.0.0/16,fd01::/56"))
    for outcome in ("created", "unchanged"):
        assert (await objects.apply(service_with(clusterIP=address)))[1] == outcome
    assert await recorded(objects) == {again}
    with pytest.raises(AlreadyExists):
        await objects.create(service_with(clusterIP=address))
    await objects.create(service_with("alias", type="ExternalName", externalName="a.example"))
    for write, name in ((objects.create, "other"), (objects.update, "alias")):
        for dry_run in (True, False):
            with pytest.raises(Invalid, match=r"already allocated \(by services/default/web\)"):
                await write(service_with(name, clusterIPs=[again]), dry_run=dry_run)


@pytest.mark.parametrize(
    ("spec", "why"),
    [
        ({"clusterIP": "127.0.0.1"}, "loopback"),
        ({"clusterIP": "fe80::1"}, "link-local"),
        ({"clusterIP": "10.244.3.3"}, "in the pod range"),
        ({"clusterIP": "10.96.0.1"}, "default/kubernetes"),
        ({"clusterIP": "10.96.0.7"}, "by gateways/front"),
        ({"clusterIP": "10.96.0.2", "clusterIPs": ["10.96.0.3"]}, "the same as spec.clusterIP"),
        ({"clusterIPs": ["10.96.0.2", "10.96.0.3"]}, "no more than one IP"),
        ({"clusterIPs": ["None", "10.96.0.3"]}, "first and only"),
        ({"clusterIP": "10.96.0.2", "ipFamilies": ["IPv6"]}, "must be of the family"),
        ({"ipFamilies": ["IPv6"]}, "only an IPv4 service range"),
        ({"ipFamilyPolicy": "RequireDualStack"}, "use PreferDualStack"),
        ({"ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv4", "IPv6"]}, "for two IP families"),
        ({"trafficDistribution": "Near"}, "Unsupported value"),
        ({"healthCheckNodePort": 30_001}, "may only be set"),
    ],
)
async def test_refusals(objects, spec, why):
    await objects.create(default_cidr())
    await objects.create(ip_address("10.96.0.7"))
    with pytest.raises(Invalid, match=why):
        await objects.create(service_with(**spec))


@pytest.mark.parametrize(
    ("ranges", "spec", "families"),
    [
        ((), {"ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6", "IPv4"]}, ["IPv4"]),
        (DUAL, {}, ["IPv4"]),
        (DUAL, {"ipFamilies": ["IPv6"]}, ["IPv6"]),
        (DUAL, {"ipFamilyPolicy": "PreferDualStack"}, ["IPv4", "IPv6"]),
        (DUAL, {"ipFamilyPolicy": "RequireDualStack", "clusterIPs": ["fd00:96::9"]}, ["IPv6", "IPv4"]),
        (("fd00:96::/48", "fd00:244::/56"), {}, ["IPv6"]),
    ],
)
async def test_families(objects, ranges, spec, families):
    await objects.create(default_cidr(*ranges))
    made, _ = await objects.apply(service_with(**spec))
    assert (
        made.spec.ipFamilies
        == ["IPv6" if ":" in each else "IPv4" for each in made.spec.clusterIPs]
        == families
    )
    assert await objects.apply(service_with(**spec)) == (made, "unchanged")


async def test_changes_of_type_and_policy(objects):
    await objects.create(default_cidr(*DUAL))
    await objects.create(service("web"))
    # The patch, and how many addresses and node ports the Service has after it.
    for patch, addresses, ports in (
        ({"ipFamilyPolicy": "RequireDualStack"}, 2, 0),
        ({"type": "LoadBalancer", "externalTrafficPolicy": "Local"}, 2, 2),
        (
            {
                "allocateLoadBalancerNodePorts": False,
                "ports": [{"name": "http", "port": 80, "protocol": "SCTP"}],
            },
            2,
            1,
        ),
        ({"type": "NodePort", "ipFamilyPolicy": "SingleStack"}, 1, 1),
        ({"type": "ExternalName", "externalName": "a.example"}, 0, 0),
        ({"type": "NodePort"}, 1, 1),
        ({"type": "ExternalName"}, 0, 0),
        ({"type": "ClusterIP", "clusterIP": "None"}, 0, 0),
    ):
        spec = await patched(objects, **patch)
        assert await recorded(objects) == set(spec.clusterIPs) - {"None"}, patch
        assert len(await recorded(objects)) == addresses, patch
        assert bool(spec.healthCheckNodePort) + bool(spec.ports[0].nodePort) == ports, patch


async def test_a_health_check_port_is_a_node_port(objects):
    wanted = service_with(type="LoadBalancer", externalTrafficPolicy="Local")
    port = (await objects.create(wanted)).spec.healthCheckNodePort
    assert (await objects.update(wanted)).spec.healthCheckNodePort == port
    with pytest.raises(Invalid, match="already allocated"):
        await objects.create(service("other", "NodePort", port))
    await patched(objects, externalTrafficPolicy="Cluster")
    await objects.create(service("other", "NodePort", port))


async def test_the_clusters_ranges_stay_valid(objects):
    made = await objects.create(default_cidr())
    updated = await objects.update(service_cidr("kubernetes", "10.96.0.0/16"))
    assert (updated.metadata.annotations, updated.spec) == (made.metadata.annotations, made.spec)
    with pytest.raises(Forbidden, match="holds the cluster's ranges"):
        await objects.delete(SERVICE_CIDR, "", "kubernetes")
    with pytest.raises(Forbidden, match="overlaps the pod range"):
        await objects.create(service_cidr("more", "10.244.8.0/24"))
    for notes, error in (({POD_CIDRS: "x"}, Invalid), ({POOL: "10.96.0.9"}, Forbidden)):
        patch = json.dumps({"metadata": {"annotations": notes}}).encode()
        with pytest.raises(error):
            await objects.patch(SERVICE_CIDR, "", "kubernetes", "merge", patch)
