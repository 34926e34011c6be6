"""What a person does in the page reaches the cluster, and what a person may not do is not offered."""

import re

import pytest
import yaml
from playwright.async_api import expect

from orchestra.objects.kinds import CONFIG_MAP, DEPLOYMENT, NODE, POD, kind_named
from tests.integration.features.dashboard.visits import (
    MARKS,
    button,
    confirm,
    editor,
    go,
    paste,
    site_of,
    text_of,
    workload,
)
from tests.waiting import until

pytestmark = [*MARKS, pytest.mark.batch("dashboard")]


async def test_the_logs_of_several_pods_are_followed_together_and_searched(site):
    script = r'printf "\033[31mhello\033[0m from $NAME (é)\nidle\n"; exec sleep 1000'
    name = [{"name": "NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}]
    talker = workload("talk", script, replicas=2, kind="StatefulSet", env=name)
    async with (
        site.namespace(talker) as namespace,
        site.visit(f"object/apps/StatefulSet/{namespace}/talk/logs") as page,
    ):
        lines = page.get_by_role("log").locator(".said")
        await expect(lines).to_have_count(4)
        await page.get_by_role("searchbox").fill("HELLO")
        await site.run(f"scale statefulset/talk --replicas=3 -n {namespace}")
        await expect(lines).to_have_count(3)
        assert sorted(await lines.all_inner_texts()) == [
            f"hello from talk-{number} (é)" for number in range(3)
        ]
        await page.get_by_role("searchbox").fill("1 (")
        await expect(lines.locator("mark")).to_have_text(["1 ("])
        async with page.expect_download() as saving:
            await button(page, "Download").click()
        assert (
            (await (await saving.value).path()).read_text().endswith(" talk-1/main hello from talk-1 (é)\n")
        )


async def test_a_terminal_runs_a_shell_of_the_right_size(site):
    web = workload("web", env=[{"name": "WHO", "value": "the container"}])
    async with (
        site.namespace(web) as namespace,
        site.visit(f"object/apps/Deployment/{namespace}/web/terminal") as page,
    ):
        screen = page.frame_locator("iframe").locator(".xterm-rows")
        await expect(screen).to_contain_text(re.compile("[#$]"))
        await screen.click(force=True)
        await page.keyboard.type('echo "inside $WHO, ü"; stty size\n')
        await expect(screen).to_contain_text("inside the container, ü")
        await expect(screen).to_contain_text(re.compile(rf"{await screen.locator('> div').count()} 1\d\d"))
        await page.keyboard.type("exit 5\n")
        await expect(screen).to_contain_text("exit code 5")
        await page.keyboard.press("Shift+Tab")
        await expect(page.get_by_role("link", name="Own window")).to_be_focused()


@pytest.mark.parametrize("kind", ["Deployment", pytest.param("StatefulSet", marks=pytest.mark.exhaustive)])
async def test_a_workload_is_scaled_restarted_rolled_back_and_deleted(site, kind):
    web = workload("web", kind=kind, env=[{"name": "RELEASE", "value": "good"}])
    async with site.namespace(web) as namespace, site.visit(f"object/apps/{kind}/{namespace}/web") as page:

        async def rolled_out():
            await site.run(f"rollout status {kind}/web -n {namespace}")
            stored = await site.client.get(kind_named(kind), namespace, "web")
            return stored.spec

        await button(page, "Scale").click()
        await page.get_by_label("Replicas (now 1)").fill("2")
        await page.keyboard.press("Enter")
        await expect(page.get_by_text("It wants 2 pods, and 2 are ready.")).to_be_visible()

        before = (await rolled_out()).template
        await site.run(f"set env {kind}/web RELEASE=bad -n {namespace}")
        await rolled_out()
        await button(page, "Roll back").click()
        await expect(page.get_by_role("dialog").locator("del, ins")).to_have_text(
            ["− value: bad", "+ value: good"]
        )
        await button(page.get_by_role("dialog"), "Roll back").click()
        await expect(page.get_by_role("dialog")).to_be_hidden()
        assert (await rolled_out()).template.spec.containers[0].env == before.spec.containers[0].env
        history = await site.run(f"rollout history {kind}/web -n {namespace}")
        assert re.findall(r"^\d", history, re.MULTILINE) == ["2", "3"]

        await confirm(page, "Restart")
        assert "kubectl.kubernetes.io/restartedAt" in (await rolled_out()).template.metadata.annotations
        await confirm(page, "Delete")
        await expect(page.get_by_text(f"This {kind} does not exist")).to_be_visible()


# A part of a manifest, its wrong replacement, and words of the message. The cluster finds one, and the page the other.
MISTAKES = [
    ("name: main", "name: Main_", "RFC 1123"),
    ("terminationMessagePolicy: File", "terminationMessagePolicy: File: x", "Nested mappings"),
]
MORE_MISTAKES = [
    ("replicas: 1", "replicas: many", "expected a whole number"),
    ("replicas: 1", "replicas: -1", "greater than or equal to 0"),
    ("dnsPolicy:", "dnsPolicie:", "unknown field"),
    ("restartPolicy: Always", "dnsPolicy: Default", "unique"),
]


@pytest.mark.parametrize(
    "mistakes", [MISTAKES, pytest.param(MORE_MISTAKES, marks=pytest.mark.exhaustive)], ids=["some", "more"]
)
async def test_the_editor_marks_each_mistake_at_its_line_and_saves_what_it_has_shown(site, mistakes):
    async with site.namespace(workload("web")) as namespace:
        await site.run(f"rollout status deploy/web -n {namespace}")
        async with site.visit(f"object/apps/Deployment/{namespace}/web/manifest") as page:
            manifest = editor(page)
            text = await text_of(manifest)
            for right, wrong, words in mistakes:
                await paste(manifest, text.replace(right, wrong))
                await expect(page.locator(".mistakes")).to_contain_text(words)
                await page.locator(".mistakes button").click()
                await expect(page.locator(".editor .wrong")).to_contain_text([wrong.partition(":")[0]])
                await expect(button(page, "Review and save")).to_be_disabled()

            await paste(manifest, text.replace("replicas: 1", "replicas: 02  # octal"))
            await page.get_by_role("link", name="Summary").click()
            await page.get_by_role("link", name="Manifest").click()
            await expect(page.get_by_text("Dry run passed")).to_be_visible()
            await button(page, "Review and save").click()
            await expect(page.get_by_role("dialog").locator("ins")).to_have_text(["+ replicas: 02 # octal"])
            await button(page, "Save").click()
            await until(lambda: text_of(manifest), lambda text: "replicas: 2\n" in text)
            saved = await site.client.get(DEPLOYMENT, namespace, "web")
            assert "kubectl.kubernetes.io/last-applied-configuration" in saved.metadata.annotations


async def test_an_edit_is_merged_with_what_has_changed_meanwhile_unless_both_change_one_field(site):
    variables = [{"name": "A", "value": "old"}, {"name": "B", "value": "old"}]
    async with site.namespace(workload("web", replicas=0, env=variables)) as namespace:
        await site.run(f"rollout status deploy/web -n {namespace}")
        async with site.visit(f"object/apps/Deployment/{namespace}/web/manifest") as page:
            manifest = editor(page)
            text = (await text_of(manifest)).replace("value: old", "value: mine", 1)
            await paste(manifest, text.replace("replicas: 0", "replicas: 2"))
            await site.run(f"set env deploy/web B=theirs C=007 -n {namespace}")
            await site.run(f"scale deploy/web --replicas=1 -n {namespace}")
            await expect(page.locator(".mistakes")).to_contain_text(
                'somebody has changed spec.replicas to "1"'
            )

            await paste(manifest, text)
            await button(page, "Review and save").click()
            await button(page, "Save").click()
            await expect(page.get_by_role("dialog")).to_be_hidden()
        spec = (await site.client.get(DEPLOYMENT, namespace, "web")).spec
        assert spec.replicas == 1
        assert [each.value for each in spec.template.spec.containers[0].env] == ["mine", "theirs", "007"]


async def test_the_merge_of_an_edit_knows_removals_additions_and_orders(site):
    # The text at the start of the edit, the edited one, the stored one, and the result.
    cases = [
        ("{a: 1, b: 1}", "{b: 1}", "{a: 1, b: 2, c: 3}", {"b": 2, "c": 3}),
        ("{a: 1}", "{a: 2}", "{a: 2}", {"a": 2}),
        ("{a: 1}", "{a: 1, labels: {x: 1}}", "{a: 1, labels: {z: 1}}", {"a": 1, "labels": {"x": 1, "z": 1}}),
        ("{a: 1, labels: {x: 1}}", "{a: 1}", "{a: 1, labels: {x: 1, z: 1}}", {"a": 1, "labels": {"z": 1}}),
        (
            "l: [name: a, name: b]",
            "l: [name: c, name: a, name: b]",
            "l: [name: b, name: a]",
            {"l": [{"name": "c"}, {"name": "b"}, {"name": "a"}]},
        ),
        ("{a: {x: 1}, b: 1}", "{b: 1}", "{a: {x: 1, z: 1}, b: 1}", "somebody has changed a to"),
        ("{a: 1, b: 1}", "{a: 2, b: 1}", "{b: 1}", "somebody has removed a"),
        ("args: [a, b]", "args: [c, b]", "args: [a, b, d]", "somebody has changed args to"),
    ]
    script = """async ([base, mine, theirs]) => {
        const [{ parse, textOf }, { rebased }] = [await import("./lib/manifests.js"), await import("./lib/merging.js")];
        try {
            return textOf(rebased(parse(mine).manifests[0], base, theirs));
        } catch (error) {
            return error.message;
        }
    }"""
    async with site.visit() as page:
        for *texts, result in cases:
            merged = await page.evaluate(script, texts)
            assert merged.startswith(result) if isinstance(result, str) else yaml.safe_load(merged) == result


async def test_the_editor_is_loaded_on_demand_and_has_colours_indentation_and_undo(site):
    async with site.visit("object/-/Namespace/-/default", color_scheme="light") as page:
        await expect(page.locator(".details")).to_be_visible()
        loaded = "performance.getEntriesByType('resource').some(({name}) => name.includes('codemirror'))"
        assert not await page.evaluate(loaded)
        await go(page, "create/manifests")
        await editor(page).press_sequentially('env:\n- name: "a" # note\nvalue: b')
        assert await text_of(editor(page)) == 'env:\n  - name: "a" # note\n    value: b'
        assert await page.evaluate(loaded)

        async def colours():
            return [
                await editor(page)
                .get_by_text(text, exact=True)
                .evaluate("(it) => getComputedStyle(it).color")
                for text in ("env", '"a"', "# note")
            ]

        light = await colours()
        await button(page, "Dark theme").click()
        assert len({*light, *await colours()}) == 6
        await paste(editor(page), "other")
        await page.keyboard.press("ControlOrMeta+Z")
        await expect(editor(page)).to_contain_text("env:")
        await page.keyboard.press("Shift+Tab")
        await expect(editor(page)).not_to_be_focused()


async def test_saving_changes_no_value_that_was_not_edited(site):
    values = [
        "yes",
        "0644",
        "1e3",
        "null",
        "",
        " a ",
        "a\nb\n",
        "a\r\nb",
        "22:22",
        "2026-01-01",
        "~",
        "# no",
        "ü\t😀",
        "x\n\n",
        "0o7",
        "y",
    ]
    data = {f"k{number}": value for number, value in enumerate(values)} | {"edited": "old"}
    settings = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "odd"}, "data": data}
    async with (
        site.namespace(settings) as namespace,
        site.visit(f"object/-/ConfigMap/{namespace}/odd/manifest") as page,
    ):
        manifest = editor(page)
        await paste(manifest, (await text_of(manifest)).replace("edited: old", "edited: new"))
        await button(page, "Review and save").click()
        await button(page, "Save").click()
        await expect(page.get_by_role("dialog")).to_be_hidden()
        assert dict((await site.client.get(CONFIG_MAP, namespace, "odd")).data) == data | {"edited": "new"}


