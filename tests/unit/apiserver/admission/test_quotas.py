"""Quotas and limit ranges in the store, without a controller."""

import asyncio

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import AlreadyExists, Forbidden, Invalid
from orchestra.objects.kinds import LIMIT_RANGE, POD, RESOURCE_QUOTA, SERVICE
from orchestra.objects.volumes import UNLIMITED_SIZE
from tests.conformance.place import message
from tests.conformance.policies import asking, budget, claim, limit_range, quota, service, texts
from tests.memory_store import MemoryStore


class DistantStore(MemoryStore):
    """Other tasks run between a writer's reads and its transaction."""

    reads = 0

    async def range(self, request):
        self.reads += 1
        return await super().range(request)

    async def txn(self, request):
        await asyncio.sleep(0)
        return await super().txn(request)


@pytest.fixture
def store(clock):
    return DistantStore(clock=clock)


async def create(objects, *manifests, **options):
    return [await objects.create(message(each), **options) for each in manifests][-1]


def classes(operator, *values):
    return {
        "matchExpressions": [{"scopeName": "PriorityClass", "operator": operator, "values": list(values)}]
    }


def devices(name, *requests):
    """Returns a ResourceClaim. A request is one option for a class of devices, or a list of alternatives."""
    entries = [
        {"firstAvailable": [{"name": f"o{index}", **option} for index, option in enumerate(each)]}
        if isinstance(each, list)
        else {"exactly": each}
        for each in requests
    ]
    spec = {"devices": {"requests": [{"name": f"r{index}", **each} for index, each in enumerate(entries)]}}
    metadata = {"name": name, "namespace": "default"}
    return {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": metadata, "spec": spec}


async def test_resource_claims_are_charged_by_device_class(objects):
    gold, silver = {"deviceClassName": "gold"}, {"deviceClassName": "silver"}
    of_gold, of_silver = (f"{name}.deviceclass.resource.k8s.io/devices" for name in ("gold", "silver"))
    number = "count/resourceclaims.resource.k8s.io"
    made = await create(objects, quota({of_gold: 4, of_silver: 40, number: 2}))
    alternatives = [gold | {"count": 2}, gold | {"count": 3}, silver | {"allocationMode": "All"}]
    await create(objects, devices("first", gold, alternatives))
    with pytest.raises(Forbidden, match=f"requested: {of_gold}=1, used: {of_gold}=4"):
        await create(objects, devices("refused", gold))
    await create(objects, devices("second", silver))
    used = (await objects.get(RESOURCE_QUOTA, "default", made.metadata.name)).status.used
    assert {name: each.string for name, each in used.items()} == {of_gold: "4", of_silver: "33", number: "2"}
    with pytest.raises(Forbidden, match=f"requested: {number}=1"):
        await create(objects, devices("third", silver))


async def test_masters_fill_a_quota_exactly(objects, store, clock):
    masters = [ObjectStore(store, clock=clock) for _ in range(3)]
    for number, master in enumerate(masters):
        await create(master, asking(f"before-{number}"))
    await create(objects, quota({"pods": 20}))
    creates = (create(masters[number % 3], asking(f"p{number}")) for number in range(60))
    results = await asyncio.gather(*creates, return_exceptions=True)
    assert sum(isinstance(each, Forbidden) for each in results) == 43
    assert len((await objects.list(POD)).items) == 20


async def test_a_namespace_without_policies_costs_no_read(objects, store):
    await create(objects, quota({"pods": 1}), asking("a"))
    await objects.delete(RESOURCE_QUOTA, "default", "q")
    await create(objects, asking("b"))
    before = store.reads
    await create(objects, asking("c"))
    assert store.reads == before


async def test_only_a_stored_object_is_charged(objects):
    await create(objects, quota({"pods": 1}))
    await create(objects, asking("dry"), dry_run=True)
    await create(objects, asking("a"))
    with pytest.raises(AlreadyExists):
        await create(objects, asking("a"))
    await objects.delete(POD, "default", "a")
    await create(objects, asking("b"))
    assert texts((await objects.get(RESOURCE_QUOTA, "default", "q")).status.used) == {"pods": "1"}


async def test_a_pod_counts_to_the_end_of_its_grace_period(objects, clock):
    await create(objects, quota({"pods": 1}), asking("a", nodeName="lost"))
    await objects.delete(POD, "default", "a")
    with pytest.raises(Forbidden):
        await create(objects, asking("b"))
    clock.advance(2)
    await create(objects, asking("b"))


async def test_a_bound_that_returns_is_counted_again(objects):
    await create(objects, quota({"pods": 2}), asking("a"))
    await objects.update(message(quota({})))
    await create(objects, asking("b"))
    await objects.update(message(quota({"pods": 2})))
    with pytest.raises(Forbidden):
        await create(objects, asking("c"))


async def test_updates_are_charged_what_they_add(objects):
    await create(objects, asking("p", {"cpu": 3}), service("s"), quota({"cpu": 1, "services.nodeports": 0}))
    await objects.update(message(asking("p", {"cpu": 2})), subresource="resize")
    with pytest.raises(Forbidden, match="requested: cpu=500m, used: cpu=2, limited: cpu=1"):
        await objects.update(message(asking("p", {"cpu": 2.5})), subresource="resize")
    with pytest.raises(Forbidden, match="nodeports=1"):
        await objects.patch(SERVICE, "default", "s", "merge", b'{"spec": {"type": "NodePort"}}')


@pytest.mark.parametrize(
    "policy",
    [
        quota({"requests.storage": "5Gi"}),
        quota({"ssd.storageclass.storage.k8s.io/requests.storage": "5Gi"}),
        limit_range("PersistentVolumeClaim", max={"storage": "5Gi"}),
    ],
)
async def test_a_claim_cannot_become_unlimited_where_its_size_is_limited(objects, policy):
    def unlimited(name):
        manifest = claim(name, "1Gi", storageClassName="ssd")
        manifest["metadata"]["annotations"] = {UNLIMITED_SIZE: "true"}
        return manifest

    await create(objects, quota({"persistentvolumeclaims": 9}, "count"), unlimited("older"), policy)
    await objects.update(message(unlimited("older")))
    with pytest.raises(Forbidden, match="limits the size of claims"):
        await create(objects, unlimited("new"))
    await create(objects, claim("new", "1Gi", storageClassName="ssd"))
    with pytest.raises(Forbidden, match="limits the size of claims"):
        await objects.update(message(unlimited("new")))


async def test_an_older_pod_may_change_but_not_be_resized_out_of_range(objects):
    await create(objects, asking("p", {"cpu": 2}), limit_range(min={"cpu": 3}), quota({"memory": "1Gi"}))
    await objects.patch(POD, "default", "p", "merge", b'{"spec": {"activeDeadlineSeconds": 5}}')
    with pytest.raises(Forbidden, match="minimum cpu"):
        await objects.update(message(asking("p", {"cpu": 1})), subresource="resize")


async def test_a_deleted_limit_range_makes_no_pod_invalid(objects):
    made = await objects.create(message(limit_range(max={"cpu": 1})))
    with pytest.raises(Invalid, match="less than or equal to cpu limit"):
        await create(objects, asking("a", {"cpu": 2}))
    await objects.delete(LIMIT_RANGE, "default", made.metadata.name)
    await create(objects, asking("a", {"cpu": 2}))


async def test_defaults_count_against_the_quota(objects):
    await create(objects, limit_range(max={"memory": "1Gi"}), quota({"limits.memory": "1536Mi"}))
    assert (await create(objects, asking("a"))).status.qosClass == "Burstable"
    with pytest.raises(Forbidden, match=r"used: limits\.memory=1Gi"):
        await create(objects, asking("b"))


CRITICAL = asking("no", priorityClassName="system-node-critical")
AFFINITY = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a", "namespaces": ["b"]}]}


@pytest.mark.parametrize("dry_run", [False, True])
@pytest.mark.parametrize(
    ("policy", "allowed", "refused", "why"),
    [
        (
            quota({"limits.cpu": 1}),
            asking("p", {}, {"cpu": 1}),
            asking("no"),
            "must specify limits.cpu for: c",
        ),
        (quota({"pods": 0}, scopes=["PriorityClass"]), asking("p"), CRITICAL, "exceeded"),
        (
            quota({"pods": 0}, scopeSelector=classes("In", "system-node-critical")),
            asking("p"),
            CRITICAL,
            "exc",
        ),
        (
            quota({"pods": 0}, scopeSelector=classes("NotIn", "system-node-critical")),
            CRITICAL,
            asking("p"),
            "exc",
        ),
        (quota({"cpu": 0}, scopeSelector=classes("DoesNotExist")), CRITICAL, asking("p"), "must specify"),
        (
            quota({"pods": 0}, scopes=["CrossNamespacePodAffinity"]),
            asking("p"),
            asking("no", affinity={"podAffinity": AFFINITY}),
            "exceeded",
        ),
        (
            quota({"a.storageclass.storage.k8s.io/requests.storage": "1Gi"}),
            claim("c", "2Gi", storageClassName="b"),
            claim("no", "2Gi", storageClassName="a"),
            "storage=2Gi",
        ),
        (
            quota({"services.nodeports": 0}),
            service("s", "LoadBalancer", allocateLoadBalancerNodePorts=False),
            service("no", "NodePort"),
            "exceeded",
        ),
        (limit_range("Pod", max={"cpu": 1}), asking("p", {}, {"cpu": 1}), asking("no"), "limit is not set"),
        (
            limit_range(maxLimitRequestRatio={"cpu": 2}),
            asking("p", {"cpu": 1}, {"cpu": 2}),
            asking("no", {"cpu": 1}, {"cpu": 2.5}),
            "ratio is 2.5",
        ),
        (
            limit_range("PersistentVolumeClaim", max={"storage": "1Gi"}),
            claim("c", "1Gi"),
            claim("no", "2Gi"),
            "request is 2Gi",
        ),
    ],
)
async def test_what_a_policy_refuses(objects, policy, allowed, refused, why, dry_run):
    await create(objects, policy)
    with pytest.raises(Forbidden, match=why):
        await create(objects, refused, dry_run=dry_run)
    await create(objects, allowed, dry_run=dry_run)


@pytest.mark.parametrize(
    ("manifest", "why"),
    [
        (quota({"pod": 1}), "must be a resource of quotas"),
        (quota({"pods": 1.5}), "must be an integer"),
        (quota({"cpu": -1}), "greater than or equal to 0"),
        (quota({}, scopes=["Nice"]), "Unsupported value"),
        (quota({}, scopes=["BestEffort", "NotBestEffort"]), "conflicts"),
        (quota({"secrets": 1}, scopes=["Terminating"]), "does not apply to secrets"),
        (quota({}, scopeSelector=classes("In")), "must be set for In"),
        (limit_range(min={"cpu": 2}, max={"cpu": 1}), "must not be above max, 1"),
        (limit_range("Pod", default={"cpu": 1}), "only the type Container"),
        (limit_range(maxLimitRequestRatio={"cpu": 0.5}), "at least 1"),
        (limit_range("PersistentVolumeClaim"), "Required value"),
        (budget(minAvailable=1, maxUnavailable=1), "cannot be both set"),
        (budget(minAvailable="101%"), "up to 100%"),
        (budget(maxUnavailable=-1), "greater than or equal to 0"),
        (budget(unhealthyPodEvictionPolicy="Never"), "Unsupported value"),
    ],
)
async def test_invalid_policies(objects, manifest, why):
    with pytest.raises(Invalid, match=why):
        await create(objects, manifest)
