"""The history shows what was used and what happened, outlasts a leader, and costs no write."""

import asyncio
import os
import re
import signal
from datetime import UTC, datetime

import pytest
from playwright.async_api import expect

from scripts.dashboard.browser import link_to
from tests.integration.clusters import PATIENT
from tests.integration.features.dashboard.visits import MARKS, button, go, site_of, workload
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]


def plot(page, title):
    return page.get_by_role("figure").filter(has_text=title).locator("figcaption")


def timeline(page):
    return page.get_by_role("region", name="What happened")


async def past(page, query):
    """Asks for the history as the page does."""
    return await page.evaluate(
        "async (path) => (await import('./lib/api.js')).call(path)", f"insight/v1/history?{query}"
    )


async def test_use_and_restarts_are_plotted_beside_who_changed_what(site):
    eater = "python3 -c 'held = bytearray(b\"x\") * (80 << 20)\nwhile True: pass'"
    limits = {"limits": {"cpu": "200m"}}
    objects = workload("busy", eater, resources=limits), workload("flaky", "sleep 2; exit 1")
    async with (
        site.namespace(*objects) as namespace,
        site.visit(f"object/apps/Deployment/{namespace}/busy/history") as page,
    ):
        await expect(plot(page, "Memory")).to_contain_text(re.compile(r"Memory[89]\d(\.\d)? MiB"))
        await expect(plot(page, "CPU")).to_contain_text(re.compile(r"CPU(\d{2,3}(\.\d)?m|[\d.]+ cores?)"))
        (pod,) = (await site.run(f"get pods -n {namespace} -l app=busy -o name")).split()

        async with site.user("edit", namespace) as ada:
            await ada.patch(
                "deployments",
                namespace,
                "busy",
                {
                    "spec": {
                        "template": {"spec": {"containers": [{"name": "main", "command": ["sleep", "1000"]}]}}
                    }
                },
            )
            name = (await ada.whoami()).name
        await expect(timeline(page)).to_contain_text(
            f"{name} changed Deployment busyspec.template.spec.containers[main].command:"
        )
        await expect(timeline(page)).to_contain_text(
            re.compile("The rollout is complete.*A rollout has begun")
        )
        await expect(timeline(page)).not_to_contain_text("flaky")

        await go(page, f"object/-/Pod/{namespace}/{pod.removeprefix('pod/')}")
        await expect(page.get_by_text("This Pod does not exist")).to_be_visible()
        await expect(plot(page, "Memory")).to_contain_text(re.compile(r"Memory[89]\d(\.\d)? MiB"))

        await go(page, f"history?namespace={namespace}")
        await expect(plot(page, "Restarts")).to_contain_text(re.compile(r"Restarts[1-9]"))
        await expect(timeline(page)).to_contain_text("Warning BackOff")
        await expect(
            page.get_by_role("group", name="Busiest workloads").get_by_role("link").first
        ).to_have_text("busy")
        await go(page, "object/-/Node/-/n1/history")
        await expect(plot(page, "Memory")).to_contain_text(re.compile(r"Memory[\d.]+ [MG]iB"))


@needs_pod_network
async def test_a_pods_traffic_is_plotted(site):
    send = "import socket, time\nout = socket.socket(type=socket.SOCK_DGRAM)\nwhile True: out.sendto(bytes(1000), ('10.244.0.1', 9)); time.sleep(0.02)"
    sender = workload("sender", command=["python3", "-c", send])
    async with (
        site.namespace(sender) as namespace,
        site.visit(f"object/apps/Deployment/{namespace}/sender/history") as page,
    ):
        await expect(plot(page, "Network")).to_contain_text(re.compile(r"out [\d.]+ KiB/s"))


async def test_a_time_of_day_and_a_drag_choose_the_span(site):
    async with (
        site.namespace(workload("web")) as namespace,
        site.visit("history", namespace, timezone_id="UTC") as page,
    ):
        await expect(timeline(page)).to_contain_text("created Deployment web")
        hour = datetime.now(UTC).hour
        await page.get_by_label("Around").fill(f"{(hour - 5) % 24:02}:00")
        await button(page, "Show").click()
        await expect(
            page.get_by_text(f"From {(hour - 6) % 24:02}:30:00 to {(hour - 5) % 24:02}:30:00")
        ).to_be_visible()
        await expect(timeline(page)).to_contain_text("Nothing of note.")
        await page.get_by_role("link", name="15 min").click()
        area = page.locator(".u-over").first
        await area.drag_to(
            area, source_position={"x": 20, "y": 30}, target_position={"x": 120, "y": 30}, steps=5
        )
        await expect(page).to_have_url(re.compile(r"since=\d+&until=\d+"))


