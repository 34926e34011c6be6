"""The form deploys an image, and a pasted Compose file its project, both with the viewer's own rights."""

import re

import pytest
import pytest_asyncio
from playwright.async_api import expect

from orchestra.objects.kinds import DEPLOYMENT, JOB, PERSISTENT_VOLUME_CLAIM
from tests.images import busybox, registry
from tests.integration.features.dashboard.visits import (
    MARKS,
    button,
    card,
    confirm,
    editor,
    go,
    paste,
    serious_faults,
    service,
    site_of,
    text_of,
)
from tests.waiting import DEADLINE_SECONDS, until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]
# The exhaustive variant of a test also checks accessibility, and deploys a second time.
ONCE_OR_AGAIN = [False, pytest.param(True, marks=pytest.mark.exhaustive)]
# The program of the image. It counts its starts in its volume, and prints two variables.
PROGRAM = """#!/bin/sh
echo start >> "$VOLUME_DATA/starts"
echo "starts: $(wc -l < "$VOLUME_DATA/starts") $GREETING $PASSWORD"
exec python3 -S -c 'import os, socket, time
server = socket.create_server((os.environ["HOST"], 8123))
time.sleep(1000)'
"""


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def image(site, tmp_path_factory):
    program = tmp_path_factory.mktemp("image") / "notes"
    program.write_text(PROGRAM)
    program.chmod(0o755)
    await site.run(f"push {program} my_notes:1")
    return "my_notes:1"


async def fill(page, **fields):
    for label, text in fields.items():
        await (
            page.get_by_role("main")
            .get_by_role("textbox", name=label.replace("_", " "), exact=True)
            .first.fill(text)
        )


@pytest.mark.parametrize("deploys_again", ONCE_OR_AGAIN)
async def test_the_form_deploys_an_image_with_a_host_name_variables_and_a_volume(
    site, image, tmp_path, deploys_again
):
    async with (
        site.namespace() as namespace,
        site.user("edit", namespace) as user,
        site.visit("create", namespace, client=user) as page,
    ):

        async def deploy():
            await button(page, "Deploy").click()
            await expect(page.get_by_text("It wants 1 pod, and 1 is ready.")).to_be_visible()
            return await site.run(f"logs deploy/my-notes -n {namespace}")

        await fill(
            page, Image=image, Port="8123", Host_name="HTTPS://Bücher.localhost./", Volume_path=str(tmp_path)
        )
        await button(page, "Add a variable").click()
        await paste(
            page.get_by_placeholder("NAME", exact=True),
            "# .env\r\nGREETING='a$$b $(HOST)'\r\nPASSWORD=s3cret",
        )
        await page.get_by_label("Secret", exact=True).last.check()
        await expect(editor(page)).to_contain_text(f"image: {image}")
        shown = re.findall(r"^kind: (\w+)", await text_of(editor(page)), re.MULTILINE)
        assert shown == ["Deployment", "Ingress", "Service", "Secret", "PersistentVolumeClaim"]
        if deploys_again:
            assert await serious_faults(page) == []
        assert await deploy() == "starts: 1 a$$b $(HOST) s3cret\n"
        await expect(page.locator(".addresses a")).to_have_text("https://xn--bcher-kva.localhost")
        exposed = await site.run(
            f"expose deploy/my-notes -n {namespace} --host=bücher.localhost --dry-run=server"
        )
        assert exposed.count(" unchanged") == 2
        deployment = await site.client.get(DEPLOYMENT, namespace, "my-notes")
        claim = await site.client.get(PERSISTENT_VOLUME_CLAIM, namespace, "my-notes-data")
        assert (deployment.spec.strategy.type, *claim.spec.accessModes) == ("Recreate", "ReadWriteOncePod")
        assert "s3cret" not in str(deployment)

        async def deletion(address):
            await go(page, f"object/{address}")
            await expect(page.get_by_role("heading", level=1)).to_have_text(address.rpartition("/")[2])
            await button(page, "Delete").click()
            return page.get_by_role("dialog")

        dialog = await deletion(f"apps/Deployment/{namespace}/my-notes")
        await expect(dialog).to_contain_text(
            "What stays: PersistentVolumeClaim my-notes-data, Secret my-notes-env, Service my-notes, and "
            "Ingress my-notes.A claim that stays keeps its data."
        )
        await expect(dialog).not_to_contain_text("erased")
        await button(dialog, "Cancel").click()
        dialog = await deletion(f"-/PersistentVolumeClaim/{namespace}/my-notes-data")
        await expect(dialog).to_contain_text("The data of the claim my-notes-data is erased")
        await expect(dialog).to_contain_text("It is in use by my-notes-")
        await button(dialog, "Cancel").click()
        if not deploys_again:
            return

        await go(page, f"create?namespace={namespace}")
        await fill(page, Image=image, Name="other", Port="80", Host_name="bücher.localhost")
        await expect(page.get_by_label("Host name")).to_have_accessible_description(
            re.compile("Ingress my-notes .*already")
        )
        await fill(page, Name="", Port="8123", Host_name="", Volume_path=str(tmp_path))
        await expect(
            page.get_by_text(f"The Deployment my-notes exists already in {namespace}.")
        ).to_be_visible()
        await site.run(f"delete deploy/my-notes -n {namespace} --grace-period=1 --cascade=foreground")
        await fill(page, Volume_size_in_GiB="2")
        await expect(page.get_by_text("This name was deployed before.")).to_contain_text(
            "The Ingress my-notes is deleted."
        )
        assert await site.run(f"get ingress -n {namespace} -o name") != ""
        assert await deploy() == "starts: 2  \n"
        assert await site.run(f"get ingress,service -n {namespace} -o name") == "service/my-notes\n"


