"""The migrations of the store."""

import asyncio
import pkgutil
from importlib import import_module

import pytest

import orchestra.migrations.store
from orchestra.base.errors import Invalid, Unavailable
from orchestra.features.backups.control.stored_objects import StoredObjects
from orchestra.migrations.store.runner import MIGRATIONS, migrate
from orchestra.objects.exposure.nodes import place_of
from orchestra.objects.exposure.policy import stored_policy
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, SECRET, SERVICE, SERVICE_ACCOUNT, SERVICE_CIDR
from orchestra.objects.network.ranges import ranges_of
from orchestra.objects.ownership.last_applied import LAST_APPLIED
from orchestra.objects.ownership.packing import with_expanded_fields
from orchestra.objects.pods.admission.default_tolerations import DEFAULT_UNREACHABLE, own_tolerations
from orchestra.objects.pods.admission.exemptions import EXEMPT_SETTINGS
from orchestra.objects.workloads.templates import same_template
from orchestra.pb.trust_v1_pb2 import Keyring
from orchestra.store.mvcc.model import Put, Txn
from orchestra.store.mvcc.store_format import STORE_FORMAT, format_of
from tests.memory_store import MemoryStore
from tests.unit.migrations.old_stores import (
    HEALTH_PORT,
    DyingStore,
    add_old_forms,
    choose_ranges,
    contents,
    killed_at_each_write,
    limited_deployment,
    objects_of,
    put,
    resizable_pod,
)
from tests.unit.store import samples


@pytest.fixture
async def old():
    store = MemoryStore()
    await objects_of(store).ensure_namespaces()
    await add_old_forms(store)
    return store


@pytest.fixture
async def migrated(old):
    objects = objects_of(DyingStore(old))
    await migrate(objects, choose_ranges)
    return objects


def test_each_module_is_listed_under_its_number():
    package = orchestra.migrations.store
    names = sorted(each.name for each in pkgutil.iter_modules(package.__path__) if each.name[1].isdigit())
    assert [int(name[1:4]) for name in names] == list(range(1, STORE_FORMAT + 1))
    assert tuple(import_module(f"{package.__name__}.{name}").MIGRATION for name in names) == MIGRATIONS


async def test_a_service_keeps_its_first_valid_address(migrated):
    spec = (await migrated.get(SERVICE, "default", "odd")).spec
    assert (spec.clusterIP, spec.clusterIPs) == ("10.96.7.7", ["10.96.7.7"])


async def test_a_health_check_port_is_reserved(migrated):
    with pytest.raises(Invalid, match="by service default/checked"):
        await migrated.create(samples.service("other", "NodePort", HEALTH_PORT))


@pytest.mark.parametrize("is_migrated", [False, True])
async def test_a_port_that_was_given_out_twice_stays_with_its_holder(old, is_migrated):
    objects = objects_of(old)
    await objects.create(samples.service("holder", "NodePort", HEALTH_PORT))
    if is_migrated:
        await migrate(objects, choose_ranges)
    await objects.delete(SERVICE, "default", "checked")
    with pytest.raises(Invalid, match="by service default/holder"):
        await objects.create(samples.service("other", "NodePort", HEALTH_PORT))


@pytest.mark.parametrize("cpu", ["500m", "1", "2"])
async def test_a_copied_request_follows_its_limit_at_the_next_apply(old, migrated, cpu):
    before = await objects_of(old).get(DEPLOYMENT, "default", "limited")
    stored = await migrated.get(DEPLOYMENT, "default", "limited")
    assert (stored.spec, stored.metadata.generation) == (before.spec, before.metadata.generation)
    applied, _ = await migrated.apply(limited_deployment(cpu))
    assert not applied.spec.template.spec.containers[0].resources.requests
    assert same_template(applied.spec.template, before.spec.template) == (cpu == "1")


async def test_a_pod_can_be_applied_again(migrated):
    pod = resizable_pod()
    pod.metadata.labels["new"] = "label"
    applied, _ = await migrated.apply(pod)
    assert applied.spec.containers[0].resizePolicy == pod.spec.containers[0].resizePolicy


async def test_a_toleration_stays_the_users_own_and_obsolete_marks_go(migrated):
    pod = await migrated.get(POD, "default", "patient")
    assert list(own_tolerations(pod)) == [DEFAULT_UNREACHABLE]
    assert [each.type for each in pod.status.conditions] == ["Ready"]
    assert not (await migrated.get(SECRET, "default", "token")).metadata.annotations


