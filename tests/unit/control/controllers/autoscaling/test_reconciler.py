"""The controller of autoscalers, with its targets and with an adapter in memory."""

import asyncio
import json

import pytest

from orchestra.apiserver.extension_client import ExtensionResponse, FailureCause, RemoteError
from orchestra.objects.codec import from_manifest
from orchestra.objects.kinds import DEPLOYMENT, HORIZONTAL_POD_AUTOSCALER
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER
from tests.aggregated_server import ROOT, Things, add_service, api_service
from tests.simulation.cluster.builders import service
from tests.unit.api.rest.asking import Rest
from tests.unit.api.rest.custom.widgets import good, owners
from tests.unit.control.controllers.autoscaling.autoscalers import (
    EXTERNAL,
    OBJECT,
    PODS,
    autoscaler,
    conditions,
    metric,
)
from tests.unit.control.controllers.cluster import deployment
from tests.webhook_servers import Servers, configuration, deny, hook, rule

CUSTOM = "/apis/custom.metrics.k8s.io/{}/namespaces/default"
QUEUE = metric(EXTERNAL, averageValue="10")


class Adapter(Things):
    """Has metrics by name, and the scale of a Thing. It never answers about the metric `slow`."""

    def __init__(self, world) -> None:
        super().__init__()
        self.answers: dict[str, ExtensionResponse] = {}
        self.asked: list[str] = []
        self.scale = {"metadata": {}, "spec": {"replicas": 1}, "status": {"selector": "app=thing"}}
        self.hooks = Servers(hooks=deny)
        self._world = world

    async def send(self, server, method, target, headers, body, *, seconds, limit) -> ExtensionResponse:
        name = target.partition("?")[0].rpartition("/")[2]
        if method == "POST":
            return await self.hooks.send(server, method, target, headers, body, seconds=seconds, limit=limit)
        if target == f"{ROOT}/namespaces/default/things/web/scale":
            self.scale = json.loads(body) if method == "PUT" else self.scale
            return ExtensionResponse(200, json.dumps(self.scale).encode())
        if ".metrics." not in target or "/namespaces/" not in target:
            return await super().send(server, method, target, headers, body, seconds=seconds, limit=limit)
        self.asked.append(target)
        if name == "slow":
            await asyncio.sleep(seconds)
            raise RemoteError(FailureCause.TIMEOUT, f"no answer at port {40_000 + len(self.asked)}")
        names = [pod.metadata.name for pod in self._world.active()] if "/pods/" in target else ["web"]
        items = [{"describedObject": {"name": each}, "value": "30"} for each in names]
        return self.answers.get(name) or ExtensionResponse(200, json.dumps({"items": items}).encode())


async def serve(world, version: str = "v1beta2") -> Adapter:
    world.objects.remote.transport = adapter = Adapter(world)
    await add_service(world.objects)
    for name in (f"{version}.custom.metrics.k8s.io", "v1beta1.external.metrics.k8s.io", "v1.shop.example"):
        await world.objects.create(api_service(name))
    await world.objects.create(deployment("web", 1))
    await asyncio.sleep(1)
    return adapter


async def until_replicas(world, replicas: int, name: str = "web"):
    return await world.until(
        HORIZONTAL_POD_AUTOSCALER, "default", name, lambda found: found.status.currentReplicas == replicas
    )


async def until_said(world, text: str, name: str = "web"):
    def says(found) -> bool:
        return any(text in f"{each.reason}: {each.message}" for each in found.status.conditions)

    return await world.until(HORIZONTAL_POD_AUTOSCALER, "default", name, says, text)