@pytest.mark.exhaustive
async def test_the_form_names_each_mistake_at_its_field_and_creates_nothing(site):
    async with (
        site.namespace(service("taken", "other")) as namespace,
        site.visit("create", namespace) as page,
    ):

        async def problems():
            await button(page, "Deploy").click()
            return page.locator(".problem:not(:empty)")

        await expect(await problems()).to_have_text(["Enter an image, such as nginx:1.27."])
        await expect(page.get_by_label("Image", exact=True)).to_be_focused()
        await fill(page, Image="docker run nginx", Name="My App", Port="80:80", Host_name="10.0.0.1")
        await fill(page, Volume_path="./data:/data", Volume_size_in_GiB="0")
        await button(page, "Add a variable").click()
        await page.keyboard.type("A B")
        words = [
            "name of an image",
            "lower-case",
            "not an address",
            "65535",
            "absolute path",
            "number",
            "A name has",
        ]
        await expect(await problems()).to_contain_text(words)
        assert await serious_faults(page) == []

        await button(page, "Remove").click()
        await fill(
            page,
            Image="nginx",
            Name="taken",
            Port="80",
            Host_name="",
            Volume_path="/data",
            Volume_size_in_GiB="1",
        )
        await expect(await problems()).to_contain_text(["The Service taken exists already"])
        await site.run(f"create quota none --hard=count/deployments.apps=0 -n {namespace}")
        await fill(page, Name="web")
        await problems()
        await expect(page.get_by_role("alert")).to_contain_text("quota")
        assert await site.run(f"get deploy,service,pvc -n {namespace} -o name") == "service/taken\n"

        await button(page, "Edit as manifest").click()
        await expect(editor(page)).to_be_editable()
        await expect(editor(page)).to_contain_text("image: nginx")


COMPOSE = """services:
  web:
    image: my_notes:1
    entrypoint: [sh, -c, 'echo "$$GREETING" >> FOLDER/log; cat FOLDER/log; exec sleep 1000']
    env_file: .env
    stop_grace_period: 1s
    volumes:
      - data:FOLDER
volumes: {data: }
"""


async def deploy_project(site, page, project):
    """Deploys the plan of a project with the service `web`, and returns the log of that service."""
    await button(page, "Deploy").click()
    await expect(card(page, "web")).to_contain_text(f"1 of 1 readyCompose service in {project}")
    return await until(lambda: site.run(f"logs job/web -n {project}"))


