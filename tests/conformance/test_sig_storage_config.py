"""sig-storage: ConfigMaps and Secrets as volumes, by themselves and projected."""

import asyncio
from typing import Any

import pytest

from orchestra.objects.kinds import EVENT, POD
from tests.conformance.place import (
    SLEEP,
    Place,
    container,
    is_over,
    is_running,
    message,
    pod,
    shell,
    workload_manifest,
)
from tests.conformance.volumes import (
    AT,
    OF_CONFIG_MAP,
    OF_SECRET,
    PROJECTED_CONFIG_MAP,
    PROJECTED_SECRET,
    Flavour,
    config_map,
    each,
    mount,
    reader,
    secret,
)
from tests.needs import needs_root

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("storage")]

NON_ROOT = {"runAsUser": 1000}
GROUP = {"runAsUser": 1000, "fsGroup": 1001}


@each(
    "ConfigMap in volume", "Secret in volume", "Projected configMap in volume", "Projected secret in volume"
)
async def test_in_volume(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    assert await place.output(reader("look it/data", flavour.volume("it", "it"))) == "644 0 value-1 \n"


@each(
    "ConfigMap defaultMode",
    "Secret defaultMode",
    "Projected configMap defaultMode",
    "Projected secret defaultMode",
)
async def test_default_mode(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    assert await place.output(reader("look it/data", flavour.volume("it", "it", 0o400))) == "400 0 value-1 \n"


@each(
    "ConfigMap with mappings", "Secret mappings", "Projected configMap mappings", "Projected secret mappings"
)
async def test_mappings(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", one="value-1", two="value-2"))
    volume = flavour.volume("it", "it", items=[{"key": "two", "path": "path/to/second"}])
    assert await place.output(reader("ls it; look it/path/to/second", volume)) == "path\n644 0 value-2 \n"


@each(
    "ConfigMap mappings and item mode",
    "Secret mappings and item mode",
    "Projected configMap mappings and item mode",
    "Projected secret mappings and item mode",
)
async def test_mappings_and_item_mode(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", one="value-1", two="value-2"))
    items = [{"key": "one", "path": "one", "mode": 0o400}, {"key": "two", "path": "in/two"}]
    volume = flavour.volume("it", "it", items=items)
    assert await place.output(reader("look it/one it/in/two", volume)) == "400 0 value-1 644 0 value-2 \n"


@each(
    "ConfigMap multiple volumes in a pod",
    "Secret multiple volumes",
    "Projected configMap multiple volumes",
    "Projected secret multiple volumes",
)
async def test_multiple_volumes(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    volumes = [flavour.volume(name, "it") for name in ("first", "second")]
    assert await place.output(reader("cat first/data second/data", *volumes)) == "value-1value-1"


@each("ConfigMap as non-root", "Projected configMap as non-root")
@needs_root
async def test_as_non_root(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    manifest = reader("id -u; look it/data", flavour.volume("it", "it"), securityContext=NON_ROOT)
    assert await place.output(manifest) == "1000\n644 0 value-1 \n"


@each(
    "Secret non-root with defaultMode and fsGroup", "Projected secret non-root with defaultMode and fsGroup"
)
@needs_root
async def test_non_root_with_default_mode_and_group(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    manifest = reader("id -u; look it/data", flavour.volume("it", "it", 0o440), securityContext=GROUP)
    assert await place.output(manifest) == "1000\n440 1001 value-1 \n"


@each("ConfigMap mappings as non-root", "Projected configMap mappings as non-root")
@needs_root
async def test_mappings_as_non_root(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", one="value-1", two="value-2"))
    volume = flavour.volume("it", "it", items=[{"key": "two", "path": "path/to/second"}])
    manifest = reader("id -u; look it/path/to/second", volume, securityContext=NON_ROOT)
    assert await place.output(manifest) == "1000\n644 0 value-2 \n"


@each("ConfigMap updates reflected", "Projected configMap updates reflected")
async def test_updates_reflected(place: Place, flavour: Flavour) -> None:
    await place.create(flavour.make("it", data="value-1"))
    script = "cat it/data; echo; until grep -q value-2 it/data; do sleep 0.02; done; cat it/data"
    await place.create(reader(script, flavour.volume("it", "it")))
    await place.log_until("p", "value-1")
    await place.patch(flavour.kind, "it", {"data": {"data": "value-2"}})
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"
    assert await place.log("p") == "value-1\nvalue-2"


@each(
    "ConfigMap optional updates",
    "Secret optional updates",
    "Projected configMap optional updates",
    "Projected secret optional updates",
)
async def test_optional_updates(place: Place, flavour: Flavour) -> None:
    await place.create_all(flavour.make("deleted", data="there"), flavour.make("updated", data="old"))
    names = ("deleted", "updated", "created")
    script = (
        "ls deleted updated created | tr '\\n' ' '; echo; "
        'until [ ! -e deleted/data -a "$(cat updated/data)" = new -a -e created/data ]; do sleep 0.02; done; '
        "cat created/data"
    )
    await place.create(reader(script, *(flavour.volume(name, name, optional=True) for name in names)))
    before = await place.log_until("p", "\n")
    assert before == "created: deleted: data updated: data \n" or "data" in before
    await asyncio.gather(
        place.delete(flavour.kind, "deleted"),
        place.client.update(place.message(flavour.make("updated", data="new"))),
        place.create(flavour.make("created", data="made")),
    )
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"
    assert (await place.log("p")).endswith("made")


async def test_binary_data(place: Place) -> None:
    """ConfigMap binary data"""
    await place.create({**config_map("it", text="value-1"), "binaryData": {"dump.bin": "3q2+7wA="}})
    script = "cat it/text; od -An -tx1 it/dump.bin"
    assert await place.output(reader(script, OF_CONFIG_MAP.volume("it", "it"))) == "value-1 de ad be ef 00\n"


async def test_secret_of_the_same_name_in_another_namespace(place: Place) -> None:
    """Secret of the same name in another namespace"""
    other = message({"apiVersion": "v1", "kind": "Namespace", "metadata": {"generateName": "other-"}})
    namespace = (await place.client.create(other)).metadata.name
    theirs = message(secret("it", data="theirs"))
    theirs.metadata.namespace = namespace
    await asyncio.gather(place.client.create(theirs), place.create(secret("it", data="mine")))
    assert await place.output(reader("cat it/data", OF_SECRET.volume("it", "it"))) == "mine"
    await place.client.delete("namespaces", "", namespace)


async def test_projected_combined(place: Place) -> None:
    """Projected combined"""
    await place.create_all(config_map("c", colour="blue"), secret("s", word="hush"))
    field = {"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}
    sources = [
        PROJECTED_CONFIG_MAP.source("c"),
        PROJECTED_SECRET.source("s"),
        {"downwardAPI": {"items": [field]}},
    ]
    volume = {"name": "all", "projected": {"sources": sources}}
    assert await place.output(reader("cat all/colour all/word all/name", volume)) == "bluehushp"


async def test_secret_and_config_map_volumes_do_not_conflict(place: Place) -> None:
    """Secret and ConfigMap volumes do not conflict"""
    await place.create_all(config_map("same", data="open"), secret("same", data="hidden"))
    volumes = [OF_CONFIG_MAP.volume("open", "same"), OF_SECRET.volume("hidden", "same")]
    assert await place.output(reader("cat open/data hidden/data", *volumes)) == "openhidden"


async def test_no_race_with_50_config_map_volumes(place: Place) -> None:
    """no race with 50 ConfigMap volumes"""
    names = [f"racey-{number}" for number in range(50)]
    await place.create_all(*(config_map(name, data=name) for name in names))
    mounts = [mount(name, f"{AT}/{name}") for name in names]
    replicas = workload_manifest(
        "ReplicationController", "wrapped", 5, container(*SLEEP, volumeMounts=mounts)
    )
    replicas["spec"]["template"]["spec"]["volumes"] = [OF_CONFIG_MAP.volume(name, name) for name in names]
    await place.create(replicas)
    assert len(await place.ready_pods("wrapped", 5)) == 5


# -- subPath -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "flavour",
    [
        pytest.param(OF_CONFIG_MAP, id="subPath with configMap"),
        pytest.param(OF_SECRET, id="subPath with secret"),
        pytest.param(PROJECTED_CONFIG_MAP, id="subPath with projected"),
    ],
)
async def test_sub_path(place: Place, flavour: Flavour) -> None:
    """A mounted part of the volume has its content, and keeps it when the volume goes on."""
    await place.create(flavour.make("it", data="value-1"))
    mounts = [mount("v", AT), mount("v", f"{AT}-part", subPath="data")]
    script = (
        f"cat {AT}-part; echo; while cmp -s {AT}-part {AT}/data; do sleep 0.02; done; cat {AT}-part {AT}/data"
    )
    program = shell(script, volumeMounts=mounts)
    await place.create(pod("p", program, restartPolicy="Never", volumes=[flavour.volume("v", "it")]))
    await place.log_until("p", "value-1")
    await place.client.update(place.message(flavour.make("it", data="value-2")))
    assert (await place.until(POD, "p", is_over)).status.phase == "Succeeded"
    assert await place.log("p") == "value-1\nvalue-1value-2"


async def test_sub_path_with_downward_api(place: Place) -> None:
    """subPath with downwardAPI"""
    item = {"path": "in/note", "fieldRef": {"fieldPath": "metadata.annotations['note']"}}
    volume = {"name": "v", "downwardAPI": {"items": [item]}}
    program = shell(f"cat {AT}-part", volumeMounts=[mount("v", f"{AT}-part", subPath="in/note")])
    manifest = pod("p", program, restartPolicy="Never", volumes=[volume])
    manifest["metadata"]["annotations"] = {"note": "value-1"}
    assert await place.output(manifest) == "value-1"


async def test_sub_path_with_config_map_over_an_existing_file(place: Place) -> None:
    """subPath with configMap over an existing file"""
    await place.create(config_map("it", data="value-1"))
    mounts = [mount("v", "/etc/passwd", subPath="data")]
    program = shell("cat /etc/passwd", volumeMounts=mounts)
    volumes = [OF_CONFIG_MAP.volume("v", "it")]
    assert await place.output(pod("p", program, restartPolicy="Never", volumes=volumes)) == "value-1"


# -- what is not there yet -----------------------------------------------------------------------------------------


@pytest.mark.beyond
async def test_a_pod_waits_for_its_config_map(place: Place) -> None:
    """Not in the list: a volume whose ConfigMap is missing keeps the pod waiting, until it is there."""
    await place.create(pod("p", container(*SLEEP), volumes=[OF_CONFIG_MAP.volume("it", "late")]))
    missing = 'configmap "late" not found'

    def waits(found: Any) -> bool:
        said = [status.state.waiting for status in found.status.containerStatuses]
        return any(missing in waiting.message for waiting in said)

    waiting = (await place.until(POD, "p", waits)).status.containerStatuses[0].state.waiting
    assert waiting.reason == "ContainerCreating"
    await place.until_all(
        EVENT, lambda events: any(e.reason == "FailedMount" and missing in e.message for e in events)
    )
    await place.create(config_map("late", data="value-1"))
    await place.until(POD, "p", is_running)
