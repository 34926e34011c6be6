"""The overview and the tables follow the cluster, in a real browser."""

import json
import re
import shlex

import pytest
from playwright.async_api import expect

from orchestra.objects.codec.manifest import to_manifest
from orchestra.objects.kinds import NODE
from orchestra.objects.network.gateways import GROUP
from scripts.benchmarks.scale.agents import simulated_agents
from tests.conformance.claims import claim
from tests.integration.features.dashboard.visits import (
    MARKS,
    button,
    card,
    go,
    service,
    site_of,
    verdict,
    workload,
)
from tests.integration.features.ingress.test_gateway_controller import manifest
from tests.mirrored_volumes import mirrored_volume
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
# Kinds with and without a namespace, of several groups, and one of which no test makes an object.
SOME_KINDS = ("-/Event", "-/Namespace", "-/PodTemplate", "apps/ReplicaSet")


async def test_an_application_appears_with_its_pods_and_its_address_and_goes_again(site):
    async with site.namespace() as namespace, site.visit(namespace=namespace) as page:
        await expect(page.get_by_text("Nothing runs here yet")).to_be_visible()
        await site.apply(namespace, workload("web", replicas=3), service("front", "web"))
        web = card(page, "web")
        await expect(web.get_by_role("img")).to_have_accessible_name("Pods: 3 ready")
        await expect(web).to_contain_text(f"front.{namespace}:80")
        await expect(card(page, "n1").get_by_role("img", name="Memory")).to_have_accessible_name(
            re.compile("used.* of 1 GiB")
        )
        await site.run(f"delete deploy/web -n {namespace}")
        await expect(web).to_be_hidden()


async def test_a_rollout_is_watched_as_it_happens(site, tmp_path):
    gate = tmp_path
    (gate / "1").touch()
    volume = {"volumes": [{"name": "gate", "hostPath": {"path": str(gate)}}]}
    web = workload(
        "web",
        replicas=2,
        pod=volume,
        env=[{"name": "RELEASE", "value": "1"}],
        volumeMounts=[{"name": "gate", "mountPath": str(gate)}],
        readinessProbe={"exec": {"command": ["sh", "-c", f"test -e {gate}/$RELEASE"]}, "periodSeconds": 1},
    )
    async with site.namespace(web) as namespace, site.visit(namespace=namespace) as page:
        await expect(card(page, "web")).to_contain_text("2 of 2 ready")
        await site.run(f"set env deploy/web RELEASE=2 -n {namespace}")
        await expect(card(page, "web")).to_contain_text("1 of 2 updated")
        await expect(card(page, "web").locator(".dot.WELL.outdated")).to_have_count(2)
        await expect(card(page, "web").locator(".dot.BUSY:not(.outdated)")).to_have_count(1)
        await expect(verdict(page)).to_contain_text("1 application is on its way")
        (gate / "2").touch()
        await expect(card(page, "web").locator(".dot.WELL:not(.outdated)")).to_have_count(2)
        await expect(card(page, "web")).to_contain_text("2 of 2 ready")


@pytest.mark.exhaustive
async def test_a_machine_dies_and_its_pods_return_and_masters_volumes_and_backups_are_shown(
    browser, tmp_path
):
    flags = ["--node-eviction-grace=5s", f"--backup-to={tmp_path}", "--backup-schedule=@every 1h"]
    async with site_of(browser, 3, masters=3, master_flags=flags, keep=False) as site, site.visit() as page:
        leader = await site.cluster.leader()
        await expect(page.locator(".masters")).to_contain_text(f"{leader.name} leads")
        await expect(page.locator(".masters li")).to_have_count(3)
        await expect(page.get_by_text(re.compile(r"Last backup \d+[sm]\w* ago"))).to_be_visible()

        mount = {"volumeMounts": [{"name": "data", "mountPath": str(tmp_path)}]}
        database = workload("db", kind="StatefulSet", **mount)
        template = {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": "replicated",
            "resources": {"requests": {"storage": "10Mi"}},
        }
        database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": template}]
        await site.apply("default", database, workload("web", replicas=6))
        await expect(card(page, "data-db-0")).to_contain_text(
            re.compile(r"in default on n\d.*of 10 MiB usedReplica on n\d, \d+[sm]\w* old")
        )
        await expect(card(page, "web")).to_contain_text("6 of 6 ready")
        await expect(card(page, "n3").locator(".dot")).not_to_have_count(0)

        site.cluster.kill_machine(site.cluster.agents["n3"])
        await expect(verdict(page)).to_contain_text("Node n3: Not ready")
        await expect(card(page, "web").locator('.dot[title*="on n3"]')).to_have_count(0)
        await expect(card(page, "web")).to_contain_text("6 of 6 ready")
        await verdict(page).get_by_role("link", name="Why? n3").click()
        await expect(page.get_by_role("region", name="Why")).to_contain_text("Switch the machine on")

        await page.get_by_role("link", name="History").last.click()
        await expect(page.locator(".timeline .FAILOVER").filter(has_text="Node n3")).to_have_text(
            re.compile("The node was lost")
        )

        await go(page, "")
        other = next(each for name, each in site.cluster.masters.items() if name != "m1")
        site.cluster.kill(other)
        await expect(page.locator(".masters")).to_contain_text(f"{other.name} fails")
        await expect(verdict(page)).to_contain_text("1 master")
        site.cluster.kill(site.cluster.masters["m1"])
        await expect(verdict(page)).to_contain_text("Not connected")


