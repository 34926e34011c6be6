"""The list of what can be reached, in a real browser. The agents are simulated."""

from playwright.async_api import expect

from orchestra.pb import core
from tests.integration.features.dashboard.visits import MARKS, NARROW, serious_faults, site_of
from tests.integration.mesh_members import three_sites

pytestmark = MARKS


async def test_a_node_port_is_listed_with_the_public_node_and_leads_to_its_service(browser):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
    async with site_of(browser, 0) as site, three_sites(site.cluster.server), site.visit() as page:
        await site.client.create(core.Service(metadata={"name": "web", "namespace": "default"}, spec=spec))
        await page.get_by_role("link", name="Exposure").click()
        table = page.get_by_role("group", name="Ports and host names")
        await expect(table.get_by_role("row").nth(1)).to_contain_text(
            "TCP 30080defaultservice/webThe internet, at vmNone"
        )
        await expect(table).to_contain_text("UDP 7072")
        await page.set_viewport_size(NARROW)
        await expect(table).to_have_attribute("data-layout", "stacked")
        assert await serious_faults(page) == []
        await table.get_by_role("link", name="service/web").click()
        await expect(page.get_by_role("heading", level=1)).to_contain_text("web")
        async with site.user("view", "default") as viewer, site.visit("exposure", client=viewer) as denied:
            await expect(denied.get_by_role("alert")).to_contain_text("nodes")
            await expect(denied.get_by_role("link", name="Exposure")).to_have_count(0)
