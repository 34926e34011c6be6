"""The view of the mesh in a real browser. The agents are simulated."""

from playwright.async_api import expect

from tests.integration.features.dashboard.visits import MARKS, NARROW, go, serious_faults, site_of, verdict
from tests.integration.mesh_members import break_path, three_sites

pytestmark = MARKS


async def test_the_paths_are_shown_and_a_broken_one_names_the_port(browser):
    async with (
        site_of(browser, 0) as site,
        three_sites(site.cluster.server) as (vm, _, pi2, _),
        site.visit() as page,
    ):
        await page.get_by_role("link", name="Mesh").click()
        paths = page.get_by_role("group", name="Paths")
        await expect(paths).to_contain_text("desk ↔ pi1Relayed by vm30 ms")
        break_path(vm, pi2)
        await expect(paths.get_by_role("row").nth(1)).to_contain_text("pi2 ↔ vmDown")
        advice = "Allow packets from pi2 to UDP port 7072 at 203.0.113.5 (vm)"
        await expect(page.get_by_role("main")).to_contain_text(advice)
        await expect(page.get_by_role("main")).to_contain_text("no handshake <b>yet</b>")
        await page.set_viewport_size(NARROW)
        await expect(paths).to_have_attribute("data-layout", "stacked")
        assert await serious_faults(page) == []
        await go(page, "")
        await expect(verdict(page)).to_contain_text(advice)
        async with site.user("view", "default") as viewer, site.visit("mesh", client=viewer) as denied:
            await expect(denied.get_by_role("alert")).to_contain_text("nodes")
            await expect(denied.get_by_role("link", name="Mesh")).to_have_count(0)
