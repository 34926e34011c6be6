"""What a node keeps while a restored store catches up."""

import asyncio

from orchestra.objects.pods.fencing import AT_MOST_ONE
from orchestra.pb import core, discovery
from orchestra_agent.daemon.restore_grace import RestoreGracePeriod
from orchestra_agent.network.services.catalog import ServiceCatalog
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog


def slice_of(name, **ready):
    endpoints = [
        {"targetRef": {"uid": uid}, "conditions": {"ready": is_ready}} for uid, is_ready in ready.items()
    ]
    return discovery.EndpointSlice(
        metadata={"name": name, "labels": {SERVICE_NAME_LABEL: "web"}}, endpoints=endpoints
    )


def pod(uid, claim=""):
    made = core.Pod(metadata={"uid": uid})
    if claim:
        made.spec.volumes.add().volumeSource.persistentVolumeClaim.claimName = claim
    return made


def bridged():
    services, volumes = ServiceCatalog(), VolumeCatalog()
    services.set_service(core.Service(metadata={"name": "web"}))
    services.set_slice(slice_of("newer", web=True, db=True, only=True))
    volumes.last_known["v"] = None
    volumes.use("db", {"v"})
    bridge = RestoreGracePeriod(services, volumes)
    assert not bridge.keep_if_serving(pod("web"))
    bridge.begin(1)
    return bridge, lambda: [each.metadata.name for each in services.slices(("", "web"))]


async def test_a_service_keeps_its_endpoints_until_it_has_a_ready_one():
    bridge, slices = bridged()
    bridge.set_slice(slice_of("older", old=False))
    bridge.remove_slice(("", "newer"))
    assert slices() == ["newer"]
    bridge.set_slice(slice_of("older", old=True))
    assert (slices(), bridge.kept_slices()) == (["older"], set())


async def test_pods_that_serve_run_on_unless_they_could_run_twice():
    bridge, _ = bridged()
    only = pod("only")
    only.metadata.annotations[AT_MOST_ONE] = "true"
    pods = pod("web"), pod("db", "data"), only, pod("worker")
    assert [bridge.keep_if_serving(each) for each in pods] == [True, True, False, False]
    assert bridge.pop_conflicting_pods(pod("old-db", "data")) == ["db"]


async def test_a_pod_is_known_by_its_address_where_slices_have_no_uids():
    services = ServiceCatalog()
    services.set_service(core.Service(metadata={"name": "web"}))
    slim = slice_of("web")
    slim.endpoints.add(addresses=["10.1.0.2"])
    services.set_slice(slim)
    bridge = RestoreGracePeriod(services, VolumeCatalog())
    bridge.begin(1)
    assert [bridge.keep_if_serving(pod("web"), [address]) for address in ("10.1.0.2", "10.1.0.3")] == [
        True,
        False,
    ]


async def test_everything_ends_in_its_order():
    bridge, slices = bridged()
    done = asyncio.Queue()
    assert bridge.keep_if_serving(pod("web"))
    assert [bridge.defer_if_needed(each) for each in (pod("old-db", "data"), pod("old-web"))] == [True, False]
    running = asyncio.create_task(
        bridge.run(lambda pod: done.put(pod.metadata.uid), lambda: done.put(slices()), done.put)
    )
    assert [await done.get() for _ in range(3)] == ["old-db", [], "web"]
    assert not bridge.keep_if_serving(pod("web"))
    running.cancel()
