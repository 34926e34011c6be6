"""The default FlowSchemas and priority levels, the condition Dangling, and the status of admission policies."""

import copy

import pytest

from orchestra.base.errors import Invalid
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.objects.kinds import FLOW_SCHEMA, PRIORITY_LEVEL_CONFIGURATION, VALIDATING_ADMISSION_POLICY
from orchestra.objects.policies.flow_defaults import (
    AUTO_UPDATE,
    DEFAULT_FLOW_SCHEMAS,
    DEFAULT_PRIORITY_LEVELS,
)
from tests.unit.apiserver.admission.test_policies import policy


@pytest.fixture
def settings():
    return ControllerSettings(default_objects=True)


async def schemas(world):
    await world.settle()
    return {each.metadata.name: each for each in (await world.objects.list(FLOW_SCHEMA)).items}


async def test_the_defaults_come_back_unless_a_user_owns_them(world):
    found = await schemas(world)
    assert {name: each.status.conditions[0].reason for name, each in found.items()} == dict.fromkeys(
        DEFAULT_FLOW_SCHEMAS, "Found"
    )
    changed = {name: copy.deepcopy(found[name]) for name in ("probes", "system-nodes", "catch-all")}
    for each in changed.values():
        each.spec.matchingPrecedence = 7
    changed["probes"].metadata.annotations[AUTO_UPDATE] = "false"
    await world.objects.update(changed["probes"])
    await world.objects.update(changed["system-nodes"])
    with pytest.raises(Invalid, match="spec of 'catch-all' must equal the fixed value"):
        await world.objects.update(changed["catch-all"])
    await world.objects.delete(FLOW_SCHEMA, "", "exempt")
    await world.objects.delete(PRIORITY_LEVEL_CONFIGURATION, "", "system")
    found = await schemas(world)
    assert [found[name].spec.matchingPrecedence for name in ("probes", "system-nodes", "exempt")] == [
        7,
        500,
        1,
    ]
    assert len((await world.objects.list(PRIORITY_LEVEL_CONFIGURATION)).items) == len(DEFAULT_PRIORITY_LEVELS)


async def test_a_schema_dangles_while_its_level_is_missing(world):
    schema, level, former = map(
        copy.deepcopy,
        (DEFAULT_FLOW_SCHEMAS["probes"], DEFAULT_PRIORITY_LEVELS["system"], DEFAULT_FLOW_SCHEMAS["probes"]),
    )
    schema.metadata.name = schema.spec.priorityLevelConfiguration.name = level.metadata.name = "own"
    schema.metadata.ClearField("annotations")
    level.metadata.ClearField("annotations")
    former.metadata.name = "of-another-release"
    for obj, status in ((schema, "True"), (former, "True"), (level, "False")):
        await world.objects.create(obj)
        found = await schemas(world)
        assert [(each.type, each.status) for each in found["own"].status.conditions] == [("Dangling", status)]
    assert former.metadata.name not in found


async def test_each_generation_of_a_policy_is_type_checked(world):
    stored = await world.objects.create(policy("object.dta.a == 'b'"))
    for generation, warnings in ((1, 1), (2, 0)):
        await world.settle()
        stored = copy.deepcopy(await world.objects.get(VALIDATING_ADMISSION_POLICY, "", "p"))
        assert stored.status.HasField("typeChecking")
        assert (stored.status.observedGeneration, len(stored.status.typeChecking.expressionWarnings)) == (
            generation,
            warnings,
        )
        stored.spec.validations[0].expression = "object.data.a == 'b'"
        await world.objects.update(stored)
