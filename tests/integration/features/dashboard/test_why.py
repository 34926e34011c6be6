"""One click leads from the overview to the cause, and the command that it names helps."""

import re

import pytest
from playwright.async_api import expect

from tests.integration.features.dashboard.visits import MARKS, card, go, service, verdict, workload

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]


async def why_of(page, name):
    await verdict(page).get_by_role("link", name=f"Why? {name}").click()
    return page.get_by_role("region", name="Why")


async def test_the_crashing_container_and_its_last_lines_stand_above_their_effects(site):
    crashing = workload("pay", "echo DATABASE_URL is not set; exit 3", replicas=2)
    async with site.namespace(crashing) as namespace, site.visit(namespace=namespace) as page:
        await expect(verdict(page)).to_contain_text("1 application needs attention")
        why = await why_of(page, "pay")
        chain = ["Container main of pod pay-", "Pod pay-", "ReplicaSet pay-", "Deployment pay"]
        await expect(why.locator(".about")).to_have_text([re.compile(f"^{each}") for each in chain])
        await expect(why.get_by_role("heading").first).to_have_text("Root cause")
        await expect(why.locator(".causes")).to_contain_text("It has ended with the exit code 3.")
        await expect(why.get_by_role("figure")).to_contain_text("DATABASE_URL is not set")
        await expect(why.locator(".command code")).to_contain_text("--previous")
        command = await why.locator(".command code").inner_text()
        assert await site.run(command.removeprefix("orchestra ")) == "DATABASE_URL is not set\n"


@pytest.mark.exhaustive
async def test_the_schedulers_advice_gives_the_pod_a_node(site):
    greedy = workload("search", resources={"requests": {"memory": "1100Mi"}})
    async with site.namespace(greedy) as namespace, site.visit(namespace=namespace) as page:
        why = await why_of(page, "search")
        await expect(why).to_contain_text(re.compile(r"No node takes it: n\d lacks 76Mi of memory"))
        command = await why.locator(".command code").first.inner_text()
        assert command.startswith("orchestra set resources deployment/search")
        async with (
            site.user("view", namespace) as viewer,
            site.visit(f"object/apps/Deployment/{namespace}/search", client=viewer) as limited,
        ):
            await expect(limited.get_by_role("region", name="Why")).to_contain_text(
                "orchestra why pod/search-"
            )
        await site.run(command.removeprefix("orchestra "))
        await expect(page.get_by_text("It wants 1 pod, and 1 is ready.")).to_be_visible()


@pytest.mark.exhaustive
async def test_other_causes_are_named(site):
    claim = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "lost"}}]}
    secret = [{"name": "KEY", "valueFrom": {"secretKeyRef": {"name": "absent", "key": "key"}}}]
    failing = {"exec": {"command": ["sh", "-c", "echo warming up; false"]}, "periodSeconds": 1}
    job = {"restartPolicy": "Never", "containers": [{"name": "main", "command": ["false"]}]}
    objects = (
        workload("no-claim", pod=claim),
        workload("no-secret", env=secret),
        workload("no-image", image="absent:1", imagePullPolicy="Never", command=[]),
        workload("no-answer", readinessProbe=failing),
        service("no-pods", "nothing"),
        service("no-ready-pods", "no-secret"),
        {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": "once"},
            "spec": {"backoffLimit": 0, "template": {"spec": job}},
        },
    )
    causes = {
        "apps/Deployment/{}/no-claim": r"Root causePersistentVolumeClaim lostIt does not exist\.",
        "apps/Deployment/{}/no-secret": r'It cannot be started\. Secret "absent" not found',
        "apps/Deployment/{}/no-image": r"Its image absent:1 cannot be fetched.*orchestra set image deployment/no-image",
        "apps/Deployment/{}/no-answer": r"It runs, and is not ready\. Readiness probe failed: warming up",
        "-/Service/{}/no-pods": r"No pod has the labels app=nothing",
        "-/Service/{}/no-ready-pods": r'Secret "absent" not found.*None of its pods is ready',
        "batch/Job/{}/once": r"exit code 1.*It has failed\. Job has reached the specified backoff limit",
    }
    async with site.namespace(*objects) as namespace, site.visit(namespace=namespace) as page:
        await expect(card(page, "once")).to_contain_text("Failed: BackoffLimitExceeded")
        for address, cause in causes.items():
            await go(page, f"object/{address.format(namespace)}")
            await expect(page.get_by_role("main")).to_contain_text(re.compile(cause, re.DOTALL))


async def test_a_closed_target_port_is_the_root_cause_and_its_pod_only_a_detail(site):
    async with (
        site.namespace(workload("web"), service("front", "web")) as namespace,
        site.visit(f"object/-/Service/{namespace}/front") as page,
    ):
        why = page.get_by_role("region", name="Why")
        await expect(why.locator(".causes")).to_contain_text(
            re.compile("^Service front.*nothing listens there")
        )
        await expect(why).to_contain_text(re.compile("DetailsPod web-.*does not accept"))


async def test_a_wrong_target_port_is_named_although_all_pods_are_ready(site):
    wrong = service("front", "web")
    wrong["spec"]["ports"][0]["targetPort"] = "http"
    web = workload("web", ports=[{"name": "web", "containerPort": 8080}])
    async with site.namespace(web, wrong) as namespace, site.visit(namespace=namespace) as page:
        await expect(verdict(page)).to_contain_text("1 application needs attention")
        await expect(page.locator(".applications .card.BAD")).to_contain_text("but requests fail")
        why = await why_of(page, "front")
        await expect(why).to_contain_text("no container of its pods has a TCP port of that name")
        await expect(why.locator(".command code")).to_contain_text('"targetPort":"web"')


async def test_the_banner_counts_the_problems_that_do_not_fit(site):
    services = [service(f"lost-{number}", "nothing") for number in range(22)]
    async with site.namespace(*services) as namespace, site.visit(namespace=namespace) as page:
        banner = page.get_by_role("region", name="Health")
        await expect(banner).to_contain_text(re.compile(r"And \d+ more problem"))
        await banner.get_by_role("button", name="Show more").click()
        await expect(banner.get_by_role("link", name="Why? lost-")).to_have_count(22)
        await expect(banner).not_to_contain_text("more problem")
