"""StorageVersionMigrations on a store in memory, with leaders that come and go."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.base.clock import SystemClock
from orchestra.base.errors import Invalid
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.control.controllers.manager import ControllerGroup
from orchestra.informers import Informers
from orchestra.master.tree.controllers import declare_controllers
from orchestra.objects.definition_status import ESTABLISHED, is_condition_true, is_migrating
from orchestra.objects.kinds import CONFIG_MAP, added_kind
from orchestra.objects.kinds import CUSTOM_RESOURCE_DEFINITION as CRD
from orchestra.objects.kinds import STORAGE_VERSION_MIGRATION as MIGRATION
from orchestra.objects.strategies.storage_version_migration import FAILED, RUNNING, SUCCEEDED, has_condition
from orchestra.pb import core
from orchestra.store.mvcc.model import Put, Txn
from tests.memory_store import MemoryStore
from tests.unit.api.rest.custom.test_custom_conversion import Webhook
from tests.unit.control.controllers.cluster import RecordedEvents
from tests.unit.objects.custom.samples import crd, custom, version
from tests.waiting import until

NAME = "widgets.example.com"
WIDGET = added_kind("example.com", "Widget", "widgets")
BY_WEBHOOK = {
    "strategy": "Webhook",
    "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": {"url": "https://converter.test"}},
}


class Cluster:
    def __init__(self):
        self.store = MemoryStore()
        self.objects = ObjectStore(self.store, clock=SystemClock())
        self.objects.remote.transport = self.webhook = Webhook()
        self.events = RecordedEvents()

    @asynccontextmanager
    async def leader(self):
        informers = Informers(self.objects)
        group = ControllerGroup(
            self.objects, informers, Liveness(), lambda _: self.events, self.objects.clock
        )
        declare_controllers(group)
        async with Supervisor("test") as supervisor:
            supervisor.start("informers", informers.run)
            supervisor.start("definitions", self.objects.crd_cache.run)
            group.start(supervisor)
            yield

    async def store_in(self, name):
        def change(definition):
            for each in definition.spec.versions:
                each.storage = each.name == name

        await self.objects.mutate(CRD, "", NAME, change)

    async def widgets_in_v1(self, count, **spec):
        """Stores widgets in v1, and then makes v2 the storage version."""
        await self.objects.create(crd(version("v1"), version("v2"), **spec))
        await until(self.definition, lambda found: is_condition_true(found, ESTABLISHED))
        await self.objects.crd_cache.catch_up()
        v1 = self.objects.kinds.definition(WIDGET).storage
        for number in range(count):
            await self.objects.create(custom(v1, f"w{number:03}", spec={"n": number}))
        await self.store_in("v2")

    async def definition(self):
        return await self.objects.get(CRD, "", NAME)

    async def widgets(self, api_version):
        found = (await self.objects.list(WIDGET)).items
        return [each for each in found if each.apiVersion == f"example.com/{api_version}"]

    async def migrate(self, name="m", resource=NAME):
        plural, _, group = resource.partition(".")
        spec = {"resource": {"group": group, "resource": plural}}
        await self.objects.create(MIGRATION.message(metadata={"name": name}, spec=spec))

    async def condition(self, type_, name="m", text=""):
        """Waits until a condition is True and its message has the text. Returns the message."""

        async def messages():
            conditions = (await self.objects.get(MIGRATION, "", name)).status.conditions
            return [each.message for each in conditions if (each.type, each.status) == (type_, "True")]

        return (await until(messages, lambda found: found and text in found[0], seconds=300))[0]


@pytest.fixture
async def cluster():
    made = Cluster()
    await made.objects.ensure_namespaces()
    yield made
    await made.store.close()


async def test_a_new_leader_finishes_a_migration_and_repeats_no_write(cluster):
    async with cluster.leader():
        await cluster.widgets_in_v1(200, conversion=BY_WEBHOOK)
        assert (await cluster.definition()).status.storedVersions == ["v1", "v2"]
        await cluster.migrate()
        await asyncio.sleep(0.4)
        assert is_migrating(await cluster.definition())
    early = await cluster.widgets("v2")
    assert 0 < len(early) <= 96
    async with cluster.leader():
        await cluster.condition(SUCCEEDED)
    migrated = await cluster.widgets("v2")
    assert migrated[: len(early)] == early
    assert [each.content for each in migrated[-1:]] == [b'{"spec":{"count":199},"unknown":1}']
    assert (len(migrated), {each.metadata.generation for each in migrated}) == (200, {1})
    definition = await cluster.definition()
    assert (definition.status.storedVersions, is_migrating(definition)) == (["v2"], False)
    assert not has_condition(await cluster.objects.get(MIGRATION, "", "m"), RUNNING)


async def test_a_dead_webhook_delays_and_a_new_label_does_not_hide_an_object(cluster):
    async with cluster.leader():
        await cluster.widgets_in_v1(2, conversion=BY_WEBHOOK)
        cluster.webhook.is_down = True
        await cluster.migrate("a")
        await cluster.migrate("b")
        await cluster.condition(RUNNING, "a", "no endpoints available")
        await cluster.objects.mutate(WIDGET, "default", "w001", lambda obj: obj.metadata.labels.update(a="b"))
        assert len(await cluster.widgets("v1")) == 2
        assert not (await cluster.objects.get(MIGRATION, "", "b")).status.conditions
        await cluster.objects.delete(MIGRATION, "", "b")
        cluster.webhook.is_down = False
        await cluster.condition(SUCCEEDED, "a")
        assert not await cluster.widgets("v1")


async def test_stored_versions_stay_if_the_definition_changes_or_the_migration_is_deleted(cluster):
    async with cluster.leader():
        await cluster.widgets_in_v1(200)
        await cluster.migrate("changed")
        await asyncio.sleep(0.4)
        await cluster.store_in("v1")
        await cluster.condition(SUCCEEDED, "changed")
        assert await cluster.widgets("v2")
        definition = await cluster.definition()
        assert definition.status.storedVersions == ["v1", "v2"]
        assert definition.status.conditions[-1].message.endswith("migrate again")
        await cluster.migrate("deleted")
        await cluster.condition(RUNNING, "deleted")
    await cluster.objects.delete(MIGRATION, "", "deleted")
    async with cluster.leader():
        definition = await until(cluster.definition, lambda found: not is_migrating(found))
    assert definition.status.storedVersions == ["v1", "v2"]


async def test_an_unreadable_object_fails_the_migration_and_keeps_the_stored_versions(cluster):
    async with cluster.leader():
        await cluster.widgets_in_v1(1)
        await cluster.store.txn(Txn(success=[Put(WIDGET.key("default", "bad").encode(), b"\xff")]))
        await cluster.migrate()
        assert "widgets/default/bad" in await cluster.condition(FAILED)
        assert (await cluster.definition()).status.storedVersions == ["v1", "v2"]


async def test_a_built_in_object_is_rewritten_only_if_its_encoding_is_outdated(cluster):
    current = await cluster.objects.create(core.ConfigMap(metadata={"name": "current"}))
    foreign = core.ConfigMap(metadata={"name": "foreign", "namespace": "default", "resourceVersion": "1"})
    key = CONFIG_MAP.key("default", "foreign").encode()
    await cluster.store.txn(Txn(success=[Put(key, foreign.SerializeToString())]))
    async with cluster.leader():
        await cluster.migrate(resource="configmaps")
        await cluster.migrate("view", "events.events.k8s.io")
        await cluster.condition(SUCCEEDED)
        await cluster.condition(SUCCEEDED, "view")
    assert await cluster.objects.get(CONFIG_MAP, "default", "current") == current
    foreign.metadata.ClearField("resourceVersion")
    assert (await cluster.objects.guarded_store.get(key)).value == foreign.SerializeToString()


async def test_a_migration_waits_a_minute_for_its_resource(cluster):
    async with cluster.leader():
        await cluster.migrate("early")
        await cluster.migrate("typo", "wigdets.example.com")
        await asyncio.sleep(30)
        assert "UnknownResource" in cluster.events.reasons()
        await cluster.objects.create(crd())
        await cluster.condition(SUCCEEDED, "early")
        assert await cluster.condition(FAILED, "typo") == "the masters store no resource wigdets.example.com"


async def test_what_a_client_may_not_write(cluster):
    with pytest.raises(Invalid, match=r"spec\.resource\.resource"):
        await cluster.migrate(resource="Secrets")
    async with cluster.leader():
        await cluster.migrate(resource="secrets")
        await cluster.condition(SUCCEEDED)
    failed = {"type": FAILED, "status": "True", "reason": "R", "lastTransitionTime": {"seconds": 1}}
    for change, subresource, why in (
        (lambda obj: setattr(obj.spec.resource, "resource", "pods"), "", "immutable"),
        (lambda obj: setattr(obj.status, "resourceVersion", "99"), "status", "immutable"),
        (lambda obj: obj.status.ClearField("conditions"), "status", "cannot be set to false"),
        (lambda obj: obj.status.conditions.add(**failed), "status", "at the same time"),
    ):
        with pytest.raises(Invalid, match=why):
            await cluster.objects.mutate(MIGRATION, "", "m", change, subresource=subresource)
