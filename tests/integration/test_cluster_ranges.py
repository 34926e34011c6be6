"""Masters settle the cluster's ranges, and the Service kubernetes leads to them."""

import asyncio
import ssl
import subprocess
from contextlib import AsyncExitStack

import pytest

from orchestra.base.addresses import LOCAL_API_HOST
from orchestra.base.errors import OrchestraError
from orchestra.master.networking import machine_networks
from orchestra.objects.network.ranges import comma_separated, ranges_of
from orchestra_agent.network.kernel import netns
from tests.integration.access.secure_master import secure_master
from tests.needs import needs_pod_network
from tests.waiting import until


async def until_api_endpoints(client, addresses):
    """Waits until the slices of the Service kubernetes list just the masters with these addresses."""

    async def listed():
        slices = await client.list(
            "endpointslices", "default", labels="kubernetes.io/service-name=kubernetes"
        )
        return {
            f"{each.addresses[0]}:{part.ports[0].port}" for part in slices.items for each in part.endpoints
        }

    wanted = {each.replace("127.0.0.1:", f"{LOCAL_API_HOST}:") for each in addresses}
    await until(listed, lambda found: found == wanted)


async def test_the_ranges_are_kept_until_the_owner_changes_them(tmp_path):
    flags = "--pod-cidr=198.18.0.0/16", "--service-cidr=198.19.0.0/24", "--cluster-domain=home.arpa"
    async with secure_master(tmp_path, *flags) as master:
        await until_api_endpoints(master.owner, [master.address])
        code, _, err = await master.run("create service clusterip far --tcp 80 --clusterip 10.111.0.9")
        assert (code, "use an address of 198.19.0.0/24" in err) == (1, True)
        await master.good("create service clusterip near --tcp 80 --clusterip 198.19.0.9")
    with pytest.raises(
        OrchestraError, match=r"--pod-cidr is 10.1.0.0/16, but this cluster has 198.18.0.0/16"
    ):
        async with secure_master(tmp_path, "--pod-cidr=10.1.0.0/16"):
            pass
    async with secure_master(tmp_path, "--load-balancer-pool=192.0.2.7") as master:
        await until_api_endpoints(master.owner, [master.address])
        line = (
            "Network: pods 198.18.0.0/16; services 198.19.0.0/24; load balancers 192.0.2.7; domain home.arpa"
        )
        assert line in await master.good("cluster-info")
        await master.owner.patch("servicecidrs", "", "kubernetes", {"spec": {"cidrs": ["198.19.1.0/24"]}})

        await until(lambda: master.good("get services"), lambda shown: "198.19.1.1 " in shown)
        await until(lambda: master.good("get services -n kube-system"), lambda shown: "198.19.1.10 " in shown)
        context = ssl.create_default_context(cadata=(await master.owner.authorities()).decode())
        context.set_alpn_protocols(["h2"])
        for name in (
            "198.19.1.1",
            "kubernetes.default",
            "kubernetes.default.svc",
            "kubernetes.default.svc.home.arpa",
        ):
            _, writer = await asyncio.open_connection(
                *master.address.split(":"), ssl=context, server_hostname=name
            )
            writer.transport.abort()


async def test_clusters_that_start_together_get_different_ranges(tmp_path):
    async with AsyncExitStack() as stack:
        masters = await asyncio.gather(
            *(stack.enter_async_context(secure_master(tmp_path / name)) for name in "ab")
        )
        found = [ranges_of(await each.owner.get("servicecidrs", "", "kubernetes")) for each in masters]
        assert len({block for each in found for block in (*each.pods, *each.services)}) == 4


@needs_pod_network
def test_routes_are_read_from_the_kernel():
    commands = """link add eth0 type veth peer name orch0
        link set eth0 up
        link set orch0 up
        address add 192.0.2.9/24 dev eth0
        address add 10.244.0.1/24 dev orch0
        route add default via 192.0.2.1
        route add 10.8.0.0/14 via 192.0.2.1
        route add fd00:1::/48 dev orch0
        route add blackhole 10.96.0.0/16
        route add unreachable fd00:2::/48"""
    with netns.entered(None):
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)
        routes, uplinks = machine_networks.routes(), machine_networks.uplink_networks()
    assert {
        (str(each.network), each.is_agent_route, each.is_direct)
        for each in routes
        if not each.network.is_link_local and not each.network.is_loopback
    } == {
        ("192.0.2.0/24", False, True),
        ("10.244.0.0/24", True, True),
        ("10.8.0.0/14", False, False),
        ("fd00:1::/48", True, True),
    }
    assert comma_separated(each for each in uplinks if each.version == 4) == "192.0.2.0/24"
