"""Nothing of a session outlives it, in any tab, however it ends."""

import re
import signal

import pytest
from playwright.async_api import expect

from scripts.dashboard.browser import chromium, link_to
from tests.integration.features.dashboard.visits import (
    MARKS,
    Site,
    button,
    command,
    editor,
    go,
    paste,
    workload,
)
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
SECRET = "swordfish"
# All that the page has in its document, its fields, its drafts, its address and its storage.
_EVERYTHING = """JSON.stringify([
    document.documentElement.outerHTML, [...document.querySelectorAll("input, textarea")].map((each) => each.value),
    location.href, history.state, {...localStorage}, {...sessionStorage}, window.marker,
])"""


async def type_secrets(page):
    # Only a new document lacks this, and then also everything else that the modules have kept.
    await page.evaluate(f"window.marker = '{SECRET}'")
    await go(page, "list/-/ConfigMap")
    await page.get_by_role("searchbox").fill(SECRET)
    await until(lambda: page.evaluate("history.state && location.hash.includes('search')"))
    await go(page, "create")
    await button(page, "Add a variable").click()
    await page.get_by_label("Value", exact=True).fill(SECRET)
    await go(page, "create/compose")
    await page.get_by_text("Variables (.env)").click()
    await page.get_by_label("Variables (.env)").fill(f"PASSWORD={SECRET}")
    await paste(editor(page, "Compose file"), f"# {SECRET}")
    assert SECRET in await page.evaluate(_EVERYTHING)


async def expect_clean(page, heading=None):
    title = page.get_by_role("heading", level=1)
    await (expect(title).to_have_text(heading) if heading else expect(page.locator(".user")).to_be_attached())
    assert SECRET not in await page.evaluate(_EVERYTHING)


async def expect_clean_for_the_next_user(page, link):
    await page.goto(link)
    await expect_clean(page)
    for _ in range(3):
        await page.go_back()
        await until(lambda: page.locator("h1").count())
        assert SECRET not in await page.evaluate(_EVERYTHING)
    for address, field in (
        ("create", button(page, "Add a variable")),
        ("create/compose", editor(page, "Compose file")),
    ):
        await go(page, address)
        await expect(field).to_be_visible()
        await expect_clean(page)


@pytest.mark.parametrize("end", ["sign-out", pytest.param("revocation", marks=pytest.mark.exhaustive)])
async def test_the_next_user_finds_nothing_in_any_tab(site, end):
    async with (
        site.namespace(workload("web")) as namespace,
        site.user("edit", namespace) as user,
        site.user("view", namespace) as viewer,
        site.visit(f"object/apps/Deployment/{namespace}/web/terminal", namespace, client=user) as other,
    ):
        async with other.context.expect_page() as opened:
            await other.get_by_role("link", name="Own window").click()
        terminal = await opened.value
        screen = terminal.locator(".xterm-rows")
        await expect(screen).to_contain_text(re.compile("[#$]"))
        await terminal.keyboard.type(f"echo {SECRET}\n")
        await expect(screen).to_contain_text(SECRET)
        await other.evaluate(f"window.marker = '{SECRET}'")
        page = await other.context.new_page()
        await page.goto(other.url)
        await type_secrets(page)

        if end == "sign-out":
            await button(page, "Sign out").click()
        else:
            await site.run(f"user revoke {(await user.whoami()).name}")
        for each in (page, other, terminal):
            await expect_clean(each, "Sign in")
        await expect_clean_for_the_next_user(page, await link_to(site.master, viewer, namespace))


@pytest.mark.exhaustive
async def test_a_link_of_another_session_discards_the_drafts_of_the_last(site):
    async with site.visit() as page:
        await type_secrets(page)
        other = await page.context.new_page()
        await other.goto(await link_to(site.master, site.client))
        await expect(page.get_by_label("Variables (.env)")).to_have_count(0)
        await expect_clean(page)


async def test_a_session_expires_while_no_master_answers(site):
    async with site.visit() as page:
        await page.clock.install()
        await page.reload()
        await type_secrets(page)
        await page.route(re.compile("/(api|apis|insight)/"), lambda route: route.abort())
        await page.clock.fast_forward("12:01:00")
        await expect(page.get_by_role("alert")).to_contain_text("session has expired")
        await expect_clean(page, "Sign in")


@pytest.mark.parametrize(
    "number", [signal.SIGINT, pytest.param(signal.SIGKILL, marks=pytest.mark.exhaustive)]
)
async def test_the_end_of_the_command_empties_the_page(site, number):
    async with (
        command("dashboard", f"--server={site.master}") as (process, link),
        site.visit(link=link) as page,
    ):
        # Closing its own connection to the relay does not sign the page out.
        await page.reload()
        await type_secrets(page)
        process.send_signal(number)
        await process.wait()
        await expect_clean(page, "Signed out")
        assert await page.evaluate("localStorage.length") == 0
        port = re.search(r":(\d+)/", link)[1]
        async with command("dashboard", f"--server={site.master}", f"--port={port}") as (_, link):
            await page.goto(link)
            await go(page, "create/compose")
            await expect(editor(page, "Compose file")).to_be_visible()
            await expect_clean(page)


async def test_a_page_in_the_back_forward_cache_is_empty(site):
    async with (
        chromium(has_back_forward_cache=True) as browser,
        Site(site.cluster, site.client, browser).visit() as page,
    ):
        await type_secrets(page)
        await page.evaluate(
            "addEventListener('pagehide', () => { sessionStorage.kept = document.body.innerHTML })"
        )
        await page.goto(f"http://{site.master}/dashboard/icon.svg")
        assert await page.evaluate("sessionStorage.kept") == ""
        await page.evaluate("localStorage.clear(); setTimeout(() => history.back())")
        await expect_clean(page, "Sign in")
