"""The view of the backups in a real browser."""

from playwright.async_api import expect

from tests.integration.features.backups.restic_clusters import PASSWORD, Site
from tests.integration.features.backups.test_last_good import filled_claims
from tests.integration.features.dashboard.visits import MARKS, NARROW, button, serious_faults, site_of
from tests.needs import needs

pytestmark = [*MARKS, needs("restic")]


async def test_a_volume_is_shown_with_its_backup_and_restored(browser, tmp_path):
    (tmp_path / "password").write_text(PASSWORD)
    async with site_of(browser, 1) as site:
        (data,) = await filled_claims(Site(site.cluster, site.client), tmp_path, "photos")
        content = (data / "rows").read_bytes()
        await site.run(f"backup enable {tmp_path}/backups --password-file {tmp_path}/password")
        (data / "rows").write_text("newer")
        async with site.visit() as page:
            await page.get_by_role("link", name="Backups").click()
            row = page.get_by_role("group", name="Data").get_by_role("row").nth(1)
            await expect(row).to_contain_text("agoSaved")
            await button(row, "Restore").click()
            await expect(page.get_by_role("dialog")).to_contain_text("the last good backup")
            await button(page.get_by_role("dialog"), "Restore").click()
            restore = page.get_by_role("region", name="Restore")
            await expect(restore).to_contain_text("its previous data is the snapshot")
            await expect(restore.get_by_role("status")).to_have_text("Restored.")
            assert (data / "rows").read_bytes() == content
            await page.set_viewport_size(NARROW)
            assert await serious_faults(page) == []
        async with site.user("admin", "default") as user, site.visit("backups", client=user) as denied:
            await expect(denied.get_by_role("alert")).to_contain_text("members")
            await expect(denied.get_by_role("link", name="Backups")).to_have_count(0)
