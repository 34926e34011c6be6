"""sig-cli: kubectl's verbs, typed."""

import asyncio
import json
import re
from pathlib import Path

import pytest
import yaml

from orchestra.objects.kinds import DEPLOYMENT, ENDPOINT_SLICE, POD, REPLICATION_CONTROLLER, SERVICE
from tests.conformance.place import Manifest, Place, is_running, pod, server, shell, workload_manifest

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("api-machinery")]


def written(folder: Path, *manifests: Manifest) -> Path:
    path = folder / "manifests.yaml"
    path.write_text(yaml.safe_dump_all(manifests))
    return path


async def test_api_versions(place: Place) -> None:
    """api-versions"""
    assert "v1" in (await place.type("api-versions")).splitlines()


async def test_cluster_info(place: Place) -> None:
    """cluster-info"""
    assert re.search(rf"is running at .*{re.escape(place.cluster.server)}", await place.type("cluster-info"))


async def test_version(place: Place) -> None:
    """version"""
    said = await place.type("version")
    assert re.search(r"^Client Version: v\d+\.\d+", said, re.M)
    assert re.search(r"^Server Version: v\d+\.\d+", said, re.M)
    whole = json.loads(await place.type("version -o json"))
    for side in ("clientVersion", "serverVersion"):
        assert {"major", "minor", "gitVersion", "platform"} <= whole[side].keys()


async def test_describe(place: Place, tmp_path: Path) -> None:
    """describe pods, rc, service, node, namespace"""
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "s", "labels": {"app": "c"}},
        "spec": {"selector": {"app": "c"}, "ports": [{"port": 6379}]},
    }
    await place.type(
        f"create -f {written(tmp_path, workload_manifest('ReplicationController', 'c', 1), service)}"
    )
    found = (await place.ready_pods("c", 1))[0]
    # Its controller may not have counted it yet.
    await place.until(REPLICATION_CONTROLLER, "c", lambda rc: rc.status.readyReplicas == 1)

    async def describes(what: str, *lines: str) -> None:
        said = await place.type(f"describe {what}")
        for line in lines:
            assert re.search(f"^ *{line}", said, re.M), (line, said)

    name, node = found.metadata.name, found.spec.nodeName
    await describes(
        f"pod {name}",
        f"Name: +{name}",
        f"Namespace: +{place.namespace}",
        f"Node: +{node}",
        "Labels: +app=c",
        "Status: +Running",
        "IP:",
        "Controlled By: +ReplicationController/c",
        "State: +Running",
    )
    await describes(
        "rc c",
        "Name: +c",
        "Selector: +app=c",
        "Replicas: +1 current / 1 desired",
        "Pods Status: +1 Running / 0 Waiting / 0 Succeeded / 0 Failed",
        "Pod Template:",
        "Events:",
    )
    await describes(
        "service s", "Name: +s", "Labels: +app=c", "Selector: +app=c", "Type: +ClusterIP", "Endpoints:"
    )
    await describes(
        f"node {node}",
        f"Name: +{node}",
        "Labels:",
        "CreationTimestamp:",
        "Conditions:",
        "Capacity:",
        "System Info:",
    )
    await describes(f"namespace {place.namespace}", f"Name: +{place.namespace}", "Labels:", "Status: +Active")


async def test_label(place: Place) -> None:
    """label"""
    await place.create(pod("p"))
    await place.type("label pods p testing-label=testing-label-value")
    assert "testing-label-value" in await place.type("get pod p -L testing-label")
    await place.type("label pods p testing-label-")
    assert "testing-label-value" not in await place.type("get pod p -L testing-label")


async def test_patch(place: Place) -> None:
    """patch"""
    await place.create(workload_manifest("ReplicationController", "c", 2))
    pods = await place.ready_pods("c", 2)
    for found in pods:
        await place.type(
            f"""patch pod {found.metadata.name} -p '{{"metadata":{{"annotations":{{"x":"y"}}}}}}'"""
        )
    assert [found.metadata.annotations["x"] for found in await place.all(POD, "app=c")] == ["y", "y"]


async def test_run(place: Place) -> None:
    """run"""
    await place.type("run p --image=made-up --restart=Never --command -- sleep infinity")
    found = await place.until(POD, "p", is_running)
    assert (found.spec.restartPolicy, found.spec.containers[0].image) == ("Never", "made-up")
    assert not found.metadata.ownerReferences


async def test_server_side_dry_run(place: Place) -> None:
    """server-side dry-run"""
    await place.create(workload_manifest("Deployment", "d", 1))
    patch = """'{"spec":{"template":{"spec":{"containers":[{"name":"c","image":"other"}]}}}}'"""
    said = json.loads(await place.type(f"patch deployment d -p {patch} --dry-run=server -o json"))
    assert said["spec"]["template"]["spec"]["containers"][0]["image"] == "other"
    stored = await place.get(DEPLOYMENT, "d")
    assert (stored.spec.template.spec.containers[0].image, stored.metadata.generation) == ("", 1)


