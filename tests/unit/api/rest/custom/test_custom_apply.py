"""Server-side apply of custom objects. The expected fields are those of Kubernetes 1.34."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.layouts import DEDUCED
from orchestra.objects.ownership.values import changes, fields_of, merged, without
from tests.unit.api.rest.custom.widgets import APPLY, MERGE, SPEC, good, owners, path, widget, widgets

FIRST = {"ports": [{"port": 80}], "tags": ["a"], "args": ["x"], "env": {"a": "b"}, "free": {"m": {"k": 1}}}


@pytest.fixture
async def rest(rest):
    rest.objects.kinds.add(widgets())
    await apply(rest, "one", spec=FIRST, status=None)
    return rest


async def apply(rest, manager, part="", **content):
    return await good(rest, "PATCH", path(f"a{part}?fieldManager={manager}"), widget(**content), APPLY)


async def conflicts(rest, **spec):
    answer = await rest.ask("PATCH", path("a?fieldManager=x"), widget(spec=spec), content_type=APPLY)
    return [each["field"] for each in answer.json["details"]["causes"]]


async def test_managers_share_lists_and_maps_by_their_types(rest):
    second = {"ports": [{"port": 81}], "tags": ["b"], "env": {"c": "d"}, "free": {"m": {"j": 1}}}
    found = await apply(rest, "two", spec=second)
    assert owners(found)["one"]["f:spec"] == {
        "f:args": {},
        "f:env": {"f:a": {}},
        "f:free": {"f:m": {".": {}, "f:k": {}}},
        "f:ports": {'k:{"port":80,"protocol":"TCP"}': {".": {}, "f:port": {}}},
        "f:tags": {'v:"a"': {}},
    }
    assert (found["spec"]["tags"], found["spec"]["free"]) == (["a", "b"], {"m": {"j": 1, "k": 1}})
    assert set(await conflicts(rest, args=["y"], free={"m": 3})) == {".spec.args", ".spec.free.m"}
    left = (await apply(rest, "one"))["spec"]
    assert left == second | {"ports": [{"port": 81, "protocol": "TCP"}], "size": 1}


async def test_the_same_apply_writes_nothing(rest):
    found = await apply(rest, "one", spec=FIRST)
    assert await apply(rest, "one", spec=FIRST) == found


async def test_the_status_has_its_own_managers(rest):
    found = await apply(rest, "operator", "/status", status={"phase": "up"}, spec={"color": "red"})
    assert owners(found)["operator"] == {"f:status": {"f:phase": {}}}
    assert "color" not in found["spec"]
    assert (await apply(rest, "operator", "/status"))["status"] == {"seen": -1}


async def test_a_scale_takes_the_replicas_from_their_manager(rest):
    await apply(rest, "two", spec={"replicas": 1})
    await good(rest, "PATCH", path("a/scale?fieldManager=autoscaler"), {"spec": {"replicas": 3}}, MERGE)
    found = owners(await good(rest, "GET", path("a")))
    assert (found["autoscaler"], "two" in found) == ({"f:spec": {"f:replicas": {}}}, False)
    assert await conflicts(rest, replicas=1) == [".spec.replicas"]


async def test_the_owner_of_a_part_owns_a_map_that_becomes_atomic(rest):
    rest.objects.kinds.add(widgets(env={**SPEC["env"], "x-kubernetes-map-type": "atomic"}))
    assert await conflicts(rest, env={"c": "d"}) == [".spec.env"]


async def test_an_object_of_an_older_schema_can_be_repaired_by_an_apply(rest):
    rest.objects.kinds.add(widgets(env=SPEC["ports"], tags=SPEC["env"]))
    spec = {"env": [{"port": 1, "protocol": "UDP"}], "tags": {"a": "b"}}
    assert (await apply(rest, "one", spec=spec))["spec"] == spec | {"size": 1}


VALUES = st.recursive(
    st.none() | st.integers(0, 2) | st.just("x"),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from("ab"), inner),
    max_leaves=6,
)
OBJECTS = st.dictionaries(st.sampled_from("abc"), VALUES)


@settings(max_examples=100)
@given(OBJECTS, OBJECTS)
def test_values_without_a_schema_merge_whatever_their_types(live, applied):
    value, stated = merged(DEDUCED, live, applied), fields_of(DEDUCED, applied)
    assert not field_sets.difference(stated, fields_of(DEDUCED, value))
    assert not field_sets.difference(changes(DEDUCED, live, value).written, stated)
    assert (without(DEDUCED, value, stated) or {}) == {name: live[name] for name in live.keys() - applied}