@pytest.mark.parametrize("has_ranges", [False, True])
async def test_the_nodes_go_on_serving_what_they_served(old, has_ranges):
    objects = objects_of(old)
    if has_ranges:
        await put(old, samples.default_cidr("10.97.0.0/16"))
    await migrate(objects, choose_ranges)
    cidr = await objects.get(SERVICE_CIDR, "", "kubernetes")
    assert stored_policy(cidr).is_inherited_at(place_of(await objects.get(NODE, "", "old"), is_alone=True))
    assert cidr.spec.cidrs == ["10.97.0.0/16" if has_ranges else "10.96.0.0/16"]
    assert ranges_of(cidr).encryption in ("", "off")


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "[]",
        '{"spec": {"containers": 1, "template": {"spec": {"containers": [1, {"name": "c", "resources": 1}]}}}}',
        '{"spec": {"template": {"spec": {"containers": [{"name": "c", "resources": {"limits": {}, "requests": 1}}]}}}}',
    ],
)
async def test_damaged_objects_and_manifests_stay_as_they_are(text):
    store = MemoryStore()
    for obj in (resizable_pod(), limited_deployment("1")):
        obj.metadata.annotations[LAST_APPLIED] = text
        await put(store, obj)
    await store.txn(Txn(success=[Put(POD.key("default", "damaged").encode(), b"\xff")]))
    before = await contents(store)
    await migrate(objects_of(store), choose_ranges)
    assert before.items() < (await contents(store)).items()


async def test_a_crash_at_any_write_changes_nothing(old, migrated):
    stores = [each async for each in killed_at_each_write(old)]
    assert len(stores) >= 2 * STORE_FORMAT
    for store in stores:
        assert await contents(store) == await contents(migrated.store)
        assert format_of(store.machine, "") == STORE_FORMAT


async def test_masters_migrate_at_once_while_users_write(old):
    store = DyingStore(old)
    names = [f"p{number}" for number in range(130)]
    for name in names:
        pod = samples.pod(name)
        pod.spec.tolerations.append(DEFAULT_UNREACHABLE)
        await put(store, pod)
    objects = objects_of(store)

    async def master():
        while True:
            try:
                return await migrate(objects_of(store), choose_ranges)
            except Unavailable:
                continue

    masters = asyncio.gather(master(), master(), master())
    writes = 0
    while not masters.done():
        writes += 1
        await objects.mutate(
            POD, "default", "p0", lambda pod, key=f"k{writes}": pod.metadata.labels.update({key: ""})
        )
    await masters
    assert len((await objects.get(POD, "default", "p0")).metadata.labels) == writes > STORE_FORMAT
    for name in names:
        assert list(own_tolerations(await objects.get(POD, "default", name))) == [DEFAULT_UNREACHABLE]


@pytest.mark.parametrize("kind", [SERVICE, DEPLOYMENT, POD, SECRET])
async def test_objects_of_an_old_backup_are_read_in_todays_form(old, migrated, kind):
    restored = StoredObjects(old.machine, Keyring()).of_kind(kind)
    assert restored == StoredObjects(migrated.store.machine, Keyring()).of_kind(kind)
    stored = [value for key, value in (await contents(old)).items() if key.startswith(kind.prefix.encode())]
    assert restored != [with_expanded_fields(kind.message.FromString(value)) for value in stored]


async def test_only_a_workload_whose_account_an_old_backup_lacks_is_exempt():
    store = MemoryStore()
    await put(store, samples.sample(SERVICE_ACCOUNT, "there"))
    elsewhere = samples.sample(SERVICE_ACCOUNT, "elsewhere")
    elsewhere.metadata.namespace = "other"
    await put(store, elsewhere)
    for account in ("there", "elsewhere", "missing"):
        made = samples.deployment(account)
        made.spec.template.spec.serviceAccountName = account
        await put(store, made)
    restored = StoredObjects(store.machine, Keyring()).of_kind(DEPLOYMENT)
    exempt = [each.metadata.name for each in restored if EXEMPT_SETTINGS in each.metadata.annotations]
    assert exempt == ["elsewhere", "missing"]
