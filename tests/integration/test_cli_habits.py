"""Command lines that kubectl users type, and the hints where Orchestra differs."""

import asyncio
import io

import pytest
import yaml

from orchestra.cli.main import run
from orchestra.objects.kinds import DEPLOYMENT
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER
from orchestra.pb import apps, core
from orchestra.store.mvcc.model import Put, Txn
from tests.integration import test_agent
from tests.integration.clusters import PATIENT_COMMAND
from tests.integration.shell import Shell
from tests.unit.objects.workloads import node as ready_node
from tests.waiting import until


async def test_drain(shell: Shell) -> None:
    """Pods without a controller and pods with local data need a flag."""

    async def pod(name: str, *, owned: bool = True, data: bool = False, static: bool = False) -> None:
        made = core.Pod()
        made.metadata.name, made.metadata.namespace, made.spec.nodeName = name, "default", "n1"
        made.spec.containers.add(name="c", command=["sleep", "1"])
        if owned:
            made.metadata.ownerReferences.add(
                apiVersion="apps/v1", kind="ReplicaSet", name="web", uid="1", controller=True
            )
        if data:
            made.spec.volumes.add(name="v").volumeSource.emptyDir.SetInParent()
        if static:
            made.metadata.annotations["kubernetes.io/config.mirror"] = "1"
        await shell.master.client.create(made)

    node = core.Node()
    node.metadata.name = "n1"
    await shell.master.client.create(node)
    await shell.master.client.create(ready_node("n2"))
    await pod("lone", owned=False)
    await pod("data", data=True)
    await pod("static", owned=False, static=True)
    await pod("web")
    code, out, err = await shell("drain n1 --grace-period=0")
    assert (code, out) == (1, "node/n1 cordoned\n")
    assert err == (
        'error: unable to drain node "n1": cannot delete Pods with local storage '
        "(use --delete-emptydir-data to override): default/data\n"
        'error: unable to drain node "n1": cannot delete Pods declare no controller '
        "(use --force to override): default/lone\n"
    )
    line = "drain n1 --force --delete-emptydir-data --grace-period=0"
    said = "".join(f"evicting pod default/{name}{{0}}\n" for name in ("data", "lone", "web"))
    assert await shell.good(f"{line} --dry-run=server") == (
        "node/n1 already cordoned{0}\n" + said + "node/n1 drained{0}\n"
    ).format(" (server dry run)")
    assert (await shell.good(line)).endswith("node/n1 drained\n")
    assert await shell.good("get pods -o name") == "pod/static\n"


async def test_taint(shell: Shell) -> None:
    node = core.Node()
    node.metadata.name = "n1"
    await shell.master.client.create(node)
    taints = "get node n1 -o custom-columns=T:.spec.taints[*].key --no-headers"
    assert (
        await shell.good("taint node n1 a=b:NoSchedule a:NoExecute c=:PreferNoSchedule")
        == "node/n1 tainted\n"
    )
    assert await shell.good(taints) == "a,a,c\n"
    assert (await shell("taint node n1 a=c:NoSchedule"))[2] == (
        "error: node n1 already has a taint(s) with same effect(s) and --overwrite is false\n"
    )
    assert await shell.good("taint nodes n1 a=c:NoSchedule --overwrite") == "node/n1 tainted\n"
    assert await shell.good("taint node/n1 a:NoExecute- c-") == "node/n1 untainted\n"
    assert await shell.good("get node n1 -o jsonpath={.spec.taints[*].value}") == "c"
    assert (await shell("taint node n1 c-"))[2] == 'error: node n1 taint "c" not found\n'


async def test_a_client_side_dry_run_prints_the_changed_object(shell: Shell) -> None:
    node = core.Node()
    node.metadata.name = "n1"
    stored = await shell.master.client.create(node)
    for line, path in (
        ("label node n1 a=b", ".metadata.labels.a"),
        ("annotate node n1 a=b", ".metadata.annotations.a"),
        ("taint node n1 a=b:NoSchedule", ".spec.taints[0].value"),
        ("patch node n1 -p '{spec: {providerID: b}}'", ".spec.providerID"),
    ):
        assert await shell.good(f"{line} --dry-run=client -o jsonpath={{{path}}}") == "b", line
    version = await shell.good("get node n1 -o jsonpath={.metadata.resourceVersion}")
    assert version == stored.metadata.resourceVersion


