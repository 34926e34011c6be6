"""MutatingAdmissionPolicies give the objects and the errors that kube-apiserver gives."""

from pathlib import Path

import pytest
import yaml

from orchestra.pb import core
from tests.unit.api.rest.custom.widgets import MERGE, good

DATA = yaml.safe_load((Path(__file__).parents[3] / "testdata/mutating_policies.yaml").read_text("utf-8"))
API_VERSION = "admissionregistration.k8s.io/v1"
POLICIES = f"/apis/{API_VERSION}/mutatingadmissionpolicies"
BINDINGS = f"/apis/{API_VERSION}/mutatingadmissionpolicybindings"
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
WIDGETS = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "widgets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": DATA["widget"]}}
        ],
    },
}
PARAMETERS = [
    {"metadata": {"name": name, "labels": {"parameter": "yes"}}, "data": {name: "yes"}}
    for name in ("one", "two")
]


def mutation(expression):
    if "JSONPatch" in expression:
        return {"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}
    return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}}


def policy_of(case, name):
    rule = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]}
    spec = {
        "matchConstraints": {"resourceRules": [rule], "objectSelector": {"matchLabels": {"policy": name}}},
        "mutations": list(map(mutation, case["mutations"])),
        "reinvocationPolicy": "Never",
    }
    return {"metadata": {"name": name}, "spec": spec | case.get("spec", {})}


def binding_of(case, name):
    return {"metadata": {"name": name}, "spec": {"policyName": name, **case.get("binding", {})}}


def create_of(case, name):
    """Returns the URL and the body of the create that the policy matches."""
    obj = DATA["objects"][case["object"]] | {"metadata": {"name": name, "labels": {"policy": name}}}
    root = "api" if obj["apiVersion"] == "v1" else "apis"
    return f"/{root}/{obj['apiVersion']}/namespaces/default/{case['object']}?fieldManager=test", obj


def at(value, pointer):
    for step in pointer.split("/")[1:]:
        value = value[int(step)] if isinstance(value, list) else value.get(step.replace("~1", "/"))
    return value


def check(case, status, body):
    if "gives" in case:
        assert status == 201, body
        assert {pointer: at(body, pointer) for pointer in case["gives"]} == case["gives"]
    else:
        code, message = case.get("denied") or (422, case["refused"])
        assert status == code, body
        assert message in body["message"]


@pytest.mark.parametrize("name", DATA["cases"])
async def test_result(rest, name):
    case = DATA["cases"][name]
    if case.get("object") == "widgets":
        await good(rest, "POST", DEFINITIONS, WIDGETS)
        names = WIDGETS["spec"]["names"]
        status = {"acceptedNames": names, "conditions": [{"type": "Established", "status": "True"}]}
        await good(rest, "PATCH", f"{DEFINITIONS}/widgets.example.com/status", {"status": status}, MERGE)
    await rest.objects.create(core.ServiceAccount(metadata={"name": "default", "namespace": "default"}))
    for parameter in PARAMETERS:
        await good(rest, "POST", "/api/v1/namespaces/default/configmaps", parameter)
    answer = await rest.ask("POST", POLICIES, policy_of(case, "p"))
    if "refused" not in case:
        assert answer.status == 201, answer.json
        await good(rest, "POST", BINDINGS, binding_of(case, "p"))
        answer = await rest.ask("POST", *create_of(case, "p"))
    check(case, answer.status, answer.json)


async def test_a_denial_lists_every_failure(rest):
    case = {"object": "jobs", "mutations": ["Object{a: object.a}", "Object{b: object.b}"]}
    await good(rest, "POST", POLICIES, policy_of(case, "p"))
    await good(rest, "POST", BINDINGS, binding_of(case, "p"))
    messages = [
        f"policy 'p' with binding 'p' denied request: expression 'Object{{{key}: object.{key}}}' "
        f"resulted in error: no such key: {key}"
        for key in "ab"
    ]
    status = (await rest.ask("POST", *create_of(case, "p"))).json
    assert (status["code"], status["reason"], status["message"]) == (403, "Invalid", messages[0])
    causes = [{"message": each} for each in messages]
    assert status["details"] == {"name": "p", "group": "batch", "kind": "jobs", "causes": causes}


async def test_the_policy_of_the_manual(rest):
    manual = (Path(__file__).parents[4] / "docs/how-to/admission-policies.md").read_text("utf-8")
    _, example, further_mutation = (block.partition("```")[0] for block in manual.split("```yaml")[1:])
    policy, binding = yaml.safe_load_all(example)
    policy["spec"]["mutations"] += yaml.safe_load(further_mutation)
    await good(rest, "POST", POLICIES, policy)
    await good(rest, "POST", BINDINGS, binding)
    url, job = create_of({"object": "jobs"}, "j")
    job["metadata"]["labels"] = {"backup": "yes"}
    spec = (await rest.ask("POST", url, job)).json["spec"]["template"]["spec"]
    assert spec["volumes"][1]["nfs"]["path"] == spec["containers"][0]["volumeMounts"][1]["mountPath"]
    assert spec["nodeSelector"] == {"disk": "large"}
