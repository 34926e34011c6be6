"""Custom objects on the command line. Where kubectl prints something too, this is its output."""

import json

import pytest
import yaml

from tests.unit.custom_resources.widgets import DEFINITION, define, text, widget
from tests.webhook_servers import configuration, hook, rule

CREATED = "customresourcedefinition.apiextensions.k8s.io/widgets.example.com created"
MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m, labels: {app: x}}\n"
READY = """'{"status":{"conditions":[{"type":"Ready","status":"True","observedGeneration":%d}]}}'"""


@pytest.fixture
async def filled(shell):
    await define(shell.client)
    shell.write(
        "w.yaml",
        text("a", "{size: 3, baseURL: x, free: {grid: [[1, 2]], f: 12345678.5}}", "{app: x}"),
        text("b"),
    )
    await shell.good("apply -f w.yaml")
    return shell


@pytest.mark.parametrize("verb", ["apply", "create", "apply --server-side"])
async def test_a_definition_and_its_objects_in_one_go(shell, verb):
    shell.write("all.yaml", text("a"), DEFINITION)
    done = "serverside-applied" if "server" in verb else "created"
    assert await shell.good(f"{verb} -f all.yaml") == f"{CREATED}\nwidget.example.com/a created\n".replace(
        "created", done
    )
    assert (await shell.good("delete -f all.yaml")).count("deleted") == 2
    assert await shell.good("delete -f all.yaml --ignore-not-found") == "No resources found\n"


async def test_the_namespace_of_an_object_whose_kind_has_none_is_dropped(shell):
    shell.write("kind.yaml", DEFINITION.replace("Namespaced", "Cluster"))
    shell.write("w.yaml", text("a, namespace: shop"))
    await shell.good("apply -f kind.yaml -f w.yaml")
    assert await shell.good("apply -f w.yaml") == "widget.example.com/a unchanged\n"
    for verb in ("diff", "replace", "delete", "create"):
        await shell.good(f"{verb} -f w.yaml")
    assert "namespace" not in json.loads(await shell.good("get wg a -o json"))["metadata"]


@pytest.mark.parametrize(
    "line", ["apply --dry-run=client", "apply --dry-run=server", "create --dry-run=server", "diff"]
)
async def test_dry_runs_check_objects_against_the_definition_beside_them(shell, line):
    shell.write("all.yaml", text("a"), text("b", "{size: 11, colr: red}"), DEFINITION)
    code, out, err = await shell(f"{line} -f all.yaml")
    assert code
    assert "example.com/a created" in out or "+  name: a\n" in out
    assert err == (
        'all.yaml:9: spec.colr: unknown field, did you mean "color"?\n'
        "all.yaml:9: spec.size: Invalid value: 11: should be less than or equal to 10\n"
    )
    assert not await shell.client.kinds(only_custom=True)


BAD = """\
apiVersion: example.com/v1
kind: Widget
metadata: {name: bad}
size: 1
spec:
  size: "3"
  color: gren
  baseURL: yes
  byName:
    a.b/c:
      count: x
  parts:
  - nam: k
"""


@pytest.mark.parametrize("line", ["apply", "create", "apply --dry-run=client"])
async def test_all_mistakes_have_their_lines(shell, line):
    await define(shell.client)
    shell.write("f.yaml", BAD, text("good"))
    code, out, err = await shell(f"{line} -f f.yaml")
    assert (code, out.split()[:2]) == (1, ["widget.example.com/good", "created"])
    assert err.splitlines() == [
        'f.yaml:4: size: unknown field here, did you mean "spec.size"?',
        'f.yaml:6: spec.size: expected a whole number, got "3" (a string)',
        'f.yaml:7: spec.color: Unsupported value: "gren": supported values: "red", "green"; did you mean "green"?',
        'f.yaml:8: spec.baseURL: expected a string, got yes, which YAML reads as true: put it in quotes: "yes"',
        'f.yaml:11: spec.byName.a.b/c.count: expected a whole number, got "x" (a string)',
        'f.yaml:13: spec.parts[0].nam: unknown field, did you mean "name"?',
    ]


async def test_a_rule_and_an_unknown_field_that_only_warns(shell):
    await define(shell.client)
    shell.write("f.yaml", text("a", "{size: 7}"), text("b", "{size: 1, colr: red}"))
    assert await shell("apply -f f.yaml --validate=false") == (
        1,
        "widget.example.com/b created\n",
        'f.yaml:4: spec: seven is unlucky\nWarning: f.yaml:9: spec.colr: unknown field, did you mean "color"?\n',
    )


