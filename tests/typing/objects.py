"""Assertions for mypy: caches, the store and the client return the message type of the kind they are given.

`./scripts/check` type-checks this file, and nothing runs it. Each `type: ignore` marks a mistake that mypy
has to find. If it stops finding one, it reports the comment as unused.
"""

from typing import Any, assert_type

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission.contract import Request
from orchestra.client import Client, CommandResult, ProxyResponse, SyncClient, sync_proxy_request
from orchestra.control.controllers.framework.contract import ControllerContext, Key
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, ApiObject, Kind, kind_of
from orchestra.objects.kinds.families import WorkloadObject
from orchestra.objects.strategies.strategy import Strategy, strategy_of
from orchestra.pb import apps, core, vpn_v1_pb2


def kinds(any_kind: Kind, pod: core.Pod, workload: WorkloadObject) -> None:
    assert_type(POD, Kind[core.Pod])
    assert_type(kind_of(pod), Kind[core.Pod])
    assert_type(strategy_of(DEPLOYMENT), Strategy[apps.Deployment])
    assert_type(any_kind.new(), ApiObject)
    print(any_kind.new().spec)  # type: ignore[attr-defined]
    print(workload.spec.replicas)  # type: ignore[union-attr]
    kind_of(pod.spec)  # type: ignore[type-var]
    print(core.Pot)  # type: ignore[attr-defined]


async def controller(context: ControllerContext, writes: OwnWrites[Key]) -> None:
    def node_changed(old: core.Node | None, new: core.Node | None) -> None: ...

    pods = context.informers.of(POD)
    assert_type(pods.get("default", "web"), core.Pod | None)
    pods.subscribe(node_changed)  # type: ignore[arg-type]
    pods.subscribe(lambda old, new: print(new and new.spec.nodename))  # type: ignore[attr-defined]
    for pod in pods.list():
        print(pod.spec.nodename)  # type: ignore[attr-defined]
        assert_type(await writes.update(("default", "web"), pod), core.Pod)


async def store(objects: ObjectStore, request: Request[core.Pod]) -> None:
    assert_type(await objects.get(NODE, "", "n1"), core.Node)
    assert_type((await objects.list(POD)).items, list[core.Pod])
    assert_type(await objects.create(core.Pod()), core.Pod)
    await objects.mutate(POD, "default", "web", lambda pod: pod.status.redy)  # type: ignore[attr-defined]
    async for batch in objects.watch(POD):
        assert_type(batch.events[0].obj, core.Pod)
    assert_type(request.obj, core.Pod)


async def public_client(client: Client) -> None:
    assert_type(await client.get(POD, "default", "web"), core.Pod)
    assert_type((await client.list(DEPLOYMENT)).items, list[apps.Deployment])
    assert_type(await client.create(core.Pod()), core.Pod)
    async for event in client.watch(POD):
        assert_type(event.obj, core.Pod | None)
    # A kind that is given by its name, and a manifest, may be of any type.
    assert_type(await client.get("pods", "default", "web"), Any)
    assert_type((await client.list("widgets.example.com")).items, list[Any])
    assert_type(await client.create({"kind": "Pod"}), Any)


def sync_client(client: SyncClient) -> None:
    assert_type(client.get(POD, "default", "web"), core.Pod)
    assert_type(client.list(DEPLOYMENT).items, list[apps.Deployment])
    assert_type(client.create(core.Pod()), core.Pod)
    assert_type(client.delete(POD, "default", "web"), tuple[core.Pod, bool])
    with client.watch(POD) as watch:
        assert_type(next(watch).obj, core.Pod | None)
    with client.exec("default", "web", ["date"]) as command:
        assert_type(command.communicate(), CommandResult)
    assert_type(list(client.logs("default", "web")), list[bytes])
    assert_type(list(client.snapshot()), list[bytes])
    assert_type(client.vpn.gateway(), vpn_v1_pb2.GatewayStatus)
    assert_type(sync_proxy_request(client, "pods", "default", "web"), ProxyResponse)
    assert_type(client.get("pods", "default", "web"), Any)
    assert_type(client.list("widgets.example.com").items, list[Any])
    assert_type(client.create({"kind": "Pod"}), Any)
    print(client.get(POD, "default", "web").spec.nodename)  # type: ignore[attr-defined]
    client.list(POD, label="app=web")  # type: ignore[call-arg]
    client.logs("default", "web", tail_lines="5")  # type: ignore[arg-type]
