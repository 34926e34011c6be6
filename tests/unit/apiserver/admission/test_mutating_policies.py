"""MutatingAdmissionPolicies in the chain. What single mutations do is in testdata/mutating_policies.yaml."""

import pytest

from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import Forbidden, Invalid
from orchestra.objects.kinds import CONFIG_MAP, MUTATING_ADMISSION_POLICY_BINDING, POD
from orchestra.pb import core
from tests.unit.api.rest.test_mutating_policies import mutation
from tests.unit.apiserver.admission.test_policies import config, enforce, made, policy, rule


async def mutate(objects, *expressions, name="m", rules=None, **spec):
    spec = {
        "matchConstraints": {"resourceRules": rules or [rule()]},
        "mutations": list(map(mutation, expressions)),
        "reinvocationPolicy": "Never",
    } | spec
    await objects.create(made("MutatingAdmissionPolicy", name, spec=spec))
    await objects.create(made("MutatingAdmissionPolicyBinding", name, spec={"policyName": name}))


def appending(letter):
    return f"Object{{data: {{'trace': object.data.trace + '{letter}'}}}}"


def pod(name="web", **spec):
    containers = [{"name": "app", "image": "app"}]
    return core.Pod(metadata={"name": name, "namespace": "default"}, spec={"containers": containers, **spec})


async def test_policies_run_by_name_and_before_validating_ones(objects):
    await mutate(objects, appending("b"), name="b")
    await mutate(objects, appending("a"), name="a", reinvocationPolicy="IfNeeded")
    await enforce(objects, policy("object.data.trace == 'aba'"))
    assert (await objects.create(config(trace=""), dry_run=True)).data["trace"] == "aba"
    stored = await objects.create(config(trace=""))
    assert stored.data["trace"] == "aba"
    with pytest.raises(Invalid):
        await objects.update(config(trace="x"))


async def test_a_broken_policy_spares_deletes_recovery_writes_and_itself(objects):
    await objects.create(config("old"))
    await mutate(objects, "Object{a: object.absent}", rules=[rule("*/*", "*")])
    with pytest.raises(Forbidden, match="policy 'm' with binding 'm' denied request") as denied:
        await objects.create(config())
    assert denied.value.is_from_review
    await objects.delete(CONFIG_MAP, "default", "old")
    with writing_as(EXEMPT):
        await objects.create(config("failover"))
    await mutate(objects, "Object{}", name="another")
    await objects.delete(MUTATING_ADMISSION_POLICY_BINDING, "", "m")
    await objects.create(config())


async def test_every_pod_of_a_series_is_mutated(objects):
    label = "Object{metadata: Object.metadata{labels: {'mutated': 'yes'}}}"
    await mutate(objects, label, rules=[rule("pods")])
    template = pod(name="")
    template.metadata.generateName = "web-"
    series = objects.series(template)
    assert [(await series.create()).metadata.labels["mutated"] for _ in range(3)] == ["yes"] * 3


async def test_subresources_are_mutated_in_their_own_type(objects):
    await mutate(objects, "Object{status: Object.status{message: 'seen'}}", rules=[rule("pods/status")])
    note = "Object{metadata: Object.metadata{annotations: {'kind': object.kind}}}"
    await mutate(objects, note, name="bindings", rules=[rule("pods/binding")])
    uid = (await objects.create(pod())).metadata.uid
    await objects.bind("default", "web", uid, "n1")
    await objects.report_status("default", "web", uid, lambda _: core.PodStatus(phase="Running"))
    stored = await objects.get(POD, "default", "web")
    assert (stored.metadata.annotations["kind"], stored.status.message) == ("Binding", "seen")


async def test_a_policy_cannot_move_an_object(objects):
    await mutate(objects, "Object{metadata: Object.metadata{namespace: 'kube-system'}}")
    with pytest.raises(Forbidden, match="it changes the object's namespace"):
        await objects.create(config())


async def test_a_large_patch_is_applied_and_a_huge_one_is_refused(objects):
    await mutate(
        objects,
        "Object{data: lists.range(int(object.data.n)).transformMapEntry(i, _, {string(i): object.data.text})}",
    )
    assert len((await objects.create(config(n="50", text="x" * 10_000))).data) == 52
    with pytest.raises(Forbidden, match="the patch is too large"):
        await objects.create(config("huge", n="5000", text="x" * 10_000))


async def test_a_cheap_expression_cannot_multiply_a_value_without_bound(objects):
    doubled = "[[1]]" + ".map(x, dyn([x, x]))" * 24
    await mutate(objects, f"[JSONPatch{{op: 'add', path: '/data', value: {doubled}}}]")
    with pytest.raises(Forbidden, match="the patch is too large"):
        await objects.create(config())
