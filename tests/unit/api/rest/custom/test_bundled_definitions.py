"""The bundled kinds are served without CustomResourceDefinitions, and a user's own CRD takes precedence."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.bundled import bundled_crd, bundled_definitions
from orchestra.objects.codec import to_manifest
from orchestra.objects.network.gateways import GROUP
from tests.manual_clock import ManualClock
from tests.memory_store import MemoryStore
from tests.unit.api.rest.asking import Rest
from tests.unit.api.rest.custom.widgets import MERGE, good, names
from tests.unit.objects.custom.samples import manifest

DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
GRANTS = f"/apis/{GROUP}/v1/namespaces/default/referencegrants"
SPEC = {
    "from": [{"group": GROUP, "kind": "HTTPRoute", "namespace": "a"}],
    "to": [{"group": "", "kind": "Service"}],
}


def grant(name, **spec):
    return {"apiVersion": f"{GROUP}/v1", "kind": "ReferenceGrant", "metadata": {"name": name}, "spec": spec}


def own_definition(**more):
    """A user's own definition of ReferenceGrants, whose schema allows any field."""
    made = manifest(kind="ReferenceGrant", group=GROUP, **more)
    made["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved"}
    return made


def master(store):
    """A master that does not watch the definitions, and so learns of a change only when it catches up."""
    return Rest(ObjectStore(store, clock=ManualClock(), bundled_definitions=bundled_definitions()))


@pytest.fixture
async def rest():
    made = master(MemoryStore(clock=ManualClock()))
    await made.objects.ensure_namespaces()
    return made


async def test_a_new_cluster_serves_and_validates_the_kinds(rest):
    listed = await good(rest, "GET", f"/apis/{GROUP}/v1")
    assert {"gateways", "gateways/status", "httproutes"} <= {each["name"] for each in listed["resources"]}
    assert names(await good(rest, "GET", DEFINITIONS)) == []
    await good(rest, "POST", GRANTS, grant("valid", **SPEC))
    refused = await rest.ask("POST", GRANTS, grant("invalid", to=SPEC["to"]))
    assert [each["field"] for each in refused.json["details"]["causes"]] == ["spec.from"]


async def test_a_definition_takes_over_the_objects_at_once_on_every_master(rest):
    lagging = master(rest.objects.store)
    await good(lagging, "POST", GRANTS, grant("earlier", **SPEC))
    await good(rest, "POST", DEFINITIONS, own_definition())
    assert (await good(lagging, "POST", GRANTS, grant("later", **SPEC, extra=1)))["spec"]["extra"] == 1
    restarted = master(rest.objects.store)
    assert (await good(restarted, "GET", f"{GRANTS}/later"))["spec"]["extra"] == 1
    assert names(await good(restarted, "GET", GRANTS)) == ["earlier", "later"]
    assert names(await good(restarted, "GET", f"/apis/{GROUP}/v1/httproutes")) == []


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ("field", 'lacks the field spec.to, which "default/used" uses'),
        ("scope", "has another kind or scope"),
    ],
)
async def test_a_definition_that_would_damage_existing_objects_is_refused(rest, change, problem):
    definition = own_definition(scope="Cluster" if change == "scope" else "Namespaced")
    if change == "field":
        anything = {"x-kubernetes-preserve-unknown-fields": True}
        spec = {"type": "object", "properties": {"from": anything}}
        definition["spec"]["versions"][0]["schema"] = {
            "openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}
        }
    await good(rest, "POST", GRANTS, grant("used", **SPEC))
    assert problem in (await rest.ask("POST", DEFINITIONS, definition)).json["message"]
    assert (await good(rest, "GET", f"{GRANTS}/used"))["spec"] == SPEC
    await good(rest, "DELETE", f"{GRANTS}/used")
    await good(rest, "POST", DEFINITIONS, definition)


@pytest.mark.parametrize("scope", ["Namespaced", "Cluster"])
async def test_the_bundled_definition_returns_when_the_installed_one_is_gone(rest, scope):
    async def served():
        listed = await good(rest, "GET", f"/apis/{GROUP}/v1")
        [found] = [each for each in listed["resources"] if each["name"] == "referencegrants"]
        return found["namespaced"], found.get("shortNames")

    assert await served() == (True, ["refgrant"])
    await good(rest, "POST", DEFINITIONS, own_definition(scope=scope))
    assert await served() == (scope == "Namespaced", None)
    await good(rest, "DELETE", f"{DEFINITIONS}/referencegrants.{GROUP}")
    await good(
        rest, "PATCH", f"{DEFINITIONS}/referencegrants.{GROUP}", {"metadata": {"finalizers": []}}, MERGE
    )
    assert await served() == (True, ["refgrant"])
    await good(rest, "POST", GRANTS, grant("valid", **SPEC))


@pytest.mark.parametrize(("fields", "code"), [(["driver", "deletionPolicy"], 201), (["driver"], 403)])
async def test_the_fields_of_a_kind_without_a_spec_are_checked(rest, fields, code):
    group = "snapshot.storage.k8s.io"
    used = {"apiVersion": f"{group}/v1", "kind": "VolumeSnapshotClass", "metadata": {"name": "used"}}
    await good(
        rest,
        "POST",
        f"/apis/{group}/v1/volumesnapshotclasses",
        used | {"driver": "a", "deletionPolicy": "Delete"},
    )
    definition = manifest(kind="VolumeSnapshotClass", group=group, scope="Cluster")
    definition["metadata"] = own_definition()["metadata"] | {"name": f"volumesnapshotclasses.{group}"}
    definition["spec"]["names"]["plural"] = "volumesnapshotclasses"
    schema = {"type": "object", "properties": {name: {"type": "string"} for name in fields}}
    definition["spec"]["versions"][0]["schema"] = {"openAPIV3Schema": schema}
    assert (await rest.ask("POST", DEFINITIONS, definition)).status == code


@pytest.mark.parametrize("plural", [each.kind.plural for each in bundled_definitions()])
async def test_each_definition_is_a_valid_crd_without_cel(rest, plural):
    created = await good(rest, "POST", DEFINITIONS, to_manifest(bundled_crd(plural)))
    assert "x-kubernetes-validations" not in str(created)


async def test_the_checks_apply_only_until_a_crd_takes_over(rest):
    routes = f"/apis/{GROUP}/v1/namespaces/default/httproutes"
    route = grant("portless", rules=[{"backendRefs": [{"name": "web"}]}]) | {"kind": "HTTPRoute"}
    refused = await rest.ask("POST", routes, route)
    assert [each["field"] for each in refused.json["details"]["causes"]] == ["spec.rules[0].backendRefs[0]"]
    await good(rest, "POST", DEFINITIONS, to_manifest(bundled_crd("httproutes")))
    await good(rest, "POST", routes, route)
