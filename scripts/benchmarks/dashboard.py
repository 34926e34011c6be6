"""The dashboard in Chromium: its first view, the way of a change to the screen, and its cost to a master.

ORCHESTRA_BENCH_NODES and ORCHESTRA_BENCH_PODS set the size, by default ten simulated nodes and 1,000 pods.
"""

import asyncio
import os
import time
from contextlib import AsyncExitStack
from itertools import cycle
from typing import TYPE_CHECKING

from orchestra.client import Client
from orchestra.client.waiting.watches import object_changes, watch_objects_until
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD
from orchestra.pb import apps
from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.benchmarks.pods import cluster_of, sleepers
from scripts.benchmarks.processes import cpu_seconds, proportional_mb
from scripts.benchmarks.scale.agents import simulated_agents
from scripts.benchmarks.tools import install
from scripts.installer.programs import TOOLS

if TYPE_CHECKING:
    from playwright.async_api import Browser, Page

PODS = int(os.environ.get("ORCHESTRA_BENCH_PODS", "1000"))
PODS_EACH = 50
VIEWS = 10
CHANGES = 40
WATCHED_SECONDS = 40
_CARDS_MAX = 24
_TEN_PAGES = (
    *["#/"] * 6,
    *["#/list/-/Pod"] * 2,
    "#/history",
    "#/object/apps/Deployment/default/app-000",
)
# Resolves with the time at which a frame is drawn that has so many elements of a selector.
_DRAWN = """([selector, count]) => new Promise((done) => {
    const look = () => document.querySelectorAll(selector).length === count
        ? setTimeout(() => done(performance.timeOrigin + performance.now()))
        : requestAnimationFrame(look);
    requestAnimationFrame(look);
})"""


def _deployment(name: str) -> apps.Deployment:
    pods = sleepers(name, PODS_EACH)
    made = apps.Deployment()
    made.metadata.CopyFrom(pods.metadata)
    made.spec.replicas = PODS_EACH
    made.spec.selector.CopyFrom(pods.spec.selector)
    made.spec.template.CopyFrom(pods.spec.template)
    return made


