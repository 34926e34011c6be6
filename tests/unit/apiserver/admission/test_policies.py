"""ValidatingAdmissionPolicies in the chain. Messages and codes are those of Kubernetes 1.34."""

import json
import random

import pytest

from orchestra.apiserver import ObjectStore, WriteOptions
from orchestra.apiserver.authors import EXEMPT, Author, writing_as
from orchestra.base.errors import Forbidden, InternalError, Invalid
from orchestra.objects.cel import AccessDecision
from orchestra.objects.codec import from_manifest
from orchestra.objects.expressions.type_checking import resources_to_check, type_check
from orchestra.objects.kinds import CONFIG_MAP, VALIDATING_ADMISSION_POLICY_BINDING
from orchestra.pb import core
from tests.unit.objects.custom.samples import custom, definition, version

DENIED = "ValidatingAdmissionPolicy 'p' with binding 'b' denied request: "
SIZE = {"type": "object", "properties": {"size": {"type": "integer"}}}
WIDGETS = definition(version(schema=SIZE), version("v2", SIZE))


def made(kind, name, **fields):
    header = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": {"name": name}}
    obj, problems = from_manifest(header | fields)
    assert not problems
    return obj


def rule(resource="configmaps", group="", **more):
    return {"apiGroups": [group], "apiVersions": ["v1"], "operations": ["*"], "resources": [resource]} | more


def policy(*validations, match=None, **spec):
    validations = [{"expression": each} if isinstance(each, str) else each for each in validations]
    spec = {"matchConstraints": match or {"resourceRules": [rule()]}, "validations": validations} | spec
    return made("ValidatingAdmissionPolicy", "p", spec=spec)


async def enforce(objects, stored, *actions, **spec):
    await objects.create(stored)
    spec = {"policyName": "p", "validationActions": list(actions or ["Deny"])} | spec
    await objects.create(made("ValidatingAdmissionPolicyBinding", "b", spec=spec))


def config(name="c", namespace="default", labels=None, **data):
    return core.ConfigMap(metadata={"name": name, "namespace": namespace, "labels": labels}, data=data)


async def verdict(objects, obj):
    """Why the policy denies a create, or "" if it does not."""
    try:
        await objects.create(obj, dry_run=True)
    except Invalid as error:
        return error.message.partition(" denied request: ")[2] or error.message
    return ""


async def test_a_denial_has_the_form_of_kubernetes_and_ends_with_its_binding(objects):
    await enforce(
        objects,
        policy("object.data.a == 'yes'", {"expression": "!has(object.data.b)", "reason": "Forbidden"}),
    )
    with pytest.raises(Invalid) as raised:
        await objects.create(config(a="no"))
    why = f"{DENIED}failed expression: object.data.a == 'yes'"
    assert (raised.value.message, str(*raised.value.violations)) == (
        f'configmaps "c" is forbidden: {why}',
        why,
    )
    with pytest.raises(Forbidden):
        await objects.guarded(()).create(config(a="yes", b=""))
    with writing_as(EXEMPT):
        await objects.create(config("failover", a="no"))
    await objects.delete(VALIDATING_ADMISSION_POLICY_BINDING, "", "b")
    await objects.create(config(a="no"))


async def test_a_policy_refuses_a_create_before_its_resource_version_does(objects):
    await enforce(objects, policy("object.data.a == 'yes'"))
    for value, error in (("no", Invalid), ("yes", InternalError)):
        sent = config(a=value)
        sent.metadata.resourceVersion = "7"
        with pytest.raises(error):
            await objects.create(sent, write_options=WriteOptions("me"))


ENDLESS = "object.data.all(a, object.data.all(b, object.data.all(c, object.data.all(d, a != ''))))"
MISSING = "expression 'object.x == 1' resulted in error: no such key: x"


def conditions(*texts):
    return [{"name": f"c{index}", "expression": text} for index, text in enumerate(texts)]


def variables(**texts):
    return [{"name": name, "expression": text} for name, text in texts.items()]


@pytest.mark.parametrize(
    ("stored", "said"),
    [
        (policy({"expression": "false", "message": "m", "messageExpression": "'for ' + request.name"}), "for c"),
        (policy({"expression": "false", "message": "m", "messageExpression": "string(object.x)"}), "m"),
        (policy({"expression": "false", "message": "m", "messageExpression": "'a\\nb'"}), "m"),
        (policy("oldObject == null && namespaceObject.metadata.name == 'default' && request.dryRun"), ""),
        (policy("object.x == 1"), MISSING),
        (policy("object.x == 1", failurePolicy="Ignore"), ""),
        (policy("false", matchConditions=conditions("object.x == 1")), MISSING),
        (policy("false", matchConditions=conditions("object.x == 1", "false")), ""),
        (policy("variables.b == 2", variables=variables(a="1", b="variables.a + 1", unused="object.x")), ""),
        (
            policy("variables.a == 1", variables=variables(a="object.x")),
            """expression 'variables.a == 1' resulted in error: composited variable "a" fails to evaluate: no such key: x""",
        ),
        (policy("object.data.all(a, object.data.all(b, object.data.all(c, a != '')))"), ""),
        (policy(ENDLESS), f"expression '{ENDLESS}' resulted in error: operation cancelled: actual cost limit exceeded"),
        (policy("false", match={"resourceRules": [rule(resourceNames=["other"])]}), ""),
        (policy("false", match={"resourceRules": [rule("*")], "excludeResourceRules": [rule()]}), ""),
        (policy("false", match={"resourceRules": [rule()], "objectSelector": {"matchLabels": {"a": "b"}}}), ""),
        (
            policy("true", paramKind={"apiVersion": "a.b/v1", "kind": "Gone"}),
            "failed to configure policy: failed to find resource referenced by paramKind: 'a.b/v1, Kind=Gone'",
        ),
    ],
)  # fmt: skip
async def test_verdicts(objects, stored, said):
    await enforce(objects, stored)
    assert await verdict(objects, config(**{f"k{index}": "" for index in range(25)})) == said


