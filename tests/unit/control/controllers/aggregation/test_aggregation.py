"""The condition of an APIService, and what the deletion of namespaces and owners does at its server."""

import asyncio
from dataclasses import replace

import pytest

from orchestra.apiserver.extension_client import FailureCause, RemoteError
from orchestra.control.controllers.aggregation.plans import (
    FAILED_DISCOVERY_CHECK,
    AvailabilityVerdict,
    set_verdict,
    verdict_from_cluster_state,
)
from orchestra.objects.aggregation import BUILT_IN_PRIORITIES, available_condition, is_available
from orchestra.objects.kinds import API_SERVICE, CONFIG_MAP, NAMESPACE
from orchestra.pb import core, discovery, meta
from tests.aggregated_server import NAME, Things, add_service, api_service
from tests.unit.control.controllers.cluster import World

REFUSED = RemoteError(FailureCause.REFUSED, "dial tcp 10.0.0.1:443: connect: connection refused")


async def until_reason(world, reason: str):
    return await world.until(
        API_SERVICE, "", NAME, lambda api: getattr(available_condition(api), "reason", "") == reason
    )


async def serve(world, namespace="default", verbs=None) -> Things:
    world.objects.remote.transport = things = Things()
    things.verbs = verbs or things.verbs
    await world.objects.create(core.Namespace(metadata=meta.ObjectMeta(name="doomed")))
    await world.objects.create(api_service(namespace=namespace))
    await until_reason(world, "ServiceNotFound")
    await add_service(world.objects, namespace)
    await until_reason(world, "Passed")
    return things


async def config_map(world, name: str, owner: str = "") -> dict:
    """Creates a ConfigMap that a Thing may own, and returns a reference to it."""
    owners = [{"apiVersion": "shop.example/v1", "kind": "Thing", "name": owner, "uid": owner}] * bool(owner)
    metadata = meta.ObjectMeta(namespace="default", name=name, ownerReferences=owners)
    made = await world.objects.create(core.ConfigMap(metadata=metadata))
    await world.settle()
    return {"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": made.metadata.uid}


def test_what_the_service_tells():
    api = api_service()
    api.spec.service.port = 443
    service = core.Service(spec=core.ServiceSpec(ports=[core.ServicePort(name="tls", port=443)]))

    def slice_(ready: bool):
        endpoint = discovery.Endpoint(addresses=["10.0.0.1"], conditions={"ready": ready})
        return discovery.EndpointSlice(ports=[{"name": "tls", "port": 8443}], endpoints=[endpoint])

    assert verdict_from_cluster_state(api, core.Service(), []).reason == "ServicePortError"
    assert verdict_from_cluster_state(api, service, []).reason == "EndpointsNotFound"
    assert verdict_from_cluster_state(api, service, [slice_(False)]).reason == "MissingEndpoints"
    assert verdict_from_cluster_state(api, service, [slice_(False), slice_(True)]) is None
    assert verdict_from_cluster_state(api_service("v1.apps"), service, []).reason == "BuiltIn"


def test_another_pod_with_the_same_failure_is_no_change():
    api, texts = (
        api_service(),
        ("10.0.0.1:1 of pod a: refused", "10.0.0.2:1 of pod b: refused", "x509: expired"),
    )
    assert [
        set_verdict(api, AvailabilityVerdict(False, FAILED_DISCOVERY_CHECK, text), 0) for text in texts
    ] == [True, False, True]


async def test_the_condition_follows_the_server_and_is_written_only_then(world):
    things = await serve(world)
    for failure, reason in ((REFUSED, FAILED_DISCOVERY_CHECK), (None, "Passed")):
        things.failure = failure
        await asyncio.sleep(30)
        api = await until_reason(world, reason)
        assert available_condition(api).message.endswith(str(failure or "all checks passed"))
        revision = await world.settle()
        await asyncio.sleep(60)
        assert world.store.revision == revision


