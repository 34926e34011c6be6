"""sig-api-machinery: ResourceQuotas."""

from typing import Any

import pytest

from orchestra.base.errors import Forbidden
from orchestra.objects.kinds import CONFIG_MAP, POD, RESOURCE_QUOTA, kind_of
from tests.conformance.place import Manifest, Place, config_map, names, workload_manifest
from tests.conformance.policies import asking, quota, service, texts
from tests.conformance.verbs import copies
from tests.waiting import until

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("api-machinery")]


async def uses(place: Place, used: Manifest, name: str = "q") -> Any:
    return await place.until(RESOURCE_QUOTA, name, lambda found: texts(found.status.used) == used)


async def life(place: Place, manifest: Manifest, used: Manifest) -> None:
    """The object fills a quota, keeps a second one out, and gives back what it used."""
    await place.create(quota(used))
    await uses(place, dict.fromkeys(used, "0"))
    made = await place.create(manifest)
    await uses(place, used)
    with pytest.raises(Forbidden, match="exceeded quota: q"):
        await place.create({**manifest, "metadata": {"name": "second"}})
    await place.delete(kind_of(made), made.metadata.name)
    await uses(place, dict.fromkeys(used, "0"))


async def split(place: Place, scope: str, inside: Manifest, outside: Manifest) -> None:
    """A scope and its opposite each count their own pod only."""
    await place.create(
        quota({"pods": 5}, "in", scopes=[scope]), quota({"pods": 5}, "out", scopes=[f"Not{scope}"])
    )
    for manifest, own, other in ((inside, "in", "out"), (outside, "out", "in")):
        await place.create(manifest)
        await uses(place, {"pods": "1"}, own)
        await uses(place, {"pods": "0"}, other)
        await place.delete(POD, "p")
        await uses(place, {"pods": "0"}, own)


async def test_status_changes(place: Place) -> None:
    """ResourceQuota status changes"""
    await place.create(quota({"cpu": 1}))
    found = await uses(place, {"cpu": "0"})
    found.status.hard["cpu"].string = "2"
    updated = await place.client.update(found, subresource="status")
    patched = await place.patch(RESOURCE_QUOTA, "q", {"status": {"hard": {"cpu": "3"}}}, "status")
    assert [texts(each.status.hard)["cpu"] for each in (updated, patched)] == ["2", "3"]
    assert texts(patched.spec.hard) == {"cpu": "1"}
    await place.until(RESOURCE_QUOTA, "q", lambda found: texts(found.status.hard) == {"cpu": "1"})


async def test_update_and_delete(place: Place) -> None:
    """ResourceQuota update and delete"""
    await place.create(quota({"cpu": 1}))
    await place.replace(RESOURCE_QUOTA, "q", lambda found: setattr(found.spec.hard["cpu"], "string", "2"))
    await place.create(asking("p", {"cpu": 2}))
    await place.delete(RESOURCE_QUOTA, "q")
    await place.create(asking("more", {"cpu": 2}))
    assert not await place.all(RESOURCE_QUOTA)


async def test_config_map(place: Place) -> None:
    """ResourceQuota life of a configMap"""

    async def counted() -> None:
        """The cluster may add a ConfigMap of its own at any time."""

        async def used_and_present() -> tuple[dict[str, str], int]:
            return texts((await place.get(RESOURCE_QUOTA, "q")).status.used), len(await place.all(CONFIG_MAP))

        await until(used_and_present, lambda found: found[0] == {"configmaps": str(found[1])})

    await place.create(quota({"configmaps": 5}), config_map("c"))
    await counted()
    await place.delete(CONFIG_MAP, "c")
    await counted()


async def test_pod(place: Place) -> None:
    """ResourceQuota life of a pod"""
    requests = {"cpu": "500m", "memory": "252Mi", "ephemeral-storage": "30Gi"}
    used = {"pods": "1", "requests.example.com/dongle": "2", **requests}
    await life(place, asking("p", requests, {"example.com/dongle": 2}), used)


async def test_replica_set(place: Place) -> None:
    """ResourceQuota life of a replica set"""
    await life(place, workload_manifest("ReplicaSet", "web", 0), {"count/replicasets.apps": "1"})


async def test_replication_controller(place: Place) -> None:
    """ResourceQuota life of a replication controller"""
    await life(place, workload_manifest("ReplicationController", "web", 0), {"replicationcontrollers": "1"})


async def test_secret(place: Place) -> None:
    """ResourceQuota life of a secret"""
    await life(place, {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}}, {"secrets": "1"})


async def test_service(place: Place) -> None:
    """ResourceQuota life of a service"""
    used = {"services": "1", "services.nodeports": "1", "services.loadbalancers": "1"}
    await life(place, service("s", "LoadBalancer"), used)


async def test_status_is_calculated(place: Place) -> None:
    """ResourceQuota status promptly calculated"""
    await place.type("create quota q --hard=resourcequotas=1,limits.cpu=0.5")
    await uses(place, {"resourcequotas": "1", "limits.cpu": "0"})
    assert "resourcequotas: 1/1   limits.cpu: 0/500m" in await place.type("get quota")


async def test_lifecycle(place: Place) -> None:
    """ResourceQuota lifecycle"""
    made, label = await place.create_all(*copies(place, quota({"cpu": 1}))), f"special={place.namespace}"
    assert names((await place.client.list(RESOURCE_QUOTA, labels=label)).items) == names(made)
    patched = await place.patch(
        RESOURCE_QUOTA, made[0].metadata.name, {"spec": {"hard": {"memory": "750Mi"}}}
    )
    assert texts(patched.spec.hard) == {"cpu": "1", "memory": "750Mi"}
    assert await place.client.delete_collection(RESOURCE_QUOTA, place.namespace, labels=label) == 3
    assert not await place.all(RESOURCE_QUOTA)


async def test_best_effort_scope(place: Place) -> None:
    """ResourceQuota best effort scope"""
    await split(place, "BestEffort", asking("p"), asking("p", {"cpu": 1}))


async def test_terminating_scopes(place: Place) -> None:
    """ResourceQuota terminating scopes"""
    await split(place, "Terminating", asking("p", activeDeadlineSeconds=3600), asking("p"))