@pytest.mark.parametrize(
    ("api_version", "kind", "said"),
    [
        ("example.com/v2", "Widget", "1: apiVersion: Widget is in example.com/v1 or example.com/v1beta1"),
        ("exampel.com/v1", "Widget", "1: apiVersion: Widget is in example.com/v1 or example.com/v1beta1"),
        ("example.com/v1", "Wiget", '2: kind: unknown kind "Wiget", did you mean "Widget"?'),
        ("rbac.authorisation.k8s.io/v1", "Role", "1: apiVersion: Role is in rbac.authorization.k8s.io/v1"),
        ("networking.k8s.io/v1", "Ingres", '2: kind: unknown kind "Ingres", did you mean "Ingress"?'),
        (
            "knative.dev/v1",
            "Service",
            '2: kind: unknown kind "Service" in knative.dev/v1: apply its CustomResourceDefinition first',
        ),
    ],
)
async def test_types_that_are_not_served(shell, api_version, kind, said):
    await define(shell.client)
    shell.write("f.yaml", f"apiVersion: {api_version}\nkind: {kind}\nmetadata: {{name: a}}\n", MAP)
    assert await shell("apply -f f.yaml") == (1, "configmap/m created\n", f"f.yaml:{said}\n")


async def test_get(filled):
    assert await filled.good("get wg") == "NAME   SIZE   READY\na      3      \nb      1      \n"
    assert (
        await filled.good("get toys -o wide -l app=x")
        == "NAME   SIZE   FINE COLOR   READY\na      3      red          \n"
    )
    assert "widget.example.com/b   1" in await filled.good("get all")
    assert await filled.good("get Widget.v1.example.com/a -o jsonpath={.spec.size}") == "3"
    assert await filled.good("get -f w.yaml -o name") == "widget.example.com/a\nwidget.example.com/b\n"
    assert (await filled.good("get widgets.v1beta1.example.com")).split()[:2] == ["NAME", "AGE"]
    assert 'did you mean "widgets"?' in await filled.bad("get wigets")
    assert 'did you mean "pods"?' in await filled.bad("get pdos")
    assert 'did you mean "widgets.v1.example.com"?' in await filled.bad("get widgets.v2.example.com")


async def test_what_get_prints_can_be_applied(filled):
    filled.write("all.yaml", await filled.good("get wg -o yaml"))
    assert (await filled.good("replace -f all.yaml")).count(" replaced") == 2
    assert (await filled.good("replace -f w.yaml")).count(" replaced") == 2


async def test_a_kind_may_have_the_name_of_a_built_in_one(shell):
    namesake = (
        DEFINITION.replace("widget", "service").replace("Widget", "Service").replace("Namespaced", "Cluster")
    )
    shell.write("f.yaml", namesake, text("a").replace("Widget", "Service"))
    await shell.good("apply -f f.yaml")
    assert await shell.good("get services.example.com -o name") == "service.example.com/a\n"
    assert "How big." in await shell.good("explain services.example.com.spec.size")
    assert "How big." in await shell.good("explain service.spec.size --api-version=example.com/v1")
    assert "clusterIP" in await shell.good("explain service.spec")


async def test_describe(filled):
    out = await filled.good("describe wg a")
    assert out.startswith(
        "Name:         a\nNamespace:    default\nLabels:       app=x\nAnnotations:  <none>\nAPI Version:  example.com/v1\n"
    )
    assert out.endswith(
        "Spec:\n  Base URL:  x\n  Color:     red\n  Free:\n    F:  1.23456785e+07\n    Grid:\n      [1 2]\n  Size:  3\nEvents:  <none>\n"
    )


async def test_explain(filled):
    assert await filled.good("explain widgets.example.com.spec.color") == (
        "GROUP:      example.com\nKIND:       Widget\nVERSION:    v1\n\n"
        "FIELD: color <string>\nENUM:\n    red\n    green\n\nDESCRIPTION:\n    <empty>\n\n"
    )
    out = await filled.good("explain wg --recursive")
    assert "  metadata\t<ObjectMeta>\n    annotations\t<map[string]string>\n" in out
    assert "    parts\t<[]Object>\n      name\t<string> -required-\n" in out
    assert "spec" not in await filled.good("explain wg --api-version=example.com/v1beta1")
    assert "it is in example.com/v1 or" in await filled.bad("explain wg --api-version=example.com/v2")
    assert 'did you mean "size"?' in await filled.bad("explain wg.spec.siz")


async def test_changes(filled):
    assert "add --type=merge" in await filled.bad("patch wg a -p {}")
    for line in ("label wg a x=y", "annotate wg/a x=y", "scale wg a --replicas=5 --current-replicas=3"):
        assert (await filled.good(line)).startswith("widget.example.com/a ")
    found = json.loads(await filled.good("get wg a -o json"))
    assert (found["spec"]["size"], found["metadata"]["labels"]["x"]) == (5, "y")
    code, out, _ = await filled("diff -f w.yaml")
    assert (code, "-  size: 5\n+  size: 3\n" in out) == (1, True)
    assert "timed out" in await filled.bad("scale wg a --replicas=2 --timeout=1s")
    assert "does not work" in await filled.bad("rollout status wg/a")