@pytest.mark.exhaustive
async def test_a_mirrored_volume_says_why_it_is_not_redundant(browser):
    async with site_of(browser, 1, keep=False) as site, site.visit() as page:
        volume = mirrored_volume()
        await site.apply(
            "default", to_manifest(volume), claim(volumeName="pvc-1", storageClassName="mirrored")
        )
        # Neither of its nodes exists.
        await expect(card(page, "data")).to_contain_text(re.compile("At risk.*Not redundant: node a "))
        await expect(verdict(page)).to_contain_text("default/data is not redundant")


async def test_a_page_has_what_its_pods_use_and_a_cron_job_its_own_jobs(site):
    def cron_job(name):
        pod = {"restartPolicy": "Never", "containers": [{"name": "main", "command": ["true"]}]}
        spec = {
            "schedule": "0 0 29 2 *",
            "suspend": True,
            "jobTemplate": {"spec": {"template": {"spec": pod}}},
        }
        return {"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": name}, "spec": spec}

    eater = workload(
        "eater", command=["python3", "-c", "import time; held = b'x' * (50 << 20); time.sleep(999)"]
    )
    async with (
        site.namespace(eater, cron_job("mail"), cron_job("mail-all")) as namespace,
        site.visit(namespace=namespace) as page,
    ):
        await card(page, "eater").locator(".dot.WELL").click()
        await expect(page.locator(".details")).to_contain_text(
            re.compile(r"of CPU, [56]\d(\.\d)? MiB of memory")
        )
        await go(page, f"object/apps/Deployment/{namespace}/eater")
        await expect(page.locator('td[data-label="Memory"]')).to_have_text(re.compile(r"[56]\d(\.\d)? MiB"))
        for name in ("mail", "mail-all"):
            await site.run(f"create job {name}-now --from=cronjob/{name} -n {namespace}")
        await go(page, f"object/batch/CronJob/{namespace}/mail")
        await expect(page.get_by_role("group", name="Jobs").get_by_role("link")).to_have_text(["mail-now"])


async def test_an_application_has_the_urls_of_its_accepted_routes_for_those_who_may_see_them(site):
    def route(name, service, group="", **spec):
        backend = {"group": group, "name": service, "port": 80}
        rules = [{"matches": [{"path": {"value": f"/{name}"}}], "backendRefs": [backend]}]
        return manifest(
            "HTTPRoute", name, json.dumps({"parentRefs": [{"name": "g"}], "rules": rules, **spec})
        )

    async def report(kind, name, status):
        path = f"{kind}.{GROUP}/{name} -n {namespace} --subresource=status --type=merge"
        await site.run(f"patch {path} -p {shlex.quote(json.dumps({'status': status}))}")

    async def accept(name, status="True", **parent):
        condition = {"type": "Accepted", "status": status, "reason": "Accepted", "message": ""}
        conditions = [{**condition, "lastTransitionTime": "2026-01-01T00:00:00Z"}]
        said = {
            "parentRef": {"name": "g", **parent},
            "controllerName": "example.com/other",
            "conditions": conditions,
        }
        await report("httproutes", name, {"parents": [said]})

    listeners = """[
        {name: plain, port: 8080, protocol: HTTP},
        {name: safe, port: 443, protocol: HTTPS, hostname: "*.example.com", tls: {certificateRefs: [{name: c}]}},
        {name: raw, port: 9, protocol: TCP}]"""
    async with (
        site.namespace(workload("web"), service("web", "web")) as namespace,
        site.visit(f"object/apps/Deployment/{namespace}/web") as page,
    ):
        urls = page.locator(".addresses a")
        await expect(page.locator(".addresses")).to_be_visible()
        await site.apply(
            namespace,
            manifest("Gateway", "g", f"{{gatewayClassName: other, listeners: {listeners}}}"),
            route("any", "web"),
            route("foreign", "other"),
            route("named", "web", hostnames=["shop.example.com", "shop.example.org"]),
            route("namesake", "web", group="serving.knative.dev"),
            route("refused", "web"),
        )
        await accept("any")
        await accept("foreign")
        await accept("namesake")
        await accept("named", sectionName="safe")
        await accept("refused", "False")
        await report("gateways", "g", {"addresses": [{"value": "2001:db8::1"}]})
        await expect(urls).to_have_text(["http://[2001:db8::1]:8080/any", "https://shop.example.com/named"])

        async with site.user("view", namespace) as viewer, site.visit("", namespace, client=viewer) as theirs:
            await expect(card(theirs, "web").locator(".addresses li")).to_have_text([f"web.{namespace}:80"])

        await site.run(f"delete httproutes.{GROUP}/any -n {namespace}")
        await expect(urls).to_have_text(["https://shop.example.com/named"])
        await site.run(f"delete gateways.{GROUP}/g -n {namespace}")
        await expect(urls).to_have_count(0)