async def test_a_user_learns_nothing_of_what_it_may_not_list(site):
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "key"},
        "stringData": {"word": "first"},
    }
    async with site.namespace(workload("ours"), secret) as ours, site.namespace(workload("theirs")) as theirs:
        await site.apply(ours, secret | {"stringData": {"word": "second"}})
        async with site.visit("history", ours) as page:
            await expect(
                timeline(page).get_by_role("listitem").filter(has_text="changed Secret key").locator("code")
            ).to_have_text(["data.word"])
            await until(
                lambda: past(page, f"subject.kind=Namespace&subject.name={theirs}"),
                lambda found: "samples" in found,
            )
        async with site.user("view", ours) as viewer, site.visit("history", ours, client=viewer) as page:
            await expect(timeline(page)).to_contain_text("created Deployment ours")
            await expect(timeline(page)).not_to_contain_text(re.compile("Secret|Master|theirs"))
            for query in (
                "",
                f"subject.kind=Namespace&subject.name={theirs}",
                "subject.kind=Node&subject.name=n1",
            ):
                assert sorted(await past(page, query)) == ["begins", "now"]


@pytest.mark.exhaustive
async def test_the_history_outlasts_its_leader_and_an_idle_cluster_writes_nothing(browser):
    flags = [PATIENT, "--history-interval=1s"]
    async with site_of(browser, 1, masters=3, master_flags=flags, keep=False) as site:
        leader = await site.cluster.leader()
        follower = next(address for name, address in site.cluster.servers.items() if name != leader.name)
        async with site.visit("history", link=await link_to(follower, site.client)) as page:
            await page.evaluate(
                "async () => (await import('./lib/api.js')).call('api/v1/namespaces', {method: 'POST', body: {metadata: {name: 'made-at-a-follower'}}})"
            )
            await expect(timeline(page)).to_contain_text("created Namespace made-at-a-follower")

            async def revisions_around_three_samples():
                before, count = (
                    (await site.client.status()).revision,
                    len((await past(page, ""))["samples"]["times"]),
                )
                await until(lambda: past(page, ""), lambda found: len(found["samples"]["times"]) >= count + 3)
                return before, (await site.client.status()).revision

            await expect(plot(page, "Memory")).to_be_visible()
            await until(revisions_around_three_samples, lambda both: both[0] == both[1])
            first = (await past(page, ""))["samples"]["times"][:2]

            site.cluster.kill(leader)
            successor = await asyncio.wait_for(site.cluster.leader(but=leader.name), 100)
            await expect(timeline(page)).to_contain_text(f"Master {successor.name} has begun to lead.")
            await expect(timeline(page)).to_contain_text(f"Master {leader.name} has begun to lead.")
            await expect(timeline(page)).to_contain_text("created Namespace made-at-a-follower")
            assert (await past(page, ""))["samples"]["times"][:2] == first


@pytest.mark.exhaustive
async def test_a_restart_of_the_only_master_shows_as_a_gap(browser):
    async with site_of(browser, 1, master_flags=[PATIENT, "--history-interval=1s"], keep=False) as site:
        master = site.cluster.master
        await site.apply("default", workload("web"))
        async with site.visit("history") as page:
            await until(
                lambda: past(page, ""), lambda found: len(found.get("samples", {}).get("times", [])) > 3
            )
        os.kill(master.pid, signal.SIGTERM)
        await site.cluster.restart(master)
        async with site.visit("history") as page:
            await until(
                lambda: past(page, ""),
                lambda found: found["samples"]["times"][-1] > found["gaps"][0]["until"] + 3,
            )
            await page.reload()
            await expect(page.get_by_text("Restarts of the masters have left gaps: from")).to_be_visible()
            await expect(timeline(page)).to_contain_text("created Deployment web")
            await expect(plot(page, "Memory")).to_be_visible()
