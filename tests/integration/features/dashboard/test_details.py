"""An object's page shows its values, containers, disk usage and Helm release, and every table fits."""

import asyncio
import base64
import gzip
import json
import os
import re
from datetime import UTC, datetime, timedelta

import pytest
import pytest_asyncio
from playwright.async_api import expect

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM
from orchestra.objects.printers.ages import human_duration
from orchestra.pb.core import Event
from tests.integration.features.dashboard.visits import (
    MARKS,
    button,
    card,
    go,
    serious_faults,
    service,
    workload,
)
from tests.needs import needs
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
LONG = "a-name-that-goes-on-and-on-for-as-long-as-a-label-may-be-0123456"[:63]
# Returns the tables that are cut off or scroll sideways, and the cells that are narrower than their content.
CLIPPED = """() => [...document.querySelectorAll("html, .table, th, td")]
    .filter((it) => it.scrollWidth > it.clientWidth + 1)
    .map((it) => `${it.tagName} ${it.ariaLabel ?? it.textContent.slice(0, 50)}`)"""


def core(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def encoded(data):
    return base64.b64encode(data).decode()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def shop(site, tmp_path_factory):
    """A namespace whose Deployment has a port, variables, limits and mounts, and has written 3 MiB."""
    folder = tmp_path_factory.mktemp("mounts")
    for name in ("data", "settings"):
        (folder / name).mkdir()
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}}
    volumes = [
        {"name": "data", "persistentVolumeClaim": {"claimName": LONG}},
        {"name": "settings", "configMap": {"name": "settings"}},
    ]
    application = workload(
        LONG,
        'head -c 3145728 /dev/urandom > "$VOLUME_DATA/file"; exec sleep 1000',
        pod={"volumes": volumes},
        ports=[{"name": "http", "containerPort": 8080}],
        resources={"requests": {"cpu": "250m"}, "limits": {"memory": "128Mi"}},
        env=[
            {"name": "MODE", "value": "<b>fast</b>"},
            {"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}},
        ],
        volumeMounts=[
            {"name": "data", "mountPath": str(folder / "data")},
            {"name": "settings", "mountPath": str(folder / "settings"), "readOnly": True},
        ],
    )
    rules = [{"host": f"{LONG}.{each}.example.org"} for each in "abc"]
    objects = (
        core("ConfigMap", "settings", data={"app.ini": "[é]\n  a = <i>\n"}, binaryData={"logo": "/9j/AA=="}),
        core("Secret", "login", stringData={"password": "hunter2ü", "user": "ada"}),
        core("PersistentVolumeClaim", LONG, spec=claim),
        application,
        service(LONG, LONG),
        core(
            "Ingress",
            LONG,
            apiVersion="networking.k8s.io/v1",
            spec={"ingressClassName": "other", "rules": rules},
        ),
    )
    async with site.namespace(*objects) as namespace:
        await site.run(f"rollout status deploy/{LONG} -n {namespace}")
        yield namespace


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def page(site, shop):
    """One page for the tests of this file, each of which goes to its own addresses."""
    async with site.visit(namespace=shop) as opened:
        yield opened


def fact(within, name):
    """The value of a term in a list of facts."""
    return within.locator(f'dt:text-is("{name}") + dd, dt:has(code:text-is("{name}")) + dd')


async def test_a_workload_shows_its_ports_variables_limits_and_mounts(page, shop):
    await go(page, f"object/apps/Deployment/{shop}/{LONG}")
    container = card(page, "main")
    await expect(fact(container, "Ports")).to_have_text("8080/TCP (http)")
    await expect(fact(container, "Requests")).to_have_text("250m of CPU")
    await expect(fact(container, "Limits")).to_have_text("128 MiB of memory")
    await expect(fact(container, "Variables").get_by_role("listitem")).to_have_text(
        ["MODE<b>fast</b>", "PASSWORDkey password of Secret login"]
    )
    await expect(fact(container, "Mounts").get_by_role("listitem")).to_have_text(
        [re.compile(f"/dataclaim {LONG}$"), re.compile("/settingsConfigMap settings, read-only$")]
    )
    await page.get_by_role("group", name="Pods").get_by_role("link").first.click()
    await expect(container.locator(".badge")).to_have_text("Ready")
    await container.get_by_role("link", name="login").click()
    await expect(page.get_by_role("heading", level=1)).to_have_text("login")


async def test_a_config_map_shows_its_values_and_a_secret_each_on_request(page, shop):
    await go(page, f"object/-/ConfigMap/{shop}/settings")
    assert await fact(page, "app.ini").locator("pre").text_content() == "[é]\n  a = <i>\n"
    await expect(fact(page, "logo")).to_have_text("4 B of binary data")

    await go(page, f"object/-/Secret/{shop}/login")
    await expect(fact(page, "password")).to_contain_text("hidden, 9 B")
    assert not re.search("hunter2|aHVudGVy", await page.content())
    await button(page, "Show password").click()
    await expect(page.locator(".values pre")).to_have_text(["hunter2ü"])
    await button(page, "Hide password").click()
    await expect(page.locator(".values pre")).to_have_count(0)


@pytest.mark.exhaustive
async def test_containers_and_values_are_accessible(page, shop):
    await go(page, f"object/apps/Deployment/{shop}/{LONG}")
    await expect(card(page, "main")).to_be_visible()
    assert await serious_faults(page) == []
    await go(page, f"object/-/Secret/{shop}/login")
    await button(page, "Show password").click()
    assert await serious_faults(page) == []


async def test_nodes_and_claims_show_their_disk_usage(site, page, shop):
    await go(page, f"?namespace={shop}")
    await expect(page.locator(".volumes").get_by_role("img")).to_have_accessible_name(
        "Disk: 3 MiB used, of 10 MiB"
    )
    share = card(page, "n1").get_by_role("img", name="Disk").locator(".share")
    await expect(share).to_contain_text("%")
    disk = os.statvfs(site.cluster.data_dir)
    used = disk.f_blocks - disk.f_bfree
    assert int((await share.inner_text()).split()[0]) == pytest.approx(
        100 * used / (used + disk.f_bavail), abs=5
    )
    await go(page, f"list/-/PersistentVolumeClaim?namespace={shop}")
    await expect(page.locator('td[data-label="Used"]')).to_have_text("3 MiB")
    await page.get_by_role("link", name=LONG).click()
    await expect(page.get_by_text("3 MiB of 10 MiB used")).to_be_visible()


@pytest.mark.parametrize("kinds", ["widest", pytest.param("all", marks=pytest.mark.exhaustive)])
async def test_no_table_is_clipped_at_1360_pixels(page, shop, kinds):
    lists = ["list/-/Pod", "list/-/PersistentVolume", "list/networking.k8s.io/Ingress"]
    if kinds == "all":
        await go(page, "kinds")
        await expect(page.get_by_role("link", name="Cluster roles")).to_be_visible()
        lists = await page.locator(".kinds a").evaluate_all("(links) => links.map((it) => it.hash.slice(2))")

    async def check(address):
        await until(lambda: page.evaluate(CLIPPED), lambda clipped: clipped == [])
        # Turning each row into a block would fit too, but that is for phones.
        assert await page.locator('[data-layout="stacked"]').count() == 0, address

    for address in lists:
        await go(page, address)
        await expect(page.locator("main .empty:not(.loading), main tbody").first).to_be_visible()
        await check(address)
        await page.get_by_label("All columns").check()
        await check(address)
    for address, tables in (
        (f"object/apps/Deployment/{shop}/{LONG}", 3),
        ("object/-/Node/-/n1", 2),
        ("history", 1),
    ):
        await go(page, address)
        await expect(page.locator("tbody").nth(tables - 1)).to_be_visible()
        await check(address)


async def test_the_page_formats_ages_as_the_masters_do(page):
    samples = sorted({round(1.07**power) + offset for power in range(300) for offset in (-1, 0)})
    samples += [limit + offset for limit in (120, 600, 10800, 28800, 172800, 691200) for offset in (-1, 0)]
    formatted = await page.evaluate(
        "async (samples) => samples.map((await import('./lib/format.js')).duration)", samples
    )
    assert formatted == [human_duration(seconds) for seconds in samples]
    await go(page, "list/rbac.authorization.k8s.io/ClusterRole")
    await expect(page.locator('td[data-label="Age"]').first).to_have_text(re.compile(r"^\d+[sm](\d+s)?$"))


async def helm(site, folder, *words):
    """Runs the real Helm as an administrator."""
    config = folder / "kubeconfig"
    if not config.exists():
        admin = await site.client.create_user("helm", ["system:masters"])
        authorities = encoded(admin.certificate.authorities)
        cluster = {"server": f"https://{site.master}", "certificate-authority-data": authorities}
        entries = {
            "cluster": cluster,
            "user": {"token": admin.token},
            "context": {"cluster": "a", "user": "a"},
        }
        lists = {f"{kind}s": [{"name": "a", kind: entry}] for kind, entry in entries.items()}
        config.touch(0o600)
        config.write_text(json.dumps({"current-context": "a", **lists}))
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(config)}
    process = await asyncio.create_subprocess_exec("helm", *map(str, words), env=environment)
    assert await process.wait() == 0


