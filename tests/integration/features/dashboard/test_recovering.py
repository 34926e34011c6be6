"""What could not be loaded, or was denied, appears without a reload once the cause is gone."""

import pytest
from playwright.async_api import expect

from tests.integration.clusters import PATIENT
from tests.integration.features.dashboard.visits import MARKS, editor, go, site_of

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