async def paste_project(page, text, variables):
    await page.get_by_text("Variables (.env)").click()
    await page.get_by_label("Variables (.env)").fill(variables)
    await paste(editor(page, "Compose file"), text)


def change(page, kind):
    return page.get_by_role("region", name="Plan").get_by_role("row", name=kind)


async def test_a_pasted_compose_file_is_deployed(site, image, tmp_path):
    async with site.visit("create/compose") as page:
        await paste_project(page, "name: blog\n" + COMPOSE.replace("FOLDER", str(tmp_path)), "GREETING=hello")
        for secret in ("web-env-", "blog-compose-files"):
            await expect(change(page, secret)).to_contain_text("Create")
        async with page.expect_response(re.compile("compose/v1/image")) as reading:
            assert await deploy_project(site, page, "blog") == "hello\n"
        assert (await reading.value).ok

        # The next file inherits neither the name, the variables nor the namespace.
        plan = page.get_by_role("region", name="Plan")
        await go(page, "create/compose?namespace=blog")
        await expect(page.get_by_label("Variables (.env)")).to_have_value("")
        await button(page, "Edit blog again").click()
        await expect(plan).to_contain_text("Changes the existing project blog, which has web.")
        other_volume = COMPOSE.replace("FOLDER", str(tmp_path)).replace("data:", "other:")
        await paste(editor(page, "Compose file"), "name: blog\n" + other_volume)
        await expect(plan).to_contain_text("has its data in the claim data")
        await expect(button(plan, "Deploy")).to_be_disabled()
        await plan.get_by_label("Start empty").check()
        await expect(button(plan, "Deploy")).to_be_enabled()
        await fill(page, Project_name="blog")
        await paste(editor(page, "Compose file"), "name: wiki\nservices: {web: {image: my_notes:1}}")
        await expect(plan).to_contain_text("Creates the new project wiki.")
    await site.run("delete namespace blog --wait=false")


async def test_a_compose_service_without_restart_is_corrected_and_restarted(site, image):
    text = "services: {web: {image: my_notes:1, entrypoint: [sh, -c, 'ecko $WORD']}}"
    async with site.namespace() as namespace, site.visit("create/compose", namespace) as page:

        async def deploy():
            await button(page, "Deploy").click()
            await card(page, "web").get_by_role("link", name="web", exact=True).click()

        await fill(page, Project_name="tasks")
        await paste_project(page, text, "WORD=hello")
        await deploy()
        await page.get_by_role("link", name="Manifest").click()
        await expect(page.get_by_text("This is made from a Compose file.")).to_be_visible()
        await button(page, "Edit Compose file").click()
        await button(page, "Open the file").click()
        await expect(editor(page, "Compose file")).to_have_text(text)
        await paste(editor(page, "Compose file"), text.replace("ecko", "echo"))
        await deploy()

        async def completed_job():
            await site.run(
                f"wait job/web --for=condition=complete --timeout={DEADLINE_SECONDS}s -n {namespace}"
            )
            assert await site.run(f"logs job/web -n {namespace}") == "hello\n"
            return (await site.client.get(JOB, namespace, "web")).metadata.uid

        first = await completed_job()
        await confirm(page, "Restart")
        await until(
            lambda: site.client.list(JOB, namespace),
            lambda jobs: [job for job in jobs.items if job.metadata.uid != first],
        )
        assert await completed_job() != first


@pytest.mark.exhaustive
async def test_the_errors_of_a_pasted_compose_file_are_shown_at_their_lines(site):
    text = "name: blog\nservices:\n  web:\n    image: web$TAG\n    runtime: runsc"
    async with site.visit("create/manifests") as page:
        plan = page.get_by_role("region", name="Plan")
        await paste(editor(page), text)
        await button(page, "Open it as a Compose file").click()
        await expect(plan.get_by_role("listitem")).to_contain_text(
            [re.compile("^Line 5 .*runtime"), re.compile("^Line 4 .*TAG")]
        )
        await expect(button(plan, "Deploy")).to_be_disabled()
        await button(plan, "Line 5").click()
        await expect(editor(page, "Compose file")).to_be_focused()
        await expect(page.locator(".editor .wrong")).to_contain_text("runsc")


