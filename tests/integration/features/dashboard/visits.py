"""A cluster with a browser beside it. Each page that it opens must stay free of errors and of other hosts."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
import uuid
from contextlib import asynccontextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.async_api import expect

from orchestra.client import Client, Credentials
from scripts.dashboard.browser import PROGRAM, link_to
from scripts.dashboard.page import MODULES
from tests.integration.access.secure_master import typed
from tests.integration.clusters import PATIENT_COMMAND, cluster_of
from tests.needs import needs, require
from tests.waiting import DEADLINE_SECONDS

expect.set_options(timeout=DEADLINE_SECONDS * 1000)
# The tests of a file or a batch share their cluster and their browser, and so their event loop.
MARKS = [pytest.mark.asyncio(loop_scope="session"), needs(PROGRAM)]
WIDE, NARROW = {"width": 1360, "height": 860}, {"width": 360, "height": 740}
# Chromium logs each refused request and each broken socket, which the page handles.
_HANDLED = ("Failed to load resource", "WebSocket connection to")


def workload(name, script="exec sleep 1000", replicas=1, kind="Deployment", pod=None, **container):
    template = {
        "metadata": {"labels": {"app": name}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "command": ["sh", "-c", script], **container}],
            **(pod or {}),
        },
    }
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def service(name, app):
    spec = {"selector": {"app": app}, "ports": [{"port": 80}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


class Site:
    def __init__(self, cluster, client, browser):
        self.cluster, self.client, self.browser = cluster, client, browser
        self.master = cluster.server.partition(",")[0]

    async def run(self, line):
        code, out, err = await typed(f"--server {self.cluster.server} {PATIENT_COMMAND} {line}")
        assert code == 0, (line, err)
        return out

    async def apply(self, namespace, *objects):
        file = self.cluster.data_dir / f"{uuid.uuid4()}.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        await self.run(f"apply -n {namespace} -f {file}")

    @asynccontextmanager
    async def namespace(self, *objects):
        """Yields a new namespace with these objects, so that a test sees nothing of the others."""
        name = f"t-{uuid.uuid4().hex[:8]}"
        await self.run(f"create namespace {name}")
        try:
            if objects:
                await self.apply(name, *objects)
            yield name
        finally:
            await self.run(f"delete namespace {name} --wait=false")

    @asynccontextmanager
    async def user(self, role, namespace):
        """Yields the client of a new user with a ClusterRole in one namespace."""
        name = f"u-{uuid.uuid4().hex[:8]}"
        made = await self.client.create_user(name)
        await self.run(f"create rolebinding {name} -n {namespace} --clusterrole {role} --user {name}")
        credentials = Credentials(made.certificate.authorities, token=made.token)
        async with Client(
            self.cluster.server, credentials=credentials, deadline_seconds=DEADLINE_SECONDS
        ) as client:
            yield client

    @asynccontextmanager
    async def visit(self, address="", namespace="", *, client=None, link="", through="", **options):
        """Yields a page that has signed in, at an address such as `object/apps/Deployment/shop/web`.

        `through` is the URL of a page that redirects to `link`.
        """
        link = link or await link_to(self.master, client or self.client, namespace)
        context, faults = await self.browser.new_context(**{"viewport": WIDE} | options), []
        context.set_default_timeout(DEADLINE_SECONDS * 1000)

        def note_request(request):
            if urlsplit(request.url).netloc not in ("", urlsplit(link).netloc):
                faults.append(f"asked {request.url}")

        def note_message(message):
            if message.type == "error" and not message.text.startswith(_HANDLED):
                faults.append(message.text)

        context.on("request", note_request)
        context.on("console", note_message)
        context.on("weberror", lambda error: faults.append(error.error.stack))
        async with context:
            page = await context.new_page()
            await page.goto(through or link)
            await expect(page.locator("h1")).to_be_visible()
            if address:
                await go(page, address + f"?namespace={namespace}" * bool(namespace))
            yield page
        assert faults == []


@asynccontextmanager
async def command(*words, **variables):
    """Yields a running command line, and the first link that it prints."""
    environment = {**os.environ, "ORCHESTRA_CONFIG": "/nonexistent/config.yaml", "DISPLAY": "", **variables}
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("orchestra"), *words, stdout=subprocess.PIPE, env=environment
    )
    try:
        async for line in process.stdout:
            if found := re.search(r"http\S+#code=\S+", line.decode()):
                yield process, found[0]
                return
        raise AssertionError("the command has printed no link")
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
        await process.communicate()


async def go(page, address):
    await page.evaluate("(address) => location.assign(address)", f"#/{address}")


@asynccontextmanager
async def site_of(browser, agents, **options):
    async with cluster_of(agents, **options) as (cluster, client):
        yield Site(cluster, client, browser)


def card(page, name):
    return page.get_by_role("article").filter(has=page.get_by_role("heading", name=name, exact=True))


def verdict(page):
    return page.get_by_role("region", name="Health")


def button(within, name):
    return within.get_by_role("button", name=name, exact=True)


def editor(page, name="Manifest"):
    return page.get_by_role("textbox", name=name, exact=True)


async def text_of(editor):
    """Returns an editor's whole text. The page has elements only for the lines near the visible ones."""
    return await editor.evaluate(
        """async (content) => (await import("@codemirror/view"))
            .EditorView.findFromDOM(content).state.doc.toString()"""
    )


async def paste(field, text):
    """Selects the text of a field or an editor, and pastes another one."""
    await field.press("ControlOrMeta+A")
    await field.evaluate(
        """(field, text) => {
            const clipboardData = new DataTransfer();
            clipboardData.setData("text/plain", text);
            field.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true, cancelable: true }));
        }""",
        text,
    )


async def confirm(page, action):
    """Opens the dialog of an action, and confirms it."""
    await button(page.get_by_role("group", name="Actions"), action).click()
    await button(page.get_by_role("dialog"), action).click()
    await expect(page.get_by_role("dialog")).to_be_hidden()


async def serious_faults(page):
    """Returns what axe-core finds serious or critical in the page as it is now."""
    require("page-tools")
    axe = MODULES / "axe-core/axe.min.js"
    for frame in page.frames:
        if not await frame.evaluate("'axe' in window"):
            await frame.evaluate(axe.read_text())
    found = await page.evaluate("axe.run({preload: false, resultTypes: ['violations']})")
    return [
        f"{each['id']}: {node['html'][:150]}: {node['failureSummary']}"
        for each in found["violations"]
        if each["impact"] in ("serious", "critical")
        for node in each["nodes"][:3]
    ]
