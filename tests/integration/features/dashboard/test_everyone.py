"""The page works on a phone, in dark and light, by keyboard, and with a screen reader."""

import re

import pytest
import pytest_asyncio
from playwright.async_api import expect

from scripts.dashboard.browser import link_to
from tests.integration.features.dashboard.visits import (
    MARKS,
    NARROW,
    WIDE,
    button,
    editor,
    go,
    paste,
    serious_faults,
    service,
    workload,
)

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
LONG = "a-name-that-goes-on-and-on-without-any-place-to-break"
# Returns the words that a line break has split, and the choice of namespace if its control is too narrow for it.
CUT = """() => {
    const cut = [];
    const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    for (let text; (text = texts.nextNode()); ) {
        if (text.parentElement.closest("code, pre, .editor, .line")) continue;
        for (const { 0: word, index } of text.data.matchAll(/(?<!\\S)\\p{L}{2,15}(?!\\S)/gu)) {
            const range = new Range();
            range.setStart(text, index);
            range.setEnd(text, index + word.length);
            if (new Set([...range.getClientRects()].map((each) => each.top)).size > 1) cut.push(word);
        }
    }
    const menu = document.querySelector("header select");
    if (!menu) return cut;
    const whole = menu.cloneNode();
    whole.append(menu.selectedOptions[0].cloneNode(true));
    Object.assign(whole.style, { position: "absolute", width: "auto", maxWidth: "none" });
    menu.after(whole);
    if (whole.offsetWidth > menu.offsetWidth) cut.push(whole.textContent);
    whole.remove();
    return cut;
}"""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def shop(site):
    """A namespace with a healthy application that has two revisions, and a broken one."""
    objects = (
        workload("web", "echo hello; exec sleep 1000", 2),
        service("web", "web"),
        workload(LONG, "echo oh; exit 1"),
    )
    async with site.namespace(*objects) as namespace:
        await site.run(f"rollout status deploy/web -n {namespace}")
        await site.run(f"set env deploy/web RELEASE=2 -n {namespace}")
        await site.run(f"rollout status deploy/web -n {namespace}")
        yield namespace


@pytest.mark.parametrize(
    ("theme", "size"),
    [
        pytest.param("light", WIDE, id="light-wide", marks=pytest.mark.exhaustive),
        pytest.param("dark", NARROW, id="dark-narrow"),
        pytest.param("dark", WIDE, id="dark-wide", marks=pytest.mark.exhaustive),
        pytest.param("light", NARROW, id="light-narrow", marks=pytest.mark.exhaustive),
    ],
)
async def test_no_view_has_a_serious_fault_or_is_wider_than_the_screen(site, shop, theme, size):
    web = f"object/apps/Deployment/{shop}/web"
    # Each view, with what shows that it is complete.
    views = {
        "": ".verdict.BAD ~ .live .nodes .meter",
        "?namespace=kube-public": ".empty .command",
        "list/-/Pod": ".table .badge.BAD",
        "kinds": ".kinds a",
        "history": ".plots canvas",
        f"object/apps/Deployment/{shop}/{LONG}": ".why pre",
        "object/-/Node/-/n1": ".bare .meter",
        "create/compose": ".cm-placeholder",
        f"{web}/logs": ".line",
        f"{web}/terminal": "iframe",
        f"{web}/manifest": ".cm-gutters",
    }
    async with site.visit(viewport=size, color_scheme=theme, reduced_motion="reduce") as page:

        async def check(what):
            assert await serious_faults(page) == [], what
            assert await page.evaluate("document.documentElement.scrollWidth") <= size["width"], what
            assert await page.evaluate(CUT) == [], what

        await expect(page.locator("html")).to_have_attribute("data-theme", theme)
        for address, sign in views.items():
            await go(page, address)
            await expect(page.locator(sign).first).to_be_visible()
            if sign == "iframe":
                await expect(page.frame_locator("iframe").locator(".xterm-rows")).to_contain_text(
                    re.compile("[#$]")
                )
            await check(address)
        await paste(editor(page), "a: b: c")
        await expect(page.locator(".mistakes li")).to_be_visible()
        await check("a mistake")
        await button(page, "Discard").click()
        await button(page, "Roll back").click()
        await expect(page.locator("dialog del")).not_to_have_count(0)
        await check("a dialog")
        await page.keyboard.press("Escape")
        if size is NARROW:
            await button(page, "Menu").click()
            await check("the menu")
        await button(page, "Sign out").click()
        await expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        await check("signing in")


async def test_the_history_has_whole_words_on_the_narrowest_phone(site, shop):
    async with site.visit("history", viewport={"width": 320, "height": 640}) as page:
        await expect(page.locator(".plots canvas").first).to_be_visible()
        await expect(page.get_by_role("option", name=shop)).to_be_attached()
        # The figures beside a plot's title depend on the traffic, so every width of theirs is tried.
        for digits in range(1, 16):
            await page.locator("figcaption span strong").evaluate_all(
                "(figures, width) => figures.forEach((each) => { each.style.cssText = `display: inline-block; width: ${width}ch` })",
                digits,
            )
            assert await page.evaluate(CUT) == [], digits


async def test_the_keyboard_alone_finds_and_scales_a_workload(site):
    async with (
        site.namespace(workload("other"), workload("wanted")) as namespace,
        site.visit(namespace=namespace) as page,
    ):

        async def tab_to(target):
            await expect(target).to_be_visible()
            for _ in range(30):
                await page.keyboard.press("Tab")
                if await target.evaluate("(element) => element === document.activeElement"):
                    return await page.keyboard.press("Enter")
            raise AssertionError(f"Tab does not reach {target}")

        await expect(page.get_by_role("heading", name="Overview")).to_be_focused()
        await page.keyboard.type("/wan")
        await expect(page.locator(".applications h3")).to_have_text(["wanted"])
        await tab_to(page.get_by_role("link", name="wanted", exact=True))
        await expect(page.get_by_role("heading", level=1, name="wanted")).to_be_focused()
        await expect(page).to_have_title("wanted · Orchestra")
        await tab_to(button(page, "Scale"))
        await expect(page.get_by_role("spinbutton")).to_be_focused()
        await page.keyboard.press("ArrowUp")
        await page.keyboard.press("Enter")
        await expect(
            page.get_by_role("status").filter(has_text="It wants 2 pods, and 2 are ready.")
        ).to_be_visible()
        await expect(button(page, "Scale")).to_be_focused()


async def test_the_chosen_theme_is_kept(site):
    async with site.visit(link=await link_to(site.master, site.client), color_scheme="light") as page:
        await button(page, "Dark theme").click()
        await page.reload()
        await expect(button(page, "Dark theme")).to_have_attribute("aria-pressed", "true")
        await expect(page.locator("body")).to_have_css("background-color", "rgb(14, 16, 22)")
