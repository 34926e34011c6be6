"""A stored violation excuses only itself."""

import pytest

from orchestra.objects.copying import copy_of
from orchestra.objects.generic.validation import validate_status_update, validate_update
from orchestra.objects.validation.violations import VIOLATIONS_MAX
from tests.unit.objects.test_verdicts import stored


def deployment(spec: str):
    return stored("Deployment", f"spec: {{template: {{spec: {{{spec}}}}}}}")


def pod_level(cpu: int) -> str:
    return f"resources: {{requests: {{cpu: 2}}}}, containers: [{{resources: {{requests: {{cpu: {cpu}}}}}}}]"


@pytest.mark.parametrize(
    ("old", "worse"),
    [
        # The messages omit or shorten the value.
        (f"hostnameOverride: {'a' * 65}", f"hostnameOverride: {'a' * 66}"),
        (f"hostAliases: [{{ip: {'a' * 200}}}]", f"hostAliases: [{{ip: {'a' * 201}}}]"),
        # A stored violation must not end the validation early.
        (f"hostAliases: [{{ip: a}}], {pod_level(1)}", f"hostAliases: [{{ip: a}}], {pod_level(3)}"),
    ],
)
def test_a_mistake_cannot_get_worse(old: str, worse: str) -> None:
    assert validate_update(deployment(f"{old}, hostname: other"), deployment(old)) == []
    assert len(validate_update(deployment(worse), deployment(old))) == 1


def test_a_mistake_about_a_whole_part_does_not_freeze_it() -> None:
    old = deployment("containers: [{resources: {limits: {hugepages-2Mi: 2Mi}}}]")
    assert validate_update(deployment("containers: [{resources: {limits: {hugepages-2Mi: 4Mi}}}]"), old) == []


def test_a_full_list_of_violations_hides_no_new_one() -> None:
    old = deployment("")
    for _ in range(VIOLATIONS_MAX):
        old.spec.template.spec.hostAliases.add(ip="a")
    new = copy_of(old)
    new.metadata.labels["more"] = ""
    assert validate_update(new, old) == []
    new.spec.template.spec.dnsConfig.nameservers.append("b")
    assert validate_update(new, old)


def test_an_invalid_status_can_change_elsewhere() -> None:
    old = stored("Deployment")
    old.status.updatedReplicas = 1
    new = copy_of(old)
    new.status.observedGeneration = 1
    assert validate_status_update(new, old) == []
    new.status.updatedReplicas = 2
    assert [each.path for each in validate_status_update(new, old)] == ["status.updatedReplicas"]
