"""A pod gets the zone and the region of its node."""

import pytest

from orchestra.objects.kinds import POD
from orchestra.pb import core
from tests.unit.api.rest.asking import Rest
from tests.unit.store import samples

ZONE = "topology.kubernetes.io/zone"
REGION = "topology.kubernetes.io/region"
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": True}


@pytest.mark.parametrize("is_bound_later", [False, True])
@pytest.mark.parametrize(
    ("node", "owners", "expected"),
    [
        ("n1", [], {ZONE: "a", REGION: "eu"}),
        ("n1", [OWNER], {ZONE: "own", REGION: "eu"}),
        ("absent", [], {ZONE: "own"}),
    ],
)
async def test_labels(objects, is_bound_later, node, owners, expected):
    await objects.create(
        core.Node(metadata={"name": "n1", "labels": {ZONE: "a", REGION: "eu", "disk": "ssd"}})
    )
    metadata = {"name": "p", "namespace": "default", "labels": {ZONE: "own"}, "ownerReferences": owners}
    pod = core.Pod(metadata=metadata, spec=samples.pod("p").spec)
    pod.spec.nodeName = "" if is_bound_later else node
    uid = (await objects.create(pod)).metadata.uid
    if is_bound_later:
        await objects.bind("default", "p", uid, node)
    assert (await objects.get(POD, "default", "p")).metadata.labels == expected


async def test_a_binding_adds_its_valid_labels_but_cannot_choose_the_zone(objects):
    await objects.create(core.Node(metadata={"name": "n1", "labels": {ZONE: "a"}}))
    await objects.create(samples.pod("p"))
    for rack, code in (("not valid", 422), ("7", 201)):
        binding = {"metadata": {"name": "p", "labels": {"rack": rack, ZONE: "b"}}, "target": {"name": "n1"}}
        answer = await Rest(objects).ask("POST", "/api/v1/namespaces/default/pods/p/binding", binding)
        assert answer.status == code
    labels = (await objects.get(POD, "default", "p")).metadata.labels
    assert (labels["rack"], labels[ZONE]) == ("7", "a")