async def test_create_and_stop_an_rc(place: Place, tmp_path: Path) -> None:
    """create and stop an RC"""
    await place.type(f"create -f {written(tmp_path, workload_manifest('ReplicationController', 'c', 2))}")
    await place.ready_pods("c", 2)
    said = await place.type("get pods -l app=c -o jsonpath={.items[*].status.phase}")
    assert said.split() == ["Running", "Running"]
    await place.type(f"delete --grace-period=0 --force -f {tmp_path / 'manifests.yaml'}")
    assert (await place.try_to_type("get rc c"))[0] == 1
    await place.until_all(POD, lambda pods: not pods)


async def test_scale_an_rc(place: Place) -> None:
    """scale an RC"""
    await place.create(workload_manifest("ReplicationController", "c", 2))
    await place.ready_pods("c", 2)
    for count in (1, 2):
        assert "replicationcontroller/c scaled" in await place.type(
            f"scale rc c --replicas={count} --timeout=5m"
        )
        await place.ready_pods("c", count)
    assert (await place.get(REPLICATION_CONTROLLER, "c")).spec.replicas == 2


async def test_logs_retrieve_and_filter(place: Place) -> None:
    """logs: retrieve and filter"""
    said = "for n in 1 2 3 4 5; do echo line $n; done"
    waits = "until [ -e /tmp/go ]; do sleep 0.02; done"
    await place.create(pod("p", shell(f"{said}; {waits}; echo late; exec sleep infinity")))
    await place.log_until("p", "line 5\n")
    # Times are told to the second: what comes now is of a later one.
    await asyncio.sleep(1.1)
    await place.type("exec p -- touch /tmp/go")
    await place.log_until("p", "late\n")
    lines = [f"line {n}" for n in range(1, 6)] + ["late"]
    whole, last, short, stamped, of_today, recent, none = await asyncio.gather(
        place.type("logs p c"),
        place.type("logs p --tail=1"),
        place.type("logs p --limit-bytes=1"),
        place.type("logs p --tail=1 --timestamps"),
        place.type("logs p --since=24h"),
        place.type("logs p --since=1s"),
        place.type("logs p --since-time=2199-01-01T00:00:00Z"),
    )
    assert whole.splitlines() == of_today.splitlines() == lines
    assert last == "late\n"
    assert short == "l"
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d+(Z|[+-]\d\d:\d\d) late\n", stamped)
    # By now the last line may be older than a second too.
    assert recent in ("late\n", "")
    assert none == ""
    since_the_last = await place.type(f"logs p --since-time={stamped.split()[0]}")
    # A restart of the container would put all lines into one second, so a failure shows the times and the status.
    assert since_the_last == "late\n", await place.type("logs p --timestamps") + await place.type(
        "describe pod p"
    )


async def test_diff(place: Place, tmp_path: Path) -> None:
    """diff"""
    manifest = workload_manifest("Deployment", "httpd", 0, shell("sleep 1", image="httpd:1"))
    path = written(tmp_path, manifest)
    await place.type(f"apply -f {path}")
    assert await place.type(f"diff -f {path}") == ""
    manifest["spec"]["template"]["spec"]["containers"][0]["image"] = "httpd:2"
    code, said, _ = await place.try_to_type(f"diff -f {written(tmp_path, manifest)}")
    assert code == 1
    assert re.search(r"^-.*image: httpd:1$", said, re.M)
    assert re.search(r"^\+.*image: httpd:2$", said, re.M)
    assert (await place.get(DEPLOYMENT, "httpd")).spec.template.spec.containers[0].image == "httpd:1"


async def test_replace(place: Place, tmp_path: Path) -> None:
    """replace"""
    await place.type("run httpd --image=httpd:1 --labels=run=httpd --command -- sleep infinity")
    before = await place.until(POD, "httpd", is_running)
    manifest = yaml.safe_load(await place.type("get pod httpd -o yaml"))
    manifest["spec"]["containers"][0]["image"] = "httpd:2"
    # Its status may go on changing: whatever is there is to be replaced.
    del manifest["metadata"]["resourceVersion"]
    said = await place.type(f"replace -f {written(tmp_path, manifest)}")
    assert said == "pod/httpd replaced\n"
    found = await place.get(POD, "httpd")
    assert (found.metadata.uid, found.spec.containers[0].image) == (before.metadata.uid, "httpd:2")


async def test_expose(place: Place) -> None:
    """expose"""
    await place.create(workload_manifest("ReplicationController", "primary", 1, server(port=6379)))
    (backing,) = await place.ready_pods("primary", 1)
    assert (
        await place.type("expose rc primary --name=one --port=1234 --target-port=6379")
        == "service/one exposed\n"
    )
    await place.type("expose service one --name=two --port=2345 --target-port=6379")
    for name, port in (("one", 1234), ("two", 2345)):
        (exposed,) = (await place.get(SERVICE, name)).spec.ports
        assert (exposed.port, exposed.targetPort.intVal) == (port, 6379)
        (found,) = await place.until_all(
            ENDPOINT_SLICE,
            lambda slices: any(each.conditions.ready for one in slices for each in one.endpoints),
            labels=f"kubernetes.io/service-name={name}",
        )
        assert found.endpoints[0].targetRef.uid == backing.metadata.uid
        assert found.ports[0].port == backing.status.containerStatuses[0].ports[0].hostPort