def write_chart(folder, version):
    (folder / "templates").mkdir(parents=True, exist_ok=True)
    (folder / "Chart.yaml").write_text(
        f"{{apiVersion: v2, name: wiki, version: {version}, appVersion: '9.1'}}"
    )
    (folder / "templates/web.yaml").write_text(json.dumps(workload("web"), indent=1))
    (folder / "templates/service.yaml").write_text(json.dumps(service("front", "web"), indent=1))
    (folder / "templates/NOTES.txt").write_text("Sign in as <admin>.")
    return folder


def release_secret(name, content):
    secret = core("Secret", f"sh.helm.release.v1.{name}.v1", type="helm.sh/release.v1")
    secret["metadata"]["labels"] = {"owner": "helm", "name": name, "status": "failed", "version": "1"}
    return secret | {"stringData": {"release": encoded(content)}}


async def test_a_helm_release_is_listed_and_has_a_page(site, page):
    release = {
        "chart": {"metadata": {"name": "wiki", "version": "1.1.0"}},
        "manifest": json.dumps(service("front", "web")),
    }
    async with site.namespace(
        release_secret("docs", gzip.compress(json.dumps(release).encode()))
    ) as namespace:
        await go(page, f"helm?namespace={namespace}")
        await expect(page.get_by_role("row", name="docs")).to_contain_text("wiki1.1.0")
        await page.get_by_role("link", name="docs").click()
        await expect(page.get_by_role("group", name="Other objects")).to_contain_text("frontService")


