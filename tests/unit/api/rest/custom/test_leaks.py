"""Definitions, policies and webhooks that are replaced or deleted leave nothing in a master's memory.

A master freezes old objects, so reference counting alone has to free them. The tests turn the collector off.
"""

import gc
from collections.abc import Iterator

import pytest

from orchestra.apiserver.admission.configurations import ConfigurationSnapshot
from orchestra.apiserver.admission.webhooks.hooks import Hook
from orchestra.objects import kinds
from orchestra.objects.custom import CustomDefinition, CustomVersion
from orchestra.objects.schemas.nodes import SchemaNode
from orchestra.pb import apiextensions
from scripts.cost_fuzzer.extensions import EXTENSIONS, GROUP
from scripts.cost_fuzzer.items import MESSAGES
from scripts.cost_fuzzer.sending import Sent
from tests.unit.api.rest.custom.widgets import MERGE, good

KEPT = (
    CustomDefinition,
    CustomVersion,
    SchemaNode,
    kinds.AddedKind,
    apiextensions.CustomResourceDefinition,
    ConfigurationSnapshot,
    Hook,
)


@pytest.fixture
def without_collector() -> Iterator[None]:
    gc.collect()
    gc.disable()
    yield
    gc.enable()


def count_kept() -> int:
    return sum(type(each) in KEPT for each in gc.get_objects())


async def use_a_definition(rest, number: int) -> None:
    definition, obj = map(Sent, EXTENSIONS["custom:rule"](f"a{number}", 60))
    spec = definition.manifest["spec"]
    spec["versions"][0]["schema"]["openAPIV3Schema"]["description"] = f"Number {number}."
    await good(rest, "POST", definition.collection, definition.manifest)
    status = {"acceptedNames": spec["names"], "conditions": [{"type": "Established", "status": "True"}]}
    await good(rest, "PATCH", f"{definition.path}/status", {"status": status}, MERGE)
    await good(rest, "POST", obj.collection, obj.manifest)
    await good(rest, "PATCH", definition.path, {"spec": {"names": {"shortNames": ["a"]}}}, MERGE)
    await rest.objects.crd_cache.catch_up()
    await good(rest, "GET", f"/openapi/v3/apis/{GROUP}/v1")
    assert (await rest.ask("POST", obj.collection, obj.manifest)).status == 409
    await good(rest, "DELETE", obj.path)
    await good(rest, "DELETE", definition.path)
    await good(rest, "PATCH", definition.path, {"metadata": {"finalizers": None}}, MERGE)
    await rest.objects.crd_cache.catch_up()


async def use_admission(rest, number: int) -> None:
    policy, binding, reviewed = EXTENSIONS["policy:loops"](f"a{number}", 1)
    webhook = {**MESSAGES["ValidatingWebhook"](number), "rules": [MESSAGES["RuleWithOperations"](number)]}
    configuration = {**policy, "kind": "ValidatingWebhookConfiguration", "webhooks": [webhook]}
    del configuration["spec"]
    sent = [Sent(each) for each in (configuration, policy, binding, reviewed)]
    for each in sent:
        await good(rest, "POST", each.collection, each.manifest)
    for each in sent:
        await good(rest, "DELETE", each.path)


@pytest.mark.usefixtures("without_collector")
@pytest.mark.parametrize("use", [use_a_definition, use_admission])
async def test_what_is_deleted_is_freed(rest, use):
    await use(rest, 0)
    before = count_kept()
    for number in range(1, 4):
        await use(rest, number)
    assert count_kept() <= before