async def test_built_in_groups_have_local_ones(settings):
    world = World(replace(settings, default_objects=True))
    await world.start()
    stray = api_service("v1.gone.example")
    stray.spec.ClearField("service")
    stray.metadata.labels["kube-aggregator.kubernetes.io/automanaged"] = "true"
    await world.objects.create(stray)
    await world.until(API_SERVICE, "", "v1.apps", is_available)
    await world.objects.delete(API_SERVICE, "", "v1.apps")
    await asyncio.sleep(1)
    assert {each.metadata.name for each in (await world.objects.list(API_SERVICE)).items} == set(
        BUILT_IN_PRIORITIES
    )
    await world.stop()


@pytest.mark.parametrize("verbs", [None, ["list", "delete"]])
async def test_a_namespace_waits_for_its_things(world, verbs):
    things = await serve(world, verbs=verbs)
    things.put("plain", "doomed")
    things.put("held", "doomed", finalizers=["shop.example/hold"])
    things.put("other")
    await world.objects.delete(NAMESPACE, "", "doomed")
    await world.until(NAMESPACE, "", "doomed", lambda found: "things.shop.example has 1" in str(found.status))
    del things.things["held"]
    await world.gone(NAMESPACE, "", "doomed")
    assert list(things.things) == ["other"]


async def test_a_dead_server_is_named_until_its_api_service_goes(world):
    things = await serve(world)
    things.hangs = True
    await asyncio.sleep(30)
    await world.objects.delete(NAMESPACE, "", "doomed")
    found = await world.until(NAMESPACE, "", "doomed", lambda found: "DiscoveryFailed" in str(found.status))
    assert f"`kubectl delete apiservice {NAME}`" in found.status.conditions[0].message
    await world.objects.delete(API_SERVICE, "", NAME)
    await world.gone(NAMESPACE, "", "doomed")


async def test_a_dead_server_that_only_reads_holds_no_namespace(world):
    things = await serve(world, verbs=["get", "list"])
    things.failure = REFUSED
    await until_reason(world, FAILED_DISCOVERY_CHECK)
    await world.objects.delete(NAMESPACE, "", "doomed")
    await world.gone(NAMESPACE, "", "doomed")


async def test_a_server_holds_not_the_namespace_that_it_runs_in(world):
    things = await serve(world, "doomed")
    things.put("plain", "doomed")
    await world.objects.delete(NAMESPACE, "", "doomed")
    await world.gone(NAMESPACE, "", "doomed")
    assert not things.things


@pytest.mark.parametrize("policy", ["Background", "Foreground", "Orphan"])
async def test_things_go_with_their_owner(world, policy):
    things = await serve(world)
    things.put("child", ownerReferences=[await config_map(world, "owner") | {"blockOwnerDeletion": True}])
    await world.objects.delete(CONFIG_MAP, "default", "owner", meta.DeleteOptions(propagationPolicy=policy))
    await world.gone(CONFIG_MAP, "default", "owner")
    await world.settle()
    assert [each["ownerReferences"] for each in things.things.values()] == [None] * (policy == "Orphan")


@pytest.mark.parametrize("finalizer", ["", "foregroundDeletion", "orphan"])
async def test_a_thing_takes_its_dependents_along(world, finalizer):
    things = await serve(world)
    things.put("owner")
    await config_map(world, "child", "owner")
    await world.objects.get(CONFIG_MAP, "default", "child")
    things.delete("owner", finalizer)
    await world.settle()
    left = (await world.objects.list(CONFIG_MAP)).items
    assert [len(each.metadata.ownerReferences) for each in left] == [0] * (finalizer == "orphan")
    assert not things.things


async def test_dependents_stay_while_the_server_is_down(world):
    things = await serve(world)
    things.put("owner")
    await config_map(world, "child", "owner")
    things.failure = REFUSED
    await until_reason(world, FAILED_DISCOVERY_CHECK)
    things.delete("owner")
    await asyncio.sleep(60)
    await world.objects.get(CONFIG_MAP, "default", "child")
    things.failure = None
    await world.gone(CONFIG_MAP, "default", "child")