@pytest.mark.parametrize(
    ("version", "source", "asked"),
    [
        (
            "v1beta2",
            metric(PODS, labels={"verb": "GET"}, averageValue="10"),
            f"{CUSTOM}/pods/*/load?labelSelector=app%3Dweb&metricLabelSelector=verb%3DGET",
        ),
        ("v1beta1", metric(OBJECT, "a b?", value="10"), f"{CUSTOM}/ingresses.networking.k8s.io/web/a%20b%3F"),
        (
            "v1beta2",
            metric(OBJECT | {"describedObject": {"kind": "Namespace", "name": "other"}}, value="10"),
            f"{CUSTOM}/metrics/load",
        ),
        (
            "v1beta2",
            metric(EXTERNAL, labels={"queue": "a"}, averageValue="10"),
            "/apis/external.metrics.k8s.io/v1beta1/namespaces/default/load?labelSelector=queue%3Da",
        ),
    ],
)
async def test_an_adapter_is_asked_as_kubernetes_asks_it(world, version, source, asked):
    adapter = await serve(world, version)
    await world.objects.create(autoscaler(source))
    await until_replicas(world, 3)
    await asyncio.sleep(10)
    assert adapter.asked == [asked.format(version)]
    (event,) = (message for _, reason, message in world.notes.events if reason == "SuccessfulRescale")
    assert event.startswith("New size: 3; reason: ")
    await world.objects.delete(HORIZONTAL_POD_AUTOSCALER, "default", "web")
    await asyncio.sleep(60)
    assert len(adapter.asked) == 1


async def test_a_hanging_adapter_holds_up_nothing_and_is_reported_once(world):
    await serve(world)
    for number in range(9):
        await world.objects.create(deployment(f"d{number}", 1))
        await world.objects.create(autoscaler(metric(EXTERNAL, "slow", value="1"), name=f"d{number}"))
    await world.objects.create(autoscaler(metric(EXTERNAL, "slow", value="1"), QUEUE))
    await asyncio.sleep(1)
    assert len(world.active(app="web")) == 3
    await asyncio.sleep(30)
    await until_said(world, "FailedGetExternalMetric", "d0")
    before = world.store.revision, len(world.notes.events)
    await asyncio.sleep(55)
    assert (world.store.revision, len(world.notes.events)) == before


@pytest.mark.parametrize(
    ("answer", "said"),
    [
        (
            ExtensionResponse(404, b'{"kind": "Status", "message": "no such metric"}'),
            "metrics API: no such metric",
        ),
        (ExtensionResponse(200, b'{"items": []}'), "no metrics returned from external metrics API"),
        (ExtensionResponse(200, b'{"items": [{"value": "NaN"}]}'), "is not a list of metrics"),
        (ExtensionResponse(200, b"<html>"), "is not a list of metrics"),
    ],
)
async def test_a_bad_answer_is_reported_until_a_good_one_comes(world, answer, said):
    adapter = await serve(world)
    adapter.answers["load"] = answer
    await world.objects.create(autoscaler(QUEUE))
    await until_said(world, said)
    adapter.answers.clear()
    await asyncio.sleep(15)
    assert conditions(await until_replicas(world, 3))["ScalingActive"].status == "True"


async def test_what_is_missing_is_named(world):
    await world.objects.create(autoscaler(QUEUE))
    await until_said(world, 'current scale: deployments.apps "web" not found')
    await world.objects.create(deployment("web", 1))
    await until_said(world, "no APIService serves external.metrics.k8s.io")
    for kind, said in (("DaemonSet", 'no subresource "scale"'), ("Typo", 'no matches for kind "Typo"')):
        target = {"apiVersion": "apps/v1", "kind": kind, "name": "web"}
        await world.objects.create(autoscaler(name=kind.lower(), scaleTargetRef=target))
        await until_said(world, said, kind.lower())


async def test_two_autoscalers_of_the_same_pods_stand_by_until_one_goes(world):
    await serve(world)
    first = await world.objects.create(
        autoscaler(
            name="first", scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
        )
    )
    await world.objects.create(autoscaler(QUEUE))
    await asyncio.sleep(16)
    for name in ("first", "web"):
        await until_said(world, "AmbiguousSelector", name)
    assert len(world.active()) == 1
    await world.objects.delete(HORIZONTAL_POD_AUTOSCALER, "default", first.metadata.name)
    await asyncio.sleep(15)
    await until_replicas(world, 3)