async def test_names_may_follow_two_dashes(shell: Shell) -> None:
    await shell.good("create configmap one --from-literal=a=1")
    await shell.good("create configmap two --from-literal=a=1")
    # The `shell` fixture puts --server before the dashes.
    assert await shell.good("get configmap -o name -- one") == "configmap/one\n"
    assert await shell.good("label -- configmap one x=y") == "configmap/one labeled\n"
    assert (await shell("logs -- one"))[2] == 'Error from server (NotFound): pods "one" not found\n'
    assert await shell.good("delete -- configmap one") == 'configmap "one" deleted\n'
    assert (
        await shell.good("get configmap -o name --field-selector metadata.name!=kube-root-ca.crt")
        == "configmap/two\n"
    )


async def test_object_without_pods_is_refused(shell: Shell) -> None:
    await shell.good("create configmap one")
    said = "error: configmap/one has no pods: name a pod, a workload or a service\n"
    for line in (
        "logs cm/one",
        "exec cm/one -- ls",
        "attach cm/one",
        "port-forward cm/one 80",
        "debug cm/one",
    ):
        assert await shell(line) == (1, "", said), line


async def test_annotation_values_may_contain_commas(shell: Shell) -> None:
    await shell.good("""run a --annotations=owners=ann,bob --annotations 'b={"x":1,"y":2}' -- true""")
    found = yaml.safe_load(await shell.good("get pod a -o yaml"))["metadata"]["annotations"]
    assert found == {"owners": "ann,bob", "b": '{"x":1,"y":2}'}
    assert (await shell("run b --annotations=a -- true"))[2].startswith("error: invalid annotation a: ")


async def test_debug_refuses_a_missing_node(shell: Shell) -> None:
    assert await shell("debug node/none") == (1, "", 'Error from server (NotFound): nodes "none" not found\n')
    assert (await shell("get pods"))[2] == "No resources found in default namespace.\n"


async def test_rollout_status_explains_pods_that_are_not_ready(shell: Shell) -> None:
    await shell.good("create deployment web --replicas=1 -- sleep 1")
    deployment = await shell.master.client.get(DEPLOYMENT, "default", "web")
    new = apps.ReplicaSet()
    new.metadata.name, new.metadata.namespace = "web-1", "default"
    new.metadata.labels["app"] = "web"
    new.spec.selector.CopyFrom(deployment.spec.selector)
    new.spec.template.CopyFrom(deployment.spec.template)
    new = await shell.master.client.create(new)
    for name, owner in (("web-1-a", new.metadata.uid), ("older", "gone")):
        pod = core.Pod()
        pod.metadata.name, pod.metadata.namespace = name, "default"
        pod.metadata.labels["app"] = "web"
        pod.metadata.ownerReferences.add(apiVersion="apps/v1", kind="ReplicaSet", name="web-1", uid=owner)
        pod.spec.containers.add(name="c", command=["sleep", "1"])
        await shell.master.client.create(pod)
    code, _, err = await shell("rollout status deploy/web --timeout=50ms")
    assert (code, err) == (
        1, "error: timed out waiting for the condition\npod/web-1-a: waits for the scheduler\n"
    )  # fmt: skip
    code, _, err = await shell("wait pod/web-1-a --for=condition=Ready --timeout=50ms")
    assert (code, err) == (
        1,
        "error: timed out waiting for the condition on pods/web-1-a\npod/web-1-a: waits for the scheduler\n",
    )


async def test_a_deployments_name_instead_of_a_pods_gets_a_hint(shell: Shell) -> None:
    await shell.good("create deployment web --replicas=0 -- sleep 1")
    said = 'Error from server (NotFound): pods "web" not found\n'
    for line in ("logs web", "exec web -- ls", "cp web:/a b"):
        assert await shell(line) == (1, "", f"{said}There is a deployment of that name: deploy/web\n"), line
    assert await shell("logs other") == (1, "", said.replace("web", "other"))
    assert 'the pod "web" in the namespace "deploy"; name one pod' in (await shell("cp deploy/web:/a b"))[2]


async def test_lax_validation_leaves_unknown_fields_out(shell: Shell) -> None:
    path = shell.file("a.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, color: red}")
    for verb in ("create", "apply", "replace"):
        for value, wanted in (("strict", 1), ("maybe", 1), ("false", 0)):
            code, _, err = await shell(f"{verb} -f {path} --validate={value}")
            assert (code, "color: unknown field" in err) == (wanted, True), err
    assert (await shell("create namespace lax --validate=false"))[0] == 0


CHART = """\
apiVersion: networking.k8s.io/v1
kind: Gateway
metadata: {name: db}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: web}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: web, command: [sleep, "600"], env: [{name: A}, {name: A}]}]}
"""
HIDDEN = (
    'spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply\n'
)