@pytest.mark.parametrize(
    ("stored", "said"),
    [
        (policy("object.x"), 'validations[0].expression: Invalid value: "object.x": must evaluate to bool but got dyn'),
        (policy("params.a == 1"), "compilation failed: ERROR: <input>:1:1: undeclared reference to 'params'"),
        (policy("true", variables=variables(a="variables.b", b="1")), "undefined field 'b'"),
        (policy("true", variables=variables(a="true"), matchConditions=conditions("variables.a")), "matchConditions[0]"),
        (policy({"expression": "true", "messageExpression": "authorizer.path('/').check('get').reason()"}), "'authorizer'"),
        (policy(auditAnnotations=[{"key": "k", "valueExpression": "1"}]), "one of [string null_type] but got int"),
        (policy(*["true" + " " * 90_000] * 3), "at most 262144 characters"),
    ],
)  # fmt: skip
async def test_a_policy_that_does_not_compile_is_refused(objects, stored, said):
    assert said in await verdict(objects, stored)


async def test_parameters_by_name_hold_at_once(objects):
    kind = {"apiVersion": "v1", "kind": "ConfigMap"}
    match = {"resourceRules": [rule(resourceNames=["c"])]}
    reference = {"name": "limits", "parameterNotFoundAction": "Deny"}
    await enforce(
        objects, policy("object.data.a == params.data.a", paramKind=kind, match=match), paramRef=reference
    )
    with pytest.raises(Invalid, match="failed to configure binding: no params found for policy binding"):
        await objects.create(config(a="1"))
    await objects.create(config("limits", a="1"))
    await objects.create(config(a="1"))
    await objects.update(config("limits", a="2"))
    with pytest.raises(Invalid, match="failed expression"):
        await objects.update(config(a="1", b="1"))
    await objects.delete(CONFIG_MAP, "default", "limits")


async def test_each_selected_custom_parameter_counts(objects):
    objects.kinds.add(WIDGETS)
    check = {
        "expression": "size(object.data) <= params.size",
        "messageExpression": "string(params.apiVersion)",
    }
    reference = {"selector": {}, "parameterNotFoundAction": "Allow"}
    kind = {"apiVersion": "example.com/v2", "kind": "Widget"}
    await enforce(objects, policy(check, paramKind=kind), paramRef=reference)
    assert not await verdict(objects, config(a="", b=""))
    for size in (1, 2):
        await objects.create(custom(WIDGETS.storage, f"w{size}", size=size))
    assert [await verdict(objects, each) for each in (config(a=""), config(a="", b=""))] == [
        "",
        "example.com/v2",
    ]


async def test_warnings_and_the_audit_log(objects):
    annotations = [
        {"key": "k", "valueExpression": "request.name"},
        {"key": "none", "valueExpression": "null"},
    ]
    await enforce(
        objects,
        policy("true", {"expression": "false", "message": "m"}, auditAnnotations=annotations),
        "Warn",
        "Audit",
    )
    warnings, noted = [], {}
    with writing_as(Author("ann", annotate=lambda key, value, quoted: noted.update({key: value}))):
        await objects.create(config(), write_options=WriteOptions(warn=warnings.append))
    assert warnings == ["Validation failed for ValidatingAdmissionPolicy 'p' with binding 'b': m"]
    assert json.loads(noted.pop("validation.policy.admission.k8s.io/validation_failure")) == [
        {
            "message": "m",
            "policy": "p",
            "binding": "b",
            "expressionIndex": 1,
            "validationActions": ["Warn", "Audit"],
        }
    ]
    assert noted == {"p/k": "c"}


async def test_the_authorizer_is_asked_once_about_the_author(store, clock):
    asked = []

    async def authorize(author, check):
        asked.append((check.verb, check.resource, check.namespace, check.name))
        return AccessDecision(author.name == "ann")

    objects = ObjectStore(store, clock=clock, rng=random.Random(1), authorize=authorize)
    await objects.ensure_namespaces()
    await enforce(objects, policy(*["authorizer.requestResource.check('approve').allowed()"] * 2))
    with writing_as(Author("ann")):
        await objects.create(config())
    assert asked == [("approve", "configmaps", "default", "c")]
    assert await verdict(objects.guarded(()), config("d"))


async def test_types_are_checked_against_built_in_and_custom_kinds(objects):
    objects.kinds.add(WIDGETS)

    def warnings(resource, group, *texts):
        spec = policy(*texts, match={"resourceRules": [rule(resource, group)]}).spec
        found = type_check(spec, *resources_to_check(spec, objects.kinds)).expressionWarnings
        return [(each.fieldRef, each.warning.partition("\n")[0]) for each in found]

    valid = "object.spec.template.spec.containers.all(c, c.resources.limits.cpu != '' && c.ports[0].containerPort > 1)"
    assert warnings("deployments", "apps", valid, "object.spec.replicas > '1'") == [
        (
            "spec.validations[1].expression",
            "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'",
        )
    ]
    assert warnings(
        "widgets", "example.com", "object.size > size(object.metadata.labels)", "object.color == 1"
    ) == [
        (
            "spec.validations[1].expression",
            "example.com/v1, Kind=Widget: ERROR: <input>:1:7: undefined field 'color'",
        )
    ]
    assert not warnings("*", "apps", "object.color == 1")