@pytest.mark.exhaustive
async def test_the_page_starts_and_updates_a_project_of_the_command_line(site, image, tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_BUILDER", "none")
    (tmp_path / "data").mkdir()
    text = "name: wiki\n" + COMPOSE.replace("FOLDER", str(tmp_path / "data"))
    (tmp_path / "compose.yaml").write_text(text)
    (tmp_path / ".env").write_text("GREETING=hello")
    for command in ("up -d", "stop"):
        await site.run(f"compose -f {tmp_path / 'compose.yaml'} {command}")
    async with site.visit("object/batch/Job/wiki/web") as page:
        await button(page, "Edit Compose file").click()
        await expect(page.get_by_role("dialog")).to_contain_text(f"Change its Compose file in {tmp_path}")
        await go(page, "create/compose")
        await paste_project(page, text, "GREETING=hello")
        await expect(change(page, "Job")).to_contain_text("Start")
        await expect(change(page, "web-env-")).to_contain_text("Unchanged")
        assert await serious_faults(page) == []
        assert await deploy_project(site, page, "wiki") == "hello\nhello\n"
        await expect(page.locator(".volumes")).to_contain_text(re.compile(r"used, .* free on its disk"))

        await go(page, "create/compose")
        await paste_project(page, text, "GREETING=again")
        await expect(change(page, "Job")).to_contain_text(["Delete", "Create"])
        await expect(change(page, "PersistentVolumeClaim")).to_contain_text("Unchanged")
        assert await deploy_project(site, page, "wiki") == "hello\nhello\nagain\n"
    await site.run("delete namespace wiki --wait=false")


@pytest.mark.exhaustive
async def test_a_pasted_compose_file_gets_a_claim_for_the_volume_of_its_image(browser, tmp_path):
    with registry(tmp_path) as images:
        config = {"Cmd": ["sh", "-c", "exec sleep 1000"], "Volumes": {"/state": {}}}
        images.push("library/store:1", [busybox()], config)
        text = "name: store\nservices: {web: {image: store:1, stop_grace_period: 1s}}"
        async with (
            site_of(browser, 1, agent_flags=[f"--registries={images.mirrors}"]) as site,
            site.visit("create/compose") as page,
        ):
            await paste(editor(page, "Compose file"), text.replace("store:1", "store:typo"))
            await button(page, "Deploy").click()
            await expect(page.get_by_role("alert")).to_contain_text("Cannot pull store:typo")
            await paste(editor(page, "Compose file"), text)
            await expect(page.get_by_role("alert")).to_be_hidden()
            await button(page, "Deploy").click()
            await expect(card(page, "web")).to_contain_text("1 of 1 ready")
            assert await site.run("get pvc -n store -o name") == "persistentvolumeclaim/web-state\n"


async def test_a_compose_file_is_planned_and_applied_only_with_the_viewers_rights(site):
    text = "name: blog\nservices: {web: {image: nginx}}"
    async with (
        site.namespace() as namespace,
        site.user("view", namespace) as viewer,
        site.visit("create/compose", namespace, client=viewer) as page,
    ):
        await paste(editor(page, "Compose file"), text)
        await expect(page.get_by_role("alert")).to_contain_text('cannot list resource "secrets"')
        await site.run(f"create role reader --verb=list --resource=secrets -n {namespace}")
        await site.run(f"create rolebinding reader --role=reader --group=system:authenticated -n {namespace}")
        await expect(page.get_by_text(f"new project blog in the namespace {namespace}.")).to_be_visible()
        await button(page, "Deploy").click()
        await expect(page.get_by_role("alert")).to_contain_text('cannot create resource "statefulsets"')
        assert await site.run(f"get jobs,services -n {namespace} -o name") == ""
