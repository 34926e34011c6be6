"""Drives the machine's Chromium through the dashboard, for tests, benchmarks and the manual's pictures."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from playwright.async_api import Browser, async_playwright

from orchestra.client import Client
from orchestra.features.dashboard.commands.relay import sign_in_link

# This build of Chromium has the same engine as the full browser. It has no window frame and no address bar, which
# the full browser renders for each new context even when it is headless, at about a second of CPU time.
PROGRAM = "chromium-headless-shell"
# Chromium would otherwise call its makers.
_FLAGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--no-proxy-server",
)
# Without these, Chromium emulates a GPU on the processor.
_NO_GPU = ("--disable-gpu", "--disable-software-rasterizer")


@asynccontextmanager
async def chromium(*flags: str, has_back_forward_cache: bool = False) -> AsyncIterator[Browser]:
    """Yields a browser without a window, with further flags. Raises: RuntimeError if the machine has none."""
    if (program := shutil.which(PROGRAM)) is None:
        raise RuntimeError(f"{PROGRAM} is missing (./scripts/install browser)")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(
            executable_path=program,
            args=[*_FLAGS, *_NO_GPU, *flags],
            ignore_default_args=["--disable-back-forward-cache"] if has_back_forward_cache else [],
        )
        try:
            yield browser
        finally:
            await browser.close()


async def link_to(master: str, client: Client, namespace: str = "") -> str:
    """Returns a link that signs a browser in at a master of this machine, as the client's user."""
    return sign_in_link(f"http://{master}/dashboard/", (await client.create_session()).code, namespace)