async def test_a_custom_kind_has_a_table_and_a_page(site):
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
        "additionalPrinterColumns": [{"name": "Flavour", "type": "string", "jsonPath": ".spec.flavour"}],
    }
    names = {"kind": "IceCream", "plural": "icecreams"}
    definition = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "icecreams.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]},
    }

    def cream(name, flavour):
        status = {"conditions": [{"type": "Frozen", "status": "False", "message": "it melts"}, 7, None]}
        return {
            "apiVersion": "example.com/v1",
            "kind": "IceCream",
            "metadata": {"name": name},
            "spec": {"flavour": flavour},
            "status": status,
        }

    async with site.namespace() as namespace, site.visit("list/-/Pod", namespace) as page:
        await site.apply(namespace, definition, cream("cone", "lemon"), cream("cup", "mint"))
        await page.get_by_role("link", name="All kinds").click()
        await page.get_by_role("link", name="Ice creams").click()
        await expect(page.get_by_role("row", name="cone")).to_contain_text("lemon")
        await site.apply(namespace, cream("cone", "cherry"))
        await expect(page.get_by_role("row", name="cone")).to_contain_text("cherry")
        await page.get_by_role("searchbox").fill("CON")
        await expect(page.get_by_role("row", name="cup")).to_be_hidden()
        await page.get_by_role("link", name="cone").click()
        await expect(page.get_by_role("group", name="Conditions")).to_contain_text("it melts")
        await expect(page.locator(".details")).to_contain_text("Flavourcherry")


@pytest.mark.parametrize("kinds", ["some", pytest.param("all", marks=pytest.mark.exhaustive)])
async def test_a_served_kind_has_a_table_and_its_first_object_a_page(site, kinds):
    async with site.namespace(workload("web"), service("web", "web")), site.visit("kinds") as page:
        await expect(page.get_by_role("link", name="Cluster roles")).to_be_visible()
        lists = await page.locator(".kinds a").evaluate_all(
            "(links) => links.map((link) => link.hash.slice(2))"
        )
        assert len(lists) > 50
        if kinds == "some":
            by_kind = {address.partition("?")[0].removeprefix("list/"): address for address in lists}
            lists = [by_kind[kind] for kind in SOME_KINDS]
        for address in lists:
            await go(page, address)
            await expect(
                page.locator("main .table, main .empty:not(.loading), main [role=alert]")
            ).to_be_visible()
            assert await page.get_by_role("alert").all_inner_texts() == [], address
            first = page.locator('td[data-label="Name"] a').first
            if await first.count():
                await first.click()
                await expect(
                    page.locator(".details, .notice.IDLE:not(.loading), main [role=alert]").first
                ).to_be_visible()
                assert await page.get_by_role("alert").all_inner_texts() == [], address
            await go(page, "kinds")
            await expect(page.locator(".kinds")).to_be_visible()


@pytest.mark.exhaustive
async def test_what_is_not_seen_is_not_sent(browser):
    async with site_of(browser, 0) as site, simulated_agents(site.cluster.server, 130, site.cluster.data_dir):
        nodes = await until(lambda: site.client.list(NODE), lambda page: len(page.items) == 130)
        names = sorted(node.metadata.name for node in nodes.items)
        async with site.visit("kinds") as page:
            frames = []
            page.on("websocket", lambda socket: socket.on("framereceived", frames.append))

            def is_sent(name):
                return any(json.dumps(name) in frame for frame in frames)

            for address, size in (("", 24), ("list/-/Node", 100)):
                await go(page, address)
                shown = page.locator('.nodes h3, td[data-label="Name"]')
                await expect(shown).to_have_text(names[:size])
                frames.clear()
                await site.run(f"cordon {names[-1]} {names[1]}")
                await expect(
                    page.get_by_text(re.compile("^(Cordoned|Ready,SchedulingDisabled)$"))
                ).to_have_count(1)
                await site.run(f"uncordon {names[-1]} {names[1]}")
                await expect(
                    page.get_by_text(re.compile("^(Cordoned|Ready,SchedulingDisabled)$"))
                ).to_have_count(0)
                assert (is_sent(names[1]), is_sent(names[-1])) == (True, False)
                await button(page, "Next").click()
                await expect(shown).to_have_text(names[size : 2 * size])
                await page.get_by_role("searchbox").fill("m-12")
                await expect(shown).to_have_text([name for name in names if "m-12" in name])
