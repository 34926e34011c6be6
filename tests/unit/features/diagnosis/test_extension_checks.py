"""What the leader reports about webhooks and APIServices."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import ExtensionResponse
from orchestra.base.errors import InternalError
from orchestra.features.diagnosis.control.checks.extensions import ExtensionChecks
from orchestra.pb import apiregistration
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.simulation.cluster import builders
from tests.unit.objects.custom import samples as custom
from tests.webhook_servers import Servers, configuration, dead, deny, hang, hook, rule


@pytest.fixture
async def objects():
    clock = ManualClock()
    made = ObjectStore(MemoryStore(clock=clock), clock=clock)
    made.remote.transport = Servers(
        dead=dead, hangs=hang, denies=deny, odd=lambda request: ExtensionResponse(500)
    )
    await made.ensure_namespaces()
    await made.create(builders.service("hooks"))
    return made


async def test_dead_webhooks_are_found_without_a_write(objects):
    deployments = rule("deployments", "CREATE UPDATE", apiGroups=["apps"])
    hooks = hook("dead", deployments), hook("hangs", failurePolicy="Ignore"), hook("denies"), hook("odd")
    await objects.create(configuration("Validating", *hooks))
    revision = objects.store.revision
    blocking, slow = await ExtensionChecks(objects).problems()
    assert (blocking.is_fatal, slow.is_fatal, objects.store.revision) == (True, False, revision)
    assert "its Service default/hooks has no ready pod" in blocking.cause
    assert blocking.cause.endswith("It blocks these writes: create and update of deployments.apps")
    assert "`orchestra delete validatingwebhookconfiguration checks`" in slow.remedy
    assert all(request["dryRun"] for _, request in objects.remote.transport.calls)


async def test_a_webhook_that_fails_only_real_reviews_is_found_after_one(objects):
    await objects.create(configuration("Mutating", hook("odd", rule("services"))))
    with pytest.raises(InternalError):
        await objects.create(builders.service("web"))
    (fault,) = await ExtensionChecks(objects).problems()
    assert "gives no valid answer" in fault.cause


async def test_a_webhook_that_has_to_admit_its_own_pods_is_noticed(objects):
    others = {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["hooks"]}]}
    hooks = (
        hook("dead", rule("pods")),
        hook("well", rule("*")),
        hook("wise", rule("pods"), objectSelector=others),
    )
    await objects.create(configuration("Mutating", *hooks))
    locked, risky = await ExtensionChecks(objects).problems()
    assert locked.cause.endswith("No new pod of it can start, because it has to admit its own pods")
    assert (risky.is_fatal, "well.example.com" in risky.cause) == (False, True)


async def test_dead_conversions_and_api_services_are_found(objects):
    webhook = {"clientConfig": hook("dead")["clientConfig"], "conversionReviewVersions": ["v1"]}
    objects.kinds.add(custom.definition(conversion={"strategy": "Webhook", "webhook": webhook}))
    service = apiregistration.APIService(
        metadata={"name": "v1.a.example.com"},
        spec={"group": "a.example.com", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1},
    )
    service.spec.service.namespace, service.spec.service.name = "default", "hooks"
    service.CopyFrom(await objects.create(service))
    service.status.conditions.add(type="Available", status="False", reason="MissingEndpoints")
    await objects.update(service, subresource="status")
    conversion, aggregated = await ExtensionChecks(objects).problems()
    assert "`orchestra patch crd widgets.example.com --type merge" in conversion.remedy
    assert "`orchestra delete apiservice v1.a.example.com`" in aggregated.remedy
