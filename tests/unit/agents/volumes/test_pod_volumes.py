"""A pod's volumes while their ConfigMaps and Secrets are added, changed and deleted."""

import asyncio
import os
from pathlib import Path

import pytest

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.pod_model.spec.configs import ConfigCache
from orchestra_agent.pod_model.spec.environment import NodeFacts
from orchestra_agent.volumes.directory import PodDirectory
from orchestra_agent.volumes.pod_volumes import PodVolumes
from orchestra_agent.volumes.sources.empty_dir import memory_limit
from tests.waiting import until

NODE = NodeFacts("n1", "127.77.0.10", 4000, 8 << 30, {})
SECONDS = 60


def pod(*, optional: bool = False) -> core.Pod:
    found = core.Pod()
    found.metadata.namespace, found.metadata.name, found.metadata.uid = "default", "web", "u1"
    source = found.spec.volumes.add(name="v").volumeSource.configMap
    source.localObjectReference.name, source.optional = "it", optional
    return found


def say(configs: ConfigCache, text: str, *, removed: bool = False) -> None:
    order = wire.Order(removed=removed)
    told = order.object.config_map
    told.metadata.namespace, told.metadata.name, told.metadata.uid = "default", "it", "1"
    told.data["text"] = text
    configs.handle(order)


def volumes_of(tmp_path: Path, found: core.Pod, configs: ConfigCache) -> tuple[PodVolumes, Path]:
    """A pod's volumes, refreshed after each change, and the file of its ConfigMap."""
    place = PodDirectory.of(tmp_path, found)
    place.make(found)
    volumes = PodVolumes(found, place, NODE, configs)
    return volumes, place.volume("v") / "text"


async def test_prepare_waits_for_the_master_and_then_for_missing_objects(tmp_path: Path) -> None:
    configs, refused = ConfigCache(), list[str]()
    volumes, file = volumes_of(tmp_path, pod(), configs)
    configs.start_list()
    preparing = asyncio.create_task(volumes.prepare(refused.append))
    await asyncio.sleep(0.05)
    # No master has sent the objects yet.
    assert not refused
    configs.end_list()
    await volumes.refresh()
    await until(lambda: bool(refused))
    assert refused == ['MountVolume.SetUp failed for volume "v": configmap "it" not found']
    say(configs, "one")
    await volumes.refresh()
    assert await asyncio.wait_for(preparing, SECONDS)
    assert await volumes.populate(refused.append)
    assert file.read_text() == "one"
    assert len(refused) == 1


async def test_files_of_a_deleted_object_stay_unless_it_is_optional(
    tmp_path: Path,
) -> None:
    for optional in (False, True):
        configs = ConfigCache()
        configs.start_list()
        say(configs, "one")
        configs.end_list()
        volumes, file = volumes_of(tmp_path / str(optional), pod(optional=optional), configs)
        assert await volumes.prepare(print)
        assert await volumes.populate(print)
        say(configs, "", removed=True)
        await volumes.refresh()
        assert file.exists() != optional


async def test_refresh_retries_after_a_disk_error(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    configs = ConfigCache()
    configs.start_list()
    say(configs, "one")
    configs.end_list()
    volumes, file = volumes_of(tmp_path, pod(), configs)
    assert await volumes.prepare(print)
    assert await volumes.populate(print)
    os.rename(file.parent, tmp_path / "away")
    file.parent.touch()
    say(configs, "two")
    refreshing = asyncio.create_task(volumes.refresh())
    await until(lambda: "cannot write a volume's files" in caplog.text)
    file.parent.unlink()
    os.rename(tmp_path / "away", file.parent)
    assert file.read_text() == "one"
    await asyncio.wait_for(refreshing, SECONDS)
    assert file.read_text() == "two"


async def test_close_ends_a_waiting_prepare(tmp_path: Path) -> None:
    configs = ConfigCache()
    configs.start_list()
    configs.end_list()
    volumes, _ = volumes_of(tmp_path, pod(), configs)
    preparing = asyncio.create_task(volumes.prepare(print))
    await asyncio.sleep(0.05)
    await volumes.close()
    assert not await asyncio.wait_for(preparing, SECONDS)


@pytest.mark.parametrize("node", [None, NODE])
def test_a_volume_in_memory_is_no_larger_than_the_pod_level_limit(node: NodeFacts | None) -> None:
    found = core.Pod()
    found.spec.containers.add(name="c").resources.limits["memory"].string = "16Mi"
    found.spec.resources.limits["memory"].string = "64Mi"
    source = core.EmptyDirVolumeSource(medium="Memory")
    assert memory_limit(source, found, node) == 64 << 20
    source.sizeLimit.string = "32Mi"
    assert memory_limit(source, found, node) == 32 << 20


async def test_replaced_files_are_removed_although_another_refresh_follows(tmp_path: Path) -> None:
    configs = ConfigCache()
    configs.start_list()
    say(configs, "one")
    configs.end_list()
    volumes, file = volumes_of(tmp_path, pod(), configs)
    assert await volumes.prepare(print)
    assert await volumes.populate(print)
    old_file = file.resolve()
    say(configs, "two")
    first = asyncio.create_task(volumes.refresh())
    # The first refresh clears this event when it begins to wait for the removal.
    await until(lambda: file.read_text() == "two" and not volumes._changed.is_set())
    await volumes.refresh()
    await first
    assert not old_file.exists()
