"""sig-storage: what a pod reads of itself in files, by a downwardAPI volume and projected."""

from typing import Any

import pytest

from orchestra.objects.kinds import NODE, POD
from tests.conformance.place import Manifest, Place, is_over, pod, shell
from tests.conformance.volumes import AT, LOOK, mount

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("storage")]

RESOURCES = {"requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "64Mi"}}


def each(behaviour: str) -> Any:
    """The same behaviour of both volumes, named as in the list."""
    names = {False: f"Downward API volume: {behaviour}", True: f"Projected downwardAPI {behaviour}"}
    return pytest.mark.parametrize("projected", [pytest.param(key, id=name) for key, name in names.items()])


def teller(
    item: Manifest, projected: bool, script: str = "cat it", mode: int | None = None, **fields: Any
) -> Manifest:
    """A pod that runs a script beside one file, `it`, of what the item says. fields: the container's."""
    inner: Manifest = {"items": [{"path": "it", **item}]}
    source = {"sources": [{"downwardAPI": inner}]} if projected else inner
    if mode is not None:
        source["defaultMode"] = mode
    volume = {"name": "v", "projected" if projected else "downwardAPI": source}
    program = shell(f"{LOOK}cd {AT}; {script}", volumeMounts=[mount("v", AT)], **fields)
    return pod("p", program, restartPolicy="Never", volumes=[volume])


def resource(name: str, divisor: str = "1") -> Manifest:
    return {"resourceFieldRef": {"containerName": "c", "resource": name, "divisor": divisor}}


def field(path: str) -> Manifest:
    return {"fieldRef": {"fieldPath": path}}


@each("cpu limit")
async def test_cpu_limit(place: Place, projected: bool) -> None:
    manifest = teller(resource("limits.cpu", "1m"), projected, resources=RESOURCES)
    assert await place.output(manifest) == "1250"


@each("cpu request")
async def test_cpu_request(place: Place, projected: bool) -> None:
    manifest = teller(resource("requests.cpu", "1m"), projected, resources=RESOURCES)
    assert await place.output(manifest) == "250"


@each("memory limit")
async def test_memory_limit(place: Place, projected: bool) -> None:
    manifest = teller(resource("limits.memory"), projected, resources=RESOURCES)
    assert await place.output(manifest) == str(64 << 20)


@each("memory request")
async def test_memory_request(place: Place, projected: bool) -> None:
    manifest = teller(resource("requests.memory", "1Mi"), projected, resources=RESOURCES)
    assert await place.output(manifest) == "32"


async def allocatable(place: Place, name: str) -> str:
    node = await place.client.get(NODE, "", (await place.get(POD, "p")).spec.nodeName)
    found: str = node.status.allocatable[name].string
    return found


@each("default cpu limit")
async def test_default_cpu_limit(place: Place, projected: bool) -> None:
    said = await place.output(teller(resource("limits.cpu"), projected))
    assert said == await allocatable(place, "cpu") != ""


@each("default memory limit")
async def test_default_memory_limit(place: Place, projected: bool) -> None:
    said = await place.output(teller(resource("limits.memory", "1Gi"), projected))
    assert f"{said}Gi" == await allocatable(place, "memory")


@each("pod name")
async def test_pod_name(place: Place, projected: bool) -> None:
    assert await place.output(teller(field("metadata.name"), projected)) == "p"


@each("DefaultMode")
async def test_default_mode(place: Place, projected: bool) -> None:
    manifest = teller(field("metadata.name"), projected, "look it", mode=0o400)
    assert await place.output(manifest) == "400 0 p \n"


@each("item mode")
async def test_item_mode(place: Place, projected: bool) -> None:
    manifest = teller({**field("metadata.name"), "mode": 0o400}, projected, "look it")
    assert await place.output(manifest) == "400 0 p \n"


async def follows(place: Place, which: str, projected: bool) -> None:
    script = "cat it; echo; until grep -q bar it; do sleep 0.02; done; cat it"
    manifest = teller(field(f"metadata.{which}"), projected, script)
    manifest["metadata"][which] = {"builder": "foo", "app": "p"}
    await place.create(manifest)
    assert await place.log_until("p", "foo") == 'app="p"\nbuilder="foo"\n'
    await place.patch(POD, "p", {"metadata": {which: {"builder": "bar"}}})
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"
    assert (await place.log("p")).endswith('app="p"\nbuilder="bar"')


@each("annotations updated")
async def test_annotations_updated(place: Place, projected: bool) -> None:
    await follows(place, "annotations", projected)


@each("labels updated")
async def test_labels_updated(place: Place, projected: bool) -> None:
    await follows(place, "labels", projected)
