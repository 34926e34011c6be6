"""A real cluster with a published dashboard, a real provider, and Chromium."""

import os
import re
from contextlib import asynccontextmanager

from playwright.async_api import expect

from scripts.dashboard.browser import chromium
from tests.integration.clusters import PATIENT, cluster_of
from tests.integration.features.dashboard.visits import Site, button, workload
from tests.integration.features.ingress.pebble import free_ports
from tests.integration.features.sign_in.identity_provider import PASSWORD, identity_provider
from tests.waiting import DEADLINE_SECONDS, until

# Responds with the request's headers, and logs each request.
ECHO = """exec python3 -uc '
import http.server
class Echo(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"The application got {self.path}\\n{self.headers}".encode())
http.server.ThreadingHTTPServer(("", PORT), Echo).serve_forever()'"""


class PublishedSite(Site):
    def __init__(self, cluster, client, browser, provider, https_port):
        super().__init__(cluster, client, browser)
        self.provider = provider
        self.https_port = https_port
        self.dashboard = self.url("dash")

    def url(self, name):
        return f"https://{name}.home.arpa:{self.https_port}"

    async def deploy_echo(self):
        """Runs the application `web`, at the host app.home.arpa."""
        (port,) = free_ports(1)
        probe = {"tcpSocket": {"port": port}, "periodSeconds": 1}
        await self.apply("default", workload("web", ECHO.replace("PORT", str(port)), readinessProbe=probe))
        await self.run(f"expose deploy/web --port={port} --host=app.home.arpa --timeout={DEADLINE_SECONDS}s")
        return port

    @asynccontextmanager
    async def new_page(self):
        """Yields a page of a browser without cookies. No page may raise an error or break its security policy."""
        faults = []
        async with await self.browser.new_context(ignore_https_errors=True) as context:
            context.set_default_timeout(DEADLINE_SECONDS * 1000)
            context.on("weberror", lambda error: faults.append(error.error.stack))
            context.on("console", lambda it: "Security Policy" in it.text and faults.append(it.text))
            yield await context.new_page()
        assert faults == []

    async def open_provider_from_dashboard(self, page, address=""):
        await page.goto(f"{self.dashboard}/{address}")
        await button(page, "Sign in with 127.0.0.1").click()

    async def status_of(self, page, url):
        """Returns the status of a request with the page's cookies, which follows no redirect."""
        host = url.split("/")[2]
        direct = url.replace(host, f"{self.cluster.address('n1')}:{self.https_port}")
        cookies = "; ".join(f"{it['name']}={it['value']}" for it in await page.context.cookies(url))
        headers = {"host": host, "cookie": cookies}
        return (await page.request.get(direct, headers=headers, max_redirects=0)).status

    async def until_status(self, page, url, wanted):
        await until(lambda: self.status_of(page, url), lambda status: status == wanted)


async def log_in(page, login):
    """Fills in the provider's form."""
    await page.get_by_label("User").fill(login)
    await page.get_by_label("Password").fill(PASSWORD)
    await button(page, "Sign in").click()


async def expect_text(page, text):
    await expect(page.locator("body")).to_contain_text(re.compile(text))
    if folder := os.environ.get("ORCHESTRA_TEST_SCREENSHOTS"):
        await page.screenshot(path=f"{folder}/{re.sub('[^a-zA-Z]+', '-', text)[:50]}.png")


@asynccontextmanager
async def published_site(folder, masters=1, run_provider=identity_provider):
    # Commands take the higher of the two ports in an Ingress's status for the one with TLS.
    http_port, https_port = sorted(free_ports(2))
    flags = {"master_flags": [PATIENT], "agent_flags": [f"--proxy-ports=80={http_port},443={https_port}"]}
    async with (
        run_provider(folder) as provider,
        cluster_of(1, masters=masters, keep=False, **flags) as (cluster, client),
        chromium(f"--host-resolver-rules=MAP *.home.arpa {cluster.address('n1')}") as browser,
    ):
        site = PublishedSite(cluster, client, browser, provider, https_port)
        await provider.update(redirect_uris=[f"{site.dashboard}/sign-in/callback"])
        site.printed = await site.run(f"dashboard publish dash.home.arpa --timeout={DEADLINE_SECONDS}s")
        yield site