async def test_wait(filled):
    await filled.good(f"patch wg a --type=merge --subresource=status -p {READY % 1}")
    assert await filled.good("wait wg/a --for=condition=ready") == "widget.example.com/a condition met\n"
    await filled.good("scale wg a --replicas=4")
    await filled.good("wait wg/a --for=jsonpath={.spec.size}=4")
    assert (
        await filled.bad("wait wg/a --for=condition=Ready")
        == "error: timed out waiting for the condition on widgets/a\n"
    )
    await filled.good("wait wg/none --for=delete")


async def test_prune(filled):
    await filled.client.create(widget("by-hand", labels="{app: x}"))
    filled.write("m.yaml", MAP)
    filled.write("c.yaml", text("c", labels="{app: x}"))
    await filled.good("apply -f m.yaml")
    line = "apply -f c.yaml --prune -l app=x"
    assert (
        await filled.good(f"{line} --prune-allowlist=example.com/v1/Widget")
        == "widget.example.com/c created\nwidget.example.com/a pruned\n"
    )
    assert "configmap/m pruned (dry run)" in await filled.good(f"{line} --dry-run=client")
    filled.write("c.yaml", text("c", "{size: 7}", "{app: x}"))
    assert "Nothing is pruned" in await filled.bad(line)
    assert await filled.good("get cm m -o name") == "configmap/m\n"
    assert "needs a selector" in await filled.bad("apply -f c.yaml --prune")


async def test_names_of_kinds(filled):
    listed = await filled.good("api-resources --api-group=example.com --no-headers")
    assert listed.split() == ["widgets", "wg", "example.com/v1", "true", "Widget"]
    assert {"apps/v1", "example.com/v1beta1", "v1"} < set((await filled.good("api-versions")).split())
    assert await filled.good("__complete -- get wid") == "widgets.example.com\n"
    assert await filled.good("__complete -- get wg/") == "wg/a\nwg/b\n"
    role = yaml.safe_load(await filled.good("create role r --verb=get --resource=wg -o yaml"))
    assert role["rules"] == [{"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["get"]}]


async def test_a_rule_that_does_not_compile_has_its_line(shell):
    shell.write("all.yaml", DEFINITION.replace("self.size", "self.sise"), text("a"))
    first, second = (await shell.bad("apply -f all.yaml")).split("\nError from server (NotFound): ")
    assert first.startswith("all.yaml:28: spec.versions[0].schema.openAPIV3Schema.properties[spec].x-kub")
    assert "sise" in first
    assert "create its CustomResourceDefinition first" in second


async def test_aggregated_kinds_are_left_to_kubectl(shell):
    spec = "{group: a.io, version: v1, groupPriorityMinimum: 9, versionPriority: 9, service: {namespace: a, name: a}}"
    shell.write(
        "s.yaml",
        f"apiVersion: apiregistration.k8s.io/v1\nkind: APIService\nmetadata: {{name: v1.a.io}}\nspec: {spec}\n",
    )
    shell.write("f.yaml", "apiVersion: a.io/v1\nkind: Flunder\nmetadata: {name: a}\n")
    await shell.good("apply -f s.yaml")
    for line in ("get flunders", "get flunders.a.io", "apply -f f.yaml", "api-resources"):
        assert "the kinds of a.io/v1: use kubectl" in (await shell(line))[2]


@pytest.mark.parametrize(
    ("code", "reason"), [(404, "Forbidden"), (429, "TooManyRequests"), (503, "Forbidden")]
)
async def test_a_webhooks_refusal_names_its_object_and_stops_no_other(shell, servers, code, reason):
    await define(shell.client)
    servers.handlers["no"] = lambda _: {"allowed": False, "status": {"code": code, "message": "no\x1b[2J"}}
    await shell.client.create(configuration("Validating", hook("no", rule("widgets"))))
    shell.write("f.yaml", text("a"), MAP)
    said = 'f.yaml:1: admission webhook "no.example.com" denied the request: no\\x1b[2J'
    assert await shell("apply -f f.yaml") == (
        1,
        "configmap/m created\n",
        f"Error from server ({reason}): {said}\n",
    )


async def test_a_selector_chooses_among_the_manifests_to_delete(shell):
    manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {0}, labels: {{app: {0}}}}}\n"
    shell.write("maps.yaml", manifest.format("a"), manifest.format("b"))
    await shell.good("apply -f maps.yaml")
    assert await shell.good("delete -f maps.yaml -l app=a") == 'configmap "a" deleted\n'
    assert await shell.good("delete -f maps.yaml -l app=c") == "No resources found\n"
    assert await shell.good("get -f maps.yaml -l app=b -o name") == "configmap/b\n"
