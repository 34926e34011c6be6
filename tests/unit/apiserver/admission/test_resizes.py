"""Pod-level resources in admission, and resizes that the pod's node cannot carry out."""

import pytest

from orchestra.apiserver import ObjectStore
from orchestra.base.errors import Forbidden
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import NODE
from orchestra.objects.nodes.declared_features import DECLARED_FEATURES
from orchestra.pb import core
from tests.unit.store.samples import pod


async def bound_pod(objects: ObjectStore, features: tuple[str, ...]) -> core.Pod:
    def register(node: core.Node) -> bool:
        node.status.declaredFeatures.extend(features)
        node.status.allocatable["cpu"].string = "4"
        return True

    await objects.create(core.Node(metadata={"name": "n1"}))
    await objects.mutate(NODE, "", "n1", register, subresource="status")
    made = pod("a")
    made.spec.nodeName = "n1"
    made.spec.resources.requests["cpu"].string = "2"
    made.spec.initContainers.add(name="first", image="i").resources.requests["cpu"].string = "1"
    return copy_of(await objects.create(made))


@pytest.mark.parametrize("part", ["PodLevelResourcesVerticalScaling", "InitContainers"])
async def test_an_old_agent_gets_no_resize_that_it_does_not_know(objects: ObjectStore, part: str) -> None:
    made = await bound_pod(objects, features=())
    made.spec.containers[0].resources.requests["cpu"].string = "1"
    made = copy_of(await objects.update(made, subresource="resize"))
    owner = made.spec.initContainers[0] if part == "InitContainers" else made.spec
    owner.resources.requests["cpu"].string = "1500m"
    with pytest.raises(Forbidden, match=f'{part} which are not available on node "n1"'):
        await objects.update(made, subresource="resize")


async def test_a_resize_beyond_the_node_is_refused(objects: ObjectStore) -> None:
    made = await bound_pod(objects, DECLARED_FEATURES)
    made.spec.resources.requests["cpu"].string = "4"
    made = copy_of(await objects.update(made, subresource="resize"))
    made.spec.resources.requests["cpu"].string = "5"
    with pytest.raises(Forbidden, match=r"cpu, requested: 5000, allocatable: 4000$") as refused:
        await objects.update(made, subresource="resize")
    assert [each.reason for each in refused.value.violations] == ["NodeCapacity"]


async def test_pod_level_defaults_include_those_of_a_limit_range(objects: ObjectStore) -> None:
    limits = core.LimitRange(metadata={"namespace": "default", "name": "l"})
    limits.spec.limits.add(type="Container").defaultRequest["cpu"].string = "100m"
    await objects.create(limits)
    made = pod("a")
    made.spec.resources.limits["cpu"].string = "2"
    assert (await objects.create(made)).spec.resources.requests["cpu"].string == "100m"