async def test_chart_with_unsupported_kinds(shell: Shell) -> None:
    """apply creates the supported objects, and the other verbs find and delete them."""
    path = shell.file("chart.yaml", CHART)
    absent = f'{path}:2: kind: unknown kind "Gateway" (see orchestra api-resources)\n'
    warned = f"Warning: {path}:12: {HIDDEN}{absent}"
    assert await shell(f"apply -f {path}") == (1, "configmap/web created\npod/web created\n", warned)
    # As in Kubernetes, the manifest lacks what admission has added to the pod.
    code, out, err = await shell(f"replace -f {path}")
    assert (code, out, err[: len(warned)]) == (1, "configmap/web replaced\n", warned)
    assert "pod updates may not change fields" in err
    assert await shell(f"get -f {path} -o name") == (1, "configmap/web\npod/web\n", absent)
    code, out, err = await shell(f"describe -f {path}")
    assert (code, f"\n{out}".count("\nName:  "), err) == (1, 2, absent)
    deleted = 'configmap "web" deleted\npod "web" deleted\n'
    assert await shell(f"delete -f {path} --now --wait=false") == (
        1, deleted, absent
    )  # fmt: skip
    assert await shell(f"delete -f {path} --ignore-not-found") == (1, "", absent)


async def test_a_table_with_a_sleeping_workload_gets_a_hint(shell: Shell) -> None:
    await shell.good("create deployment down --replicas=0 -- sleep 1")
    web = await shell.master.client.get(DEPLOYMENT, "default", "down")
    made = apps.Deployment(spec=web.spec)
    made.metadata.name, made.metadata.namespace = "web", "default"
    made.metadata.annotations.update({SLEEP_AFTER: "1h", ASLEEP: "1"})
    await shell.good("expose deployment down --port=80")
    await shell.master.client.create(made)
    assert (await shell("get all"))[::2] == (0, "Asleep until the next connection: deployment/web\n")
    await shell.good("get deployments --no-headers")


async def test_delete_by_file_removes_a_damaged_object(shell: Shell) -> None:
    await shell.master.store.txn(Txn((), (Put(b"/registry/configmaps/default/one", b"damaged"),)))
    file = shell.file("one.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: one}}")
    assert "is damaged" in (await shell(f"get -f {file}"))[2]
    assert await shell.good(f"delete -f {file}") == 'configmap "one" deleted\n'


async def test_wait_for_create_takes_files_and_selectors(shell: Shell) -> None:
    file = shell.file("one.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: one, labels: {a: b}}}")
    lines = [f"wait --for=create {objects}" for objects in (f"-f {file}", "configmap -l a=b")]
    waits = [asyncio.create_task(shell(f"{line} --timeout=5m")) for line in lines]
    for line in lines:
        assert (await shell(f"{line} --timeout=50ms"))[2].startswith("error: timed out waiting")
    await shell.good(f"create -f {file}")
    assert await asyncio.gather(*waits) == [(0, "configmap/one condition met\n", "")] * 2


@pytest.mark.parametrize(("flag", "code"), [("--ignore-errors=false", 1), ("--ignore-errors", 0)])
async def test_a_failed_log_is_reported_while_others_are_followed(shell: Shell, flag: str, code: int) -> None:
    done = shell.folder / "done"
    script = f'until [ -e "{done}" ]; do sleep 0.05; done; echo done'
    pods = [test_agent.pod(name, ["sh", "-c", script], "Never") for name in ("good", "bad")]
    pods[1].spec.nodeName = "missing"
    async with test_agent.running(test_agent.settings(shell.master, shell.folder)):
        for each in pods:
            each.metadata.labels["app"] = "web"
            await shell.master.client.create(each)
        await test_agent.seen(shell.master, "good", test_agent.is_running)
        out, err = io.StringIO(), io.StringIO()
        words = [PATIENT_COMMAND, "logs", "-f", "-l", "app=web", flag, "--server", shell.master.address]
        following = asyncio.create_task(run(words, out=out, err=err))
        await until(err.getvalue, bool)
        done.touch()
        assert (await following, out.getvalue()) == (code, "done\n")


async def test_a_client_side_dry_run_of_rollout_prints_the_changed_object(shell: Shell) -> None:
    await shell.good("create deployment web --image=web")
    assert await shell.good("rollout pause deploy/web --dry-run=client -o jsonpath={.spec.paused}") == "true"
