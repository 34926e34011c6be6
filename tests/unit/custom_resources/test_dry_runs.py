"""A server-side dry run of a file counts on the objects that the file itself would create."""

import pytest

from orchestra.base.errors import BadRequest, Forbidden, Invalid, NotFound
from orchestra.pb import core, scheduling
from tests.unit.custom_resources.widgets import DEFINITION, define, text

NAMESPACE = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {%s}}}\n"
NEEDED = (
    "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high, namespace: shop}, value: 7}\n",
    "{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: usual}, handler: runc}\n",
    "{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot, namespace: shop}}\n",
)
POD = """\
apiVersion: v1
kind: Pod
metadata: {name: web, namespace: shop}
spec:
  serviceAccountName: robot
  priorityClassName: high
  runtimeClassName: usual
  hostPID: true
  containers: [{name: web, image: "web:1"}]
"""


@pytest.mark.parametrize("verb", ["apply", "create", "apply --server-side"])
@pytest.mark.parametrize("is_defined", [False, True])
async def test_a_file_with_all_that_its_objects_need_passes(shell, verb, is_defined):
    if is_defined:
        await define(shell.client)
    definition = [] if is_defined else [DEFINITION]
    shell.write("all.yaml", *NEEDED, POD, text("a, namespace: shop"), NAMESPACE % "", *definition)
    said = await shell.good(f"{verb} -f all.yaml --dry-run=server")
    assert said.count("(server dry run)") == 6 + len(definition)
    assert "not found" in await shell.bad("get namespace shop")


async def test_diff_shows_the_objects_of_a_new_namespace(shell):
    shell.write("all.yaml", NAMESPACE % "", *NEEDED, POD)
    code, out, err = await shell("diff -f all.yaml")
    assert (code, err, "+  priority: 7" in out) == (1, "", True)


async def test_the_rules_of_the_planned_namespace_hold(shell):
    shell.write("all.yaml", NAMESPACE % "pod-security.kubernetes.io/enforce: baseline", *NEEDED, POD)
    assert "violates" in await shell.bad("apply -f all.yaml --dry-run=server")


async def test_a_namespace_that_the_file_lacks_is_still_missed(shell):
    shell.write("all.yaml", *NEEDED, POD)
    assert 'namespaces "shop" not found' in await shell.bad("apply -f all.yaml --dry-run=server")


async def test_only_a_dry_run_takes_planned_objects_and_only_valid_ones(client):
    settings = core.ConfigMap(metadata={"name": "a", "namespace": "shop"})
    shop = core.Namespace(metadata={"name": "shop"})
    for error, options in (
        (BadRequest, {"planned": [shop]}),
        (BadRequest, {"planned": [shop] * 9, "dry_run": True}),
        (BadRequest, {"planned": [settings], "dry_run": True}),
        (Invalid, {"planned": [scheduling.PriorityClass()], "dry_run": True}),
        (NotFound, {"planned": [core.Namespace(metadata={"name": "other"})], "dry_run": True}),
    ):
        with pytest.raises(error):
            await client.create(settings, **options)


async def test_the_namespace_of_a_cluster_scoped_object_is_dropped(shell):
    shell.write("class.yaml", NEEDED[0])
    assert "created" in await shell.good("apply -f class.yaml")
    assert "unchanged" in await shell.good("apply -f class.yaml -n other")
    sent = scheduling.PriorityClass(metadata={"name": "low", "namespace": "shop"}, value=1)
    written = [
        await shell.client.create(sent),
        await shell.client.update(sent),
        (await shell.client.apply(sent))[0],
    ]
    assert [each.metadata.namespace for each in written] == [""] * 3


async def test_a_planned_object_does_not_replace_a_stored_one(client):
    labels = {"pod-security.kubernetes.io/enforce": "baseline"}
    await client.create(core.Namespace(metadata={"name": "shop", "labels": labels}))
    spec = {"hostPID": True, "containers": [{"name": "web", "image": "web:1"}]}
    pod = core.Pod(metadata={"name": "web", "namespace": "shop"}, spec=spec)
    with pytest.raises(Forbidden, match="violates"):
        await client.create(pod, dry_run=True, planned=[core.Namespace(metadata={"name": "shop"})])


async def test_diff_shows_a_definition_with_its_own_objects(shell):
    shell.write("all.yaml", NAMESPACE % "", DEFINITION, text("a, namespace: shop"))
    code, out, err = await shell("diff -f all.yaml")
    assert (code, err, out.count("diff -u -N")) == (1, "", 3)
