"""What could not be loaded, or was denied, appears without a reload once the cause is gone."""

import pytest
from playwright.async_api import expect

from tests.integration.clusters import PATIENT
from tests.integration.features.dashboard.visits import MARKS, card, editor, go, site_of, workload

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]


async def test_a_view_that_is_first_opened_without_a_master_loads_when_it_is_back(browser):
    async with site_of(browser, 0, master_flags=[PATIENT], keep=False) as site, site.visit() as page:
        await page.evaluate("window.isFirstDocument = true")
        site.cluster.kill(site.cluster.master)
        await expect(page.get_by_text("Not connected")).to_be_visible()
        await go(page, "create/manifests")
        await expect(page.get_by_role("alert")).to_contain_text("No master answers")
        await site.cluster.restart(site.cluster.master)
        await expect(editor(page)).to_be_visible()
        await expect(page.locator(".tabs")).to_have_css("display", "flex")
        assert await page.evaluate("window.isFirstDocument")


async def test_a_style_and_a_module_that_break_off_are_loaded_again(site):
    async with site.visit() as page:
        for path in ("styles/objects.css", "parts/code-editor.js"):
            await page.route(f"**/{path}", lambda route: route.abort(), times=1)
        await go(page, "create/manifests")
        await expect(editor(page)).to_be_visible()
        await expect(page.locator(".tabs")).to_have_css("display", "flex")


async def test_a_role_that_is_granted_fills_the_open_pages(site):
    async with site.namespace(workload("web")) as namespace, site.user("view", namespace) as user:
        name = (await user.whoami()).name
        await site.run(f"delete rolebinding {name} -n {namespace}")
        await site.run(f"create role maps --verb=list --resource=configmaps -n {namespace}")
        await site.run(f"create rolebinding maps --role=maps --user={name} -n {namespace}")
        async with site.visit(client=user) as page:
            await expect(page.get_by_text(f"do not let you list the pods in {namespace}")).to_be_visible()
            table = await page.context.new_page()
            await table.goto(page.url.replace("#/", "#/list/apps/Deployment"))
            await expect(table.get_by_role("alert")).to_contain_text("cannot list")
            await site.run(f"create rolebinding view --clusterrole=view --user={name} -n {namespace}")
            await expect(card(page, "web")).to_be_visible()
            await expect(page.get_by_role("link", name="Deployments")).to_be_visible()
            await expect(table.get_by_role("link", name="web", exact=True)).to_be_visible()
