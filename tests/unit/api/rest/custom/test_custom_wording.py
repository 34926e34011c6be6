"""Verdicts and causes that programs compare. The expected ones are those of Kubernetes 1.34."""

import pytest

from tests.unit.api.rest.custom.test_custom_objects import Listener
from tests.unit.api.rest.custom.widgets import MERGE, NUMBER, TEXT, fields, good, path, widget, widgets

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
EITHER = {**fields(a=NUMBER, b=NUMBER), "oneOf": [{"required": ["a"]}, {"required": ["b"]}]}


def defining(*schemas, **more):
    versions = [
        {"name": f"v{at + 1}", "served": True, "storage": not at, "schema": {"openAPIV3Schema": each}, **more}
        for at, each in enumerate(schemas)
    ]
    names = {"plural": "gadgets", "kind": "Gadget"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": versions}
    return {"metadata": {"name": "gadgets.example.com"}, "spec": spec}


def causes(answer):
    assert answer.status == 422, answer.body
    return [each["field"] for each in answer.json["details"]["causes"]]


@pytest.mark.parametrize(
    ("sent", "field"),
    [
        (defining(fields(a={}), fields(a={})), "spec.validation.openAPIV3Schema.properties[a].type"),
        (defining(None), "spec.versions[0].schema.openAPIV3Schema"),
        (defining(fields(), fields(a={})), "spec.versions[1].schema.openAPIV3Schema.properties[a].type"),
        (
            defining(fields(), additionalPrinterColumns=[{"name": "A", "type": "date", "jsonPath": "a"}]),
            "spec.additionalPrinterColumns[0].JSONPath",
        ),
    ],
)
async def test_what_all_versions_share_is_named_once(rest, sent, field):
    assert causes(await rest.ask("POST", DEFINITIONS, sent)) == [field]


async def test_an_unknown_format_warns_once_and_stored_versions_are_never_empty(rest):
    caller, one = Listener(), f"{DEFINITIONS}/gadgets.example.com"
    await good(rest, "POST", DEFINITIONS, defining(fields(a={**TEXT, "format": "zip"})))
    await good(rest, "PATCH", one, {"spec": {"names": {"shortNames": ["g"]}}}, MERGE)
    assert caller.warnings == ['unrecognized format "zip"']
    emptied = await good(rest, "PATCH", f"{one}/status", {"status": {"storedVersions": []}}, MERGE)
    assert emptied["status"]["storedVersions"] == ["v1"]


async def test_causes_of_objects(rest):
    rest.objects.kinds.add(widgets(either=EITHER))
    refused = await rest.ask("POST", path(), widget(spec={"either": {"a": 1, "b": 1}}))
    assert causes(refused) == ["<nil>"]
    assert refused.json["message"].startswith('Widget.example.com "a" is invalid: <nil>: Invalid value: "": ')
    # One such object would fail each list of a client in Go.
    assert causes(await rest.ask("POST", path(), widget(spec={"size": 2**63}))) == ["spec.size"]
    await good(rest, "POST", path(), widget(spec={"size": 2**63 - 1}))
    moved = await rest.ask("PATCH", path("a"), {"apiVersion": "example.com/v1beta1"}, content_type=MERGE)
    assert causes(moved) == ["apiVersion"]


async def test_a_default_that_fails_one_of_has_no_field(rest):
    sent = defining(fields(either={**EITHER, "default": {"a": 1, "b": 1}}))
    assert causes(await rest.ask("POST", DEFINITIONS, sent)) == ["<nil>"]