async def test_a_sleeping_workload_is_not_woken(world):
    await serve(world)
    await world.objects.create(service("web"))

    def put_to_sleep(live):
        live.metadata.annotations.update({SLEEP_AFTER: "10m", ASLEEP: "1"})
        live.spec.replicas = 0

    await world.objects.mutate(DEPLOYMENT, "default", "web", put_to_sleep)
    await world.objects.create(autoscaler(QUEUE, minReplicas=2))
    await until_said(world, "ScalingDisabled: the target is asleep")
    await asyncio.sleep(60)
    assert not world.active()


async def test_a_webhook_sees_the_controller_and_may_refuse_it(world):
    adapter = await serve(world)
    await world.objects.create(configuration("Validating", hook("hooks", rule("deployments/scale"))))
    await asyncio.sleep(1)
    await world.objects.create(autoscaler(QUEUE))
    await until_said(world, "FailedUpdateScale")
    user = adapter.hooks.seen("hooks")[0]["userInfo"]["username"]
    assert user == "system:serviceaccount:kube-system:horizontal-pod-autoscaler"
    adapter.hooks.handlers.clear()
    await asyncio.sleep(15)
    await until_replicas(world, 3)


async def test_an_object_of_an_aggregated_server_is_scaled(world):
    adapter = await serve(world)
    target = {"apiVersion": "shop.example/v1", "kind": "Thing", "name": "web"}
    await world.objects.create(autoscaler(QUEUE, scaleTargetRef=target))
    await asyncio.sleep(16)
    await until_replicas(world, 3)
    assert adapter.scale["spec"] == {"replicas": 3}


async def test_a_custom_object_is_scaled(world):
    # It sets the real transport, which the adapter then replaces.
    rest = Rest(world.objects)
    await serve(world)
    paths = {
        "specReplicasPath": ".spec.size",
        "statusReplicasPath": ".status.size",
        "labelSelectorPath": ".spec.pods",
    }
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": schema,
        "subresources": {"scale": paths},
    }
    spec = {"group": "a.example", "scope": "Namespaced", "names": {"kind": "Pool", "plural": "pools"}}
    head = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    definition = head | {"metadata": {"name": "pools.a.example"}, "spec": spec | {"versions": [version]}}
    await world.objects.create(from_manifest(definition)[0])
    await asyncio.sleep(1)
    pool = {"apiVersion": "a.example/v1", "kind": "Pool"}
    path, body = "/apis/a.example/v1/namespaces/default/pools", {"spec": {"size": 1, "pods": "app=pool"}}
    await good(rest, "POST", path, pool | {"metadata": {"name": "web"}} | body)
    await world.objects.create(autoscaler(QUEUE, scaleTargetRef=pool | {"name": "web"}))
    await until_replicas(world, 3)
    found = await good(rest, "GET", f"{path}/web")
    assert found["spec"]["size"] == 3
    assert "kube-controller-manager" in owners(found)


async def test_an_autoscaler_or_its_target_may_be_replaced(world):
    await serve(world)
    # The load is three quarters of the target, which two or three pods leave as they are.
    made = autoscaler(metric(EXTERNAL, value="40"), behavior={"scaleDown": {"stabilizationWindowSeconds": 0}})
    await world.objects.create(made)
    await until_replicas(world, 1)
    await world.objects.delete(DEPLOYMENT, "default", "web")
    await until_said(world, "FailedGetScale")
    await world.objects.create(deployment("web", 3))
    await asyncio.sleep(20)

    def retarget(live):
        live.spec.scaleTargetRef.apiVersion = "apps/v1beta2"

    await world.objects.mutate(HORIZONTAL_POD_AUTOSCALER, "default", "web", retarget)
    await asyncio.sleep(20)
    await world.objects.delete(HORIZONTAL_POD_AUTOSCALER, "default", "web")
    await world.objects.create(made)
    await until_said(world, "ValidMetricFound")
    assert len(world.active()) == 3
