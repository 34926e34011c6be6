"""sig-apps: DaemonSets."""

from typing import Any

import pytest

from orchestra.objects.kinds import CONTROLLER_REVISION, DAEMON_SET, POD
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, oldest_first
from tests.conformance.place import Manifest, Place, is_deleting, is_true, names, restarts, workload_manifest
from tests.conformance.test_sig_apps import STUCK, to_version
from tests.conformance.traffic import get
from tests.integration.examples import EXAMPLES

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("apps")]


def daemon_set(name: str, colour: str = "", **spec: Any) -> Manifest:
    """colour: only on nodes with this label."""
    made = workload_manifest("DaemonSet", name, 0, **spec)
    del made["spec"]["replicas"]
    if colour:
        made["spec"]["template"]["spec"]["nodeSelector"] = {"colour": colour}
    return made


def uids(pods: list[Any]) -> list[str]:
    return [pod.metadata.uid for pod in pods]


async def on_every_node(place: Place, name: str, but: list[Any] | None = None) -> list[Any]:
    pods = await place.ready_pods(name, 2, but=uids(but or []))
    assert {pod.spec.nodeName for pod in pods} == set(place.cluster.agents)
    return pods


async def test_simple_daemon(place: Place) -> None:
    """DaemonSet simple daemon"""
    await place.create(daemon_set("d"))
    victim, other = await on_every_node(place, "d")
    await place.delete(POD, victim.metadata.name)
    assert other.metadata.uid in uids(await on_every_node(place, "d", [victim]))
    await place.delete(DAEMON_SET, "d")
    for kind in (POD, CONTROLLER_REVISION):
        await place.until_all(kind, lambda found: not found)


async def test_complex_daemon(place: Place) -> None:
    """DaemonSet complex daemon (node selector)"""
    await place.create(daemon_set("d", "blue", updateStrategy={"type": "OnDelete"}))
    await place.until(DAEMON_SET, "d", lambda found: found.status.observedGeneration == 1)
    assert not await place.all(POD)
    await place.type("label node n2 colour=blue")
    assert (await place.ready_pods("d", 1))[0].spec.nodeName == "n2"
    await place.type("label node n2 colour=green --overwrite")
    await place.until_all(POD, lambda found: not found)
    await place.patch(DAEMON_SET, "d", daemon_set("d", "green", updateStrategy={"type": "RollingUpdate"}))
    assert (await place.ready_pods("d", 1))[0].spec.nodeName == "n2"


async def test_retry_failed_pods(place: Place) -> None:
    """DaemonSet retry failed daemon pods"""
    await place.create(daemon_set("d"))
    victim, _ = await on_every_node(place, "d")
    await place.patch(POD, victim.metadata.name, {"status": {"phase": "Failed"}}, "status")
    await place.gone(POD, victim.metadata.name)
    await on_every_node(place, "d", [victim])


async def test_rolling_update(place: Place) -> None:
    """DaemonSet RollingUpdate"""
    await place.create(daemon_set("d"))
    old = await on_every_node(place, "d")
    await place.type("set image ds/d c=second")
    assert (await place.type("rollout status ds/d --timeout=120s")).endswith('"d" successfully rolled out\n')
    new = await on_every_node(place, "d", old)
    assert {pod.spec.containers[0].image for pod in new} == {"second"}
    revisions = oldest_first(await place.all(CONTROLLER_REVISION))
    assert [each.revision for each in revisions] == [1, 2]
    for revision, pods in zip(revisions, (old, new), strict=True):
        assert {pod.metadata.labels[REVISION_LABEL] for pod in pods} == {
            revision.metadata.labels[REVISION_LABEL]
        }


async def test_rollback(place: Place) -> None:
    """DaemonSet rollback without unnecessary restarts"""
    await place.create(daemon_set("d"))
    old = await on_every_node(place, "d")
    await place.until(DAEMON_SET, "d", lambda found: found.status.numberAvailable == 2)
    await place.patch(DAEMON_SET, "d", to_version(STUCK))
    mixed = await place.until_all(POD, lambda pods: bool(names(pods) - names(old)))
    (good,) = [pod for pod in mixed if pod.metadata.uid in uids(old) and not is_deleting(pod)]
    (bad,) = names(mixed) - names(old)
    code, _, err = await place.try_to_type("rollout status ds/d --timeout=10ms")
    assert code == 1
    assert f"pod/{bad}" in err
    await place.type("rollout undo ds/d")
    await place.type("rollout status ds/d --timeout=120s")
    pods = await on_every_node(place, "d")
    assert good.metadata.uid in uids(pods)
    assert not any(map(restarts, pods))


async def test_list_and_delete_collection(place: Place) -> None:
    """DaemonSet list and deletecollection"""
    await place.create(daemon_set("listed", "none"), daemon_set("other", "none"))
    assert names((await place.client.list(DAEMON_SET, "", labels="app=listed")).items) == {"listed"}
    await place.client.delete_collection(DAEMON_SET, place.namespace, labels="app=listed")
    assert names(await place.all(DAEMON_SET)) == {"other"}


async def test_status(place: Place) -> None:
    """DaemonSet status"""
    await place.create(daemon_set("d", "none"))
    read = await place.until(DAEMON_SET, "d", lambda found: found.status.observedGeneration == 1)
    read.status.conditions.add(type="StatusUpdate", status="True")
    read.spec.minReadySeconds = 77
    assert (await place.client.update(read, subresource="status")).spec.minReadySeconds == 0
    patch = {"conditions": [{"type": "StatusPatched", "status": "True"}], "numberReady": 9}
    assert (await place.patch(DAEMON_SET, "d", {"status": patch}, "status")).status.numberReady == 9
    corrected = await place.until(DAEMON_SET, "d", lambda found: found.status.numberReady == 0)
    assert is_true(corrected, "StatusUpdate")
    assert is_true(corrected, "StatusPatched")


@pytest.mark.beyond
async def test_the_example_exports_the_metrics_of_each_node(place: Place) -> None:
    await place.type(f"apply --wait -f {EXAMPLES / 'node-exporter.yaml'}")
    for pod in await on_every_node(place, "node-exporter"):
        answer = await get(pod.status.podIP, pod.status.containerStatuses[0].ports[0].hostPort, "/metrics")
        assert f'node_load1{{node="{pod.spec.nodeName}"}} ' in answer.body
        await place.log_until(pod.metadata.name, "exports")
    assert "exports the metrics of n" in await place.type("logs ds/node-exporter")
    assert "ds/node-exporter" in (await place.try_to_type("logs node-exporter"))[2]
