"""Which fronts a node's report concerns. Each Gateway of a named front is reconciled."""

import asyncio

from orchestra.features.ingress.control.proxies import REPORT_SECONDS
from orchestra.objects.kinds import NODE
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.leader import ingress, leading
from tests.waiting import until


async def test_a_report_concerns_only_the_fronts_in_which_it_differs():
    async with leading() as leader:
        agent, told = await leader.join("n1"), []
        await leader.create(ingress("web", "a.org/ web"))
        await until(lambda: leader.addresses("web"))
        leader.runner.control_plane.edge.actor.front_status_changed.subscribe(told.append)
        ports = {"nodes/80": 80, "nodes/443": 443, "a/g/80": 61000}
        unserved = {"a/h/80": "taken"}
        for fields, fronts in (
            ({}, ["a/g/80"]),
            ({"unserved_fronts": unserved}, ["a/h/80"]),
            ({"problem": "HAProxy is missing"}, None),
        ):
            agent.report = routes.ProxyReport(ports=ports, **fields)
            agent.send_report()
            assert await until(told.copy) == [fronts]
            told.clear()


async def test_the_report_deadlines_of_a_deleted_node_are_forgotten():
    async with leading() as leader:
        await leader.create(ingress("web", "a.org/ web"))
        for _ in range(2):
            agent = await leader.join("n1", is_silent=True)
            await asyncio.sleep(1)
            proxies = leader.runner.control_plane.edge.actor.proxies
            assert proxies.selected_nodes == ["n1"]
            assert not proxies.front_status("nodes/80").is_known
            await asyncio.sleep(REPORT_SECONDS + 1)
            assert proxies.front_status("nodes/80").is_known
            # Delete the node while it is ready, because a node that is not ready has no deadline.
            await leader.objects.delete(NODE, "", "n1")
            await asyncio.sleep(1)
            assert not proxies._is_overdue
            await agent.disconnect()


async def test_with_several_sites_an_ingress_lists_only_public_addresses_if_there_is_one():
    async def place(name, site, address):
        def change(node):
            node.metadata.labels[SITE_LABEL] = site
            return True

        def change_status(node):
            node.status.addresses[0].address = address
            return True

        await leader.objects.mutate(NODE, "", name, change)
        await leader.objects.mutate(NODE, "", name, change_status, subresource="status")

    async def wait_for(*addresses):
        await until(lambda: leader.addresses("web"), lambda listed: sorted(listed) == list(addresses))

    async with leading() as leader:
        await leader.join("pi")
        await leader.join("vm")
        await leader.create(ingress("web", "a.org/ web"))
        await place("pi", "home", "192.168.1.11")
        await place("vm", "home", "203.0.113.5")
        await wait_for("192.168.1.11", "203.0.113.5")
        await place("vm", "cloud", "203.0.113.5")
        await wait_for("203.0.113.5")
        await place("vm", "cloud", "10.0.0.5")
        await wait_for("10.0.0.5", "192.168.1.11")

        def add_name(node):
            node.status.addresses.add(type="ExternalDNS", address="home.example.org")

        await leader.objects.mutate(NODE, "", "pi", add_name, subresource="status")
        await wait_for("home.example.org")