async def test_pasted_manifests_are_created(site):
    first = "\ufeffapiVersion: v1\r\nkind: ConfigMap\r\nmetadata: {name: one}\r\n"
    async with site.namespace() as namespace, site.visit("create/manifests", namespace) as page:
        manifest = editor(page)
        await paste(manifest, f"{first}---\napiVersion: v1\nkind: Sekret\nmetadata: {{name: two}}\n")
        await expect(page.locator(".mistakes")).to_have_text("Line 6the cluster has no kind Sekret")
        await paste(
            manifest,
            f"{first}---\n# nothing\n---\napiVersion: v1\nkind: Secret\nmetadata: {{name: two}}\n---\n",
        )
        await button(page.get_by_role("main"), "Create").click()
        await expect(page.get_by_role("heading", level=1)).to_have_text("one")
        assert await site.run(f"get secret/two -n {namespace} -o name") == "secret/two\n"


async def test_a_node_is_cordoned_and_drained_within_budgets(browser):
    budget = {"minAvailable": 4, "selector": {"matchLabels": {"app": "web"}}}
    alone = {
        "nodeName": "n1",
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "command": ["sleep", "1000"]}],
    }
    async with site_of(browser, 2) as site, site.visit("object/-/Node/-/n1") as page:
        await confirm(page, "Cordon")
        assert (await site.client.get(NODE, "", "n1")).spec.unschedulable
        await confirm(page, "Uncordon")
        await site.apply(
            "default",
            workload("web", replicas=4),
            {
                "apiVersion": "policy/v1",
                "kind": "PodDisruptionBudget",
                "metadata": {"name": "web"},
                "spec": budget,
            },
            {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "alone"}, "spec": alone},
        )
        await site.run("rollout status deploy/web")
        await button(page, "Drain").click()
        dialog = page.get_by_role("dialog")
        await expect(dialog.get_by_role("listitem").filter(has_text="alone")).to_contain_text(
            "Is not replaced"
        )
        await expect(button(dialog, "Drain")).to_be_disabled()
        await dialog.get_by_label("Evict the marked pods too").check()
        await button(dialog, "Drain").click()
        await expect(dialog.get_by_text("budget web needs 4 healthy pods").first).to_be_visible()
        await button(dialog, "Stop draining").click()
        await expect(page.get_by_text("cordoned, but not drained: 2 pods left")).to_be_visible()
        await site.run("""patch pdb/web -p '{"spec":{"minAvailable":3}}'""")
        await button(page, "Drain").click()
        await button(dialog, "Drain").click()
        await expect(dialog).to_contain_text("The node is drained.")
        await button(dialog, "Close").click()
        await expect(page.get_by_text("This node is drained.")).to_be_visible()
        pods = await until(lambda: site.client.list(POD, "default"))
        assert [pod.spec.nodeName for pod in pods.items] == ["n2"] * 4

        # The command finds the node empty, and a dry run is no drain.
        await site.run("create clusterrolebinding ada --clusterrole cluster-admin --user ada")
        await site.run("drain n2 --dry-run=client --pod-selector=app=none")
        await site.run("drain n1 --as ada")
        await go(page, "history")
        await expect(page.locator(".timeline li").filter(has_text="drained Node")).to_contain_text(
            ["ada drained Node n1", f"{(await site.client.whoami()).name} drained Node n1"]
        )
        await expect(page.locator(".timeline li").filter(has_text="drained Node")).to_have_count(2)


async def test_a_viewer_is_offered_only_what_it_may_do(site):
    async with (
        site.namespace(workload("web")) as namespace,
        site.user("view", namespace) as viewer,
        site.visit(namespace=namespace, client=viewer) as page,
    ):
        await expect(page.get_by_text("Your roles show only a part of the cluster.")).to_be_visible()
        await expect(page.get_by_role("link", name="Config maps")).to_be_visible()
        for name in ("Secrets", "Nodes", "Create"):
            await expect(page.get_by_role("link", name=name)).to_have_count(0)
        await page.get_by_role("link", name="web", exact=True).click()
        tabs = page.get_by_role("navigation", name="Views of web").get_by_role("link")
        await expect(tabs).to_have_text(["Summary", "Logs", "History", "Manifest"])
        await expect(page.get_by_role("group", name="Actions").get_by_role("button")).to_have_count(0)
        await tabs.last.click()
        await expect(editor(page)).not_to_be_editable()
        await go(page, f"list/-/Secret?namespace={namespace}")
        await expect(page.get_by_role("alert")).to_contain_text('cannot list resource "secrets"')