async def dashboard() -> list[Figure]:
    """Measures the three figures on one cluster."""
    from scripts.dashboard.browser import chromium

    # This is not read on import, because the benchmark `scale` takes a list in the same variable.
    node_count = int(os.environ.get("ORCHESTRA_BENCH_NODES", "10"))
    install("browser")
    install("kubectl")
    async with (
        cluster_of(0) as (cluster, client),
        simulated_agents(cluster.server, node_count, cluster.data_dir),
        chromium() as browser,
    ):
        await watch_objects_until(client, NODE, "", lambda nodes: len(nodes) == node_count, 1800)
        for number in range(PODS // PODS_EACH):
            await client.create(_deployment(f"app-{number:03}"))
        await watch_objects_until(
            client,
            DEPLOYMENT,
            "default",
            lambda all_: sum(it.status.readyReplicas for it in all_.values()) == PODS,
            1800,
        )
        await asyncio.sleep(10)
        alone = [await _cpu_pct(cluster, client, replaced) for replaced in (False, True)]
        assert cluster.master is not None
        before_mb = proportional_mb(cluster.master.pid)
        first_view = await _first_view(cluster, client, browser)
        first_view.notes.update(nodes=node_count, pods=PODS)
        figures = [first_view, await _change(cluster, client, browser)]
        async with AsyncExitStack() as pages:
            for address in _TEN_PAGES:
                page = await pages.enter_async_context(await _open(cluster, client, browser))
                await page.evaluate("(address) => location.assign(address)", address)
            await asyncio.sleep(10)
            watched = [await _cpu_pct(cluster, client, replaced) for replaced in (False, True)]
            notes = {
                "master_mb": round(proportional_mb(cluster.master.pid)),
                "before_any_page_mb": round(before_mb),
            }
    return [
        *figures,
        Figure("dashboard_idle_cpu_pct", watched[0], "%", None, "no_page", alone[0], {**notes}),
        Figure("dashboard_busy_cpu_pct", watched[1], "%", None, "no_page", alone[1]),
    ]


async def _open(cluster: LocalCluster, client: Client, browser: "Browser") -> "Page":
    """Opens a link in a browser that has nothing cached, and returns once all cards are drawn."""
    page, _, _ = await _timed_open(cluster, client, browser)
    return page


async def _timed_open(cluster: LocalCluster, client: Client, browser: "Browser") -> tuple["Page", float, int]:
    """Also returns the milliseconds from the start of the navigation, and the bytes of the overview."""
    from scripts.dashboard.browser import link_to

    page = await browser.new_page(viewport={"width": 1440, "height": 900})
    frames = list[int]()
    page.on("websocket", lambda socket: socket.on("framereceived", lambda data: frames.append(len(data))))
    await page.goto(await link_to(cluster.server, client), wait_until="commit")
    dots = min(_CARDS_MAX, PODS // PODS_EACH) * PODS_EACH
    drawn: float = await page.evaluate(_DRAWN, [".applications .dot", dots])
    return page, drawn - await page.evaluate("performance.timeOrigin"), sum(frames)


async def _first_view(cluster: LocalCluster, client: Client, browser: "Browser") -> Figure:
    # Chromium's own start is not the page's.
    await (await browser.new_page()).close()
    times = []
    sent = 0
    for _ in range(VIEWS + 1):
        page, ms, sent = await _timed_open(cluster, client, browser)
        times.append(ms)
        await page.close()
    figure = latency(
        "dashboard_first_view_ms",
        times[1:],
        anchor="kubectl_get_pods_ms",
        anchor_value=await _kubectl_ms(cluster, client),
    )
    figure.notes.update(first_of_the_master_ms=round(times[0]), sent_kb=sent // 1000)
    return figure


async def _kubectl_ms(cluster: LocalCluster, client: Client) -> float:
    authority = cluster.data_dir / "bench-authority.pem"
    authority.write_bytes(await client.authorities())
    token = (await client.create_user("kubectl", ["system:masters"])).token
    flags = f"--server=https://{cluster.server}", f"--certificate-authority={authority}", f"--token={token}"
    times = []
    for _ in range(5):
        began = time.perf_counter()
        kubectl = await asyncio.create_subprocess_exec(
            TOOLS / "conda/kubectl/bin/kubectl",
            *(*flags, "--kubeconfig=/dev/null", f"--cache-dir={cluster.data_dir}/kubectl", "get", "pods"),
            stdout=asyncio.subprocess.DEVNULL,
        )
        if await kubectl.wait():
            raise RuntimeError("kubectl has failed")
        times.append((time.perf_counter() - began) * 1000)
    return percentile(times, 0.5)


async def _change(cluster: LocalCluster, client: Client, browser: "Browser") -> Figure:
    """Times the way from a cordon's request to the frame that shows it, and to a watch of gRPC."""
    on_screen = []
    at_watch = []
    async with await _open(cluster, client, browser) as page:
        node = await page.locator(".nodes h3").first.text_content() or ""
        watch = object_changes(client, NODE, "", node)
        await anext(watch)
        for number in range(1, CHANGES + 1):
            drawn = asyncio.ensure_future(page.evaluate(_DRAWN, [".nodes .card.IDLE", number % 2]))
            await asyncio.sleep(0.3)
            began = time.time()
            await client.patch(NODE, "", node, {"spec": {"unschedulable": bool(number % 2)}})
            await anext(watch)
            at_watch.append((time.time() - began) * 1000)
            on_screen.append(await drawn - began * 1000)
    return latency(
        "dashboard_change_ms", on_screen, anchor="watch_ms", anchor_value=percentile(at_watch, 0.5)
    )


async def _cpu_pct(cluster: LocalCluster, client: Client, is_replacing: bool) -> float:
    """Returns the master's share of a core, while idle or while one pod is deleted and replaced each second."""
    assert cluster.master is not None
    names = [pod.metadata.name for pod in (await client.list(POD, "default", limit=1000)).items]
    doomed = cycle(names[:: len(names) // WATCHED_SECONDS])
    began = time.monotonic()
    before = cpu_seconds(cluster.master.pid, children=True)
    for _ in range(WATCHED_SECONDS):
        if is_replacing:
            await client.delete(POD, "default", next(doomed))
        await asyncio.sleep(1)
    return (cpu_seconds(cluster.master.pid, children=True) - before) / (time.monotonic() - began) * 100