@needs("helm")
async def test_helm_releases_are_shown_to_those_who_may_read_them(site, page, tmp_path):
    unreadable = release_secret("huge", gzip.compress(bytes(40 << 20))), release_secret("odd", b"[]")
    async with site.namespace(*unreadable) as namespace:
        for version in ("1.0.0", "1.1.0"):
            chart = write_chart(tmp_path / "chart", version)
            await helm(site, tmp_path, "upgrade", "--install", "docs", chart, "-n", namespace)
        await go(page, f"?namespace={namespace}")
        await page.get_by_role("link", name="Helm releases").click()
        cells = page.get_by_role("row", name="docs").get_by_role("cell")
        await expect(cells).to_have_text(
            ["docs", namespace, "deployed", "wiki", "1.1.0", "9.1", "2", re.compile("ago")]
        )
        await expect(page.locator('td[data-label="Chart"]')).to_have_text(
            ["wiki", "unreadable", "unreadable"]
        )
        assert await page.evaluate(CLIPPED) == []
        await page.get_by_role("link", name="huge").click()
        await expect(page.get_by_role("alert")).to_contain_text("expands to more than 32 MiB")

        await go(page, f"object/apps/Deployment/{namespace}/web")
        await fact(page, "Helm release").get_by_role("link", name="docs").click()
        await expect(card(page, "web")).to_contain_text("1 of 1 ready")
        await expect(page.get_by_role("group", name="Other objects").get_by_role("cell")).to_have_text(
            ["front", "Service"]
        )
        await expect(page.locator('td[data-label="Version"]')).to_have_text(["1.1.0", "1.0.0"])
        await page.get_by_text("The chart's notes").click()
        await expect(page.get_by_text("Sign in as <admin>.")).to_be_visible()
        assert await serious_faults(page) == []
        await site.run(f"delete deploy/web -n {namespace}")
        await expect(card(page, "web")).to_contain_text("Does not exist")

        async with (
            site.user("view", namespace) as viewer,
            site.visit("helm", namespace, client=viewer) as theirs,
        ):
            await expect(theirs.get_by_role("alert")).to_contain_text('cannot list resource "secrets"')
            await expect(theirs.get_by_role("link", name="Config maps")).to_be_visible()
            await expect(theirs.get_by_role("link", name="Helm releases")).to_have_count(0)


async def test_the_ages_in_the_masters_cells_advance(site):
    now = datetime.now(UTC)
    async with site.namespace() as namespace:
        event = Event(
            metadata={"namespace": namespace, "name": "once"},
            involvedObject={"kind": "Pod", "namespace": namespace, "name": "gone"},
            lastTimestamp={"seconds": int(now.timestamp()) - 10 * 3600},
        )
        await site.client.create(event)
        async with site.visit() as page:
            for hours, address, age in (
                (1, "list/-/Event", page.locator('td[data-label="Last Seen"]')),
                (2, f"object/-/Event/{namespace}/once", fact(page, "Last Seen")),
            ):
                await go(page, f"{address}?namespace={namespace}")
                await expect(age).to_have_text("10h")
                # Only the browser's clock moves, so no master can have sent the new age.
                await page.clock.set_system_time(now + timedelta(hours=1.5 * hours))
                await expect(age).to_have_text("11h")


async def test_a_deletion_says_whether_it_erases_data(site, page, shop):
    async def check(address, words):
        await go(page, f"object/{address}")
        await expect(page.get_by_role("heading", level=1)).to_have_text(address.rpartition("/")[2])
        await button(page, "Delete").click()
        await expect(page.get_by_role("dialog")).to_contain_text(words)
        await button(page, "Cancel").click()

    volume = (await site.client.get(PERSISTENT_VOLUME_CLAIM, shop, LONG)).spec.volumeName
    await check(
        f"-/Namespace/-/{shop}", f"The data of the claim {LONG} is erased, with its snapshots and copies."
    )
    await check(f"-/PersistentVolume/-/{volume}", "Its data is erased once it has no claim")
    await check(f"-/Secret/{shop}/login", f"It is in use by {LONG[:20]}")

    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    database = workload("db", kind="StatefulSet")
    database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    database["spec"]["persistentVolumeClaimRetentionPolicy"] = {"whenDeleted": "Delete"}
    async with site.namespace(database) as namespace:
        await site.run(f"rollout status statefulset/db -n {namespace}")
        await check(f"apps/StatefulSet/{namespace}/db", "The data of the claim data-db-0 is erased")
        volume = (await site.client.get(PERSISTENT_VOLUME_CLAIM, namespace, "data-db-0")).spec.volumeName
        for policy, words in (("Retain", "stays in its PersistentVolume"), ("Delete", "is erased")):
            patch = {"spec": {"persistentVolumeReclaimPolicy": policy}}
            await site.client.patch("persistentvolumes", "", volume, patch)
            await check(f"-/PersistentVolumeClaim/{namespace}/data-db-0", f"data-db-0 {words}")


async def test_a_new_parameter_does_not_undo_a_step_that_has_just_begun(site):
    async with site.visit() as page:
        await page.evaluate(
            """async () => {
                const { replaceAddress, withQuery } = await import("./lib/routes.js");
                location.assign("#/kinds");
                replaceAddress(withQuery({ namespace: "default" }));
            }"""
        )
        assert await page.evaluate("location.hash") == "#/kinds?namespace=default"
