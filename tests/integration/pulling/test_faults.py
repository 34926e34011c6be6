"""Whatever breaks a pull, nothing half unpacked is used, and the next pull goes on from there."""

import asyncio
import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.hosts.local.addresses import free_port
from orchestra.images.oci.digests import digest_of
from orchestra_agent.images.contract import ImageFailure
from tests.faulty_registry import FaultyRegistry, refusal
from tests.images import layer
from tests.integration.pulling.node import BASE, HALF, TEXT, files
from tests.needs import needs_root
from tests.waiting import until

NAME = "r.test/a:1"
_AGENT = f"""
import asyncio, pathlib, sys
from orchestra_agent.images.store import NodeImages
images = NodeImages(*map(pathlib.Path, sys.argv[1:]), lambda: ([], []))
asyncio.run(images.ensure({NAME!r}, "Always", [], "pod", lambda *_: None))
"""


@pytest.fixture
def stalling(registry):
    registry.push("a:1", [BASE])
    registry.stall_at = HALF
    return registry


async def test_a_killed_agent_takes_its_puller_along_and_the_next_one_resumes(node, stalling):
    agent = await asyncio.create_subprocess_exec(sys.executable, "-c", _AGENT, node.folder, node.registries)
    try:
        await node.until_half()
    finally:
        agent.kill()
        await agent.wait()
    await until(stalling.hung_up.is_set)
    await node.restart()
    assert node.images.list_images() == node.stored("layers", "staging") == []
    stalling.go_on.set()
    assert files(await node.ensure(NAME)) == {"base": TEXT}
    assert stalling.offsets(BASE) == [0, HALF]


async def test_a_killed_puller_is_replaced_and_a_damaged_download_is_fetched_again(node, stalling):
    pulling = asyncio.create_task(node.ensure(NAME))
    await node.until_half()
    os.kill(node.images._puller._process.pid, signal.SIGKILL)
    with pytest.raises(ImageFailure, match="killed by signal 9"):
        await pulling
    node.stored("partial")[0].write_bytes(bytes(HALF))
    stalling.go_on.set()
    assert files(await node.ensure(NAME)) == {"base": TEXT}
    assert stalling.offsets(BASE) == [0, HALF, 0]


async def test_the_registry_goes_away_half_way(node):
    registry = FaultyRegistry()
    registry.push("a:1", [BASE])
    registry.address, registry.stall_at = f"127.0.0.1:{free_port()}", HALF
    async with registry.serving():
        node.mirror(f"http://{registry.address}")
        pulling = asyncio.create_task(node.ensure(NAME))
        await node.until_half()
    with pytest.raises(ImageFailure, match=f"cannot connect to {registry.address}: Connection refused"):
        await pulling
    assert node.images.list_images() == node.stored("layers", "staging") == []
    registry.go_on.set()
    async with registry.serving():
        assert files(await node.ensure(NAME)) == {"base": TEXT}
    assert registry.offsets(BASE) == [0, HALF]


async def test_the_next_mirror_supplies_a_layer_that_the_first_one_spoils(node, registry, other):
    for each in (registry, other):
        each.push("a:1", [BASE], compress=bytes)
    registry.contents[digest_of(BASE)] = layer({"base": TEXT[::-1]})
    with pytest.raises(ImageFailure, match="does not match its digest"):
        await node.ensure(NAME)
    assert node.stored("layers", "staging", "partial") == []
    node.mirror(f"http://{registry.address}", f"http://{other.address}")
    assert files(await node.ensure(NAME)) == {"base": TEXT}


@pytest.mark.parametrize("gives_up", [False, True])
async def test_two_images_fetch_their_common_layer_once(node, stalling, gives_up):
    stalling.push("b:1", [BASE, layer({"b": "b"})])
    first, same = (asyncio.create_task(node.ensure(NAME, holder=each)) for each in "12")
    await node.until_half()
    second = asyncio.create_task(node.ensure("r.test/b:1"))
    # Its other layer does not wait.
    await until(lambda: node.stored("layers"))
    first.cancel()
    if gives_up:
        same.cancel()
        await until(stalling.hung_up.is_set)
    stalling.go_on.set()
    assert files(await second) == {"base": TEXT, "b": "b"}
    assert gives_up or (await same).layers == (await second).layers[:1]
    assert stalling.offsets(BASE) == ([0, HALF] if gives_up else [0])


@pytest.fixture
def small_disk(tmp_path):
    (folder := tmp_path / "node").mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", folder], check=True)
    yield folder
    subprocess.run(["umount", "--lazy", folder], check=True)


@needs_root
async def test_a_full_disk_loses_nothing_and_gets_its_space_back(small_disk, node, registry):
    # Each layer's thread may write one piece after its last check, so the reserve must hold several pieces.
    await asyncio.to_thread(subprocess.run, ["mount", "-o", "remount,size=16m", small_disk], check=True)
    (small_disk / "other data").write_bytes(bytes(12 << 20))
    registry.push("a:1", [BASE])
    registry.push("b:1", [BASE, layer({"fits": "1"}), layer({"b": TEXT * 3}), layer({"c": "c" * 3_000_000})])
    image = await node.ensure(NAME)
    await node.restart()
    free = os.statvfs(small_disk).f_bfree
    with pytest.raises(ImageFailure, match="so that no pod is evicted; `orchestra image prune`"):
        await node.ensure("r.test/b:1")
    assert os.statvfs(small_disk).f_bfree == free
    with pytest.raises(OSError, match="No space"):
        (small_disk / "filler").write_bytes(bytes(4 << 20))
    assert await node.ensure(NAME, "Always") == image
    await node.restart()
    assert files(await node.ensure(NAME, "Never")) == {"base": TEXT}
    node.images.release("pod")
    assert len(await node.images.prune()) == 1
    assert os.statvfs(small_disk).f_bfree > 100


@needs_root
async def test_an_unused_image_makes_room_for_a_new_one(small_disk, node, registry):
    disk = os.statvfs(small_disk)
    for name in "ab":
        registry.push(f"{name}:1", [layer({name: name * (disk.f_blocks * disk.f_frsize * 6 // 10)})])
    await node.ensure(NAME)
    await node.restart()
    image = await node.ensure("r.test/b:1")
    assert [each.id for each in node.images.list_images()] == [image.id]


async def test_after_a_reboot_only_synced_layers_count(node, registry):
    registry.push("a:1", [BASE])
    registry.push("b:1", [BASE, layer({"b": "b"})])
    old, new = await node.ensure(NAME), await node.ensure("r.test/b:1")
    await node.close()
    node.images = None
    for folder in node.stored("layers", "records"):
        (folder / "boot").write_text("another")
    Path(new.layers[1]).with_name("synced").unlink()
    Path(new.layers[1], "b").write_text("")
    await node.restart()
    assert [each.id for each in node.images.list_images()] == [old.id]
    assert files(await node.ensure("r.test/b:1")) == {"base": TEXT, "b": "b"}


@needs_root
async def test_a_retry_does_not_fall_back_to_an_image_that_was_pruned(small_disk, node, other):
    async def down_after_the_pruning(request):
        return None if node.images.list_images() else refusal(503, "no leader")

    disk = os.statvfs(small_disk)
    size = disk.f_blocks * disk.f_frsize * 6 // 10
    node.masters = [other.address]
    other.push("web:1", [layer({"old": "o" * size})])
    await node.ensure("web:1")
    await node.restart()
    other.push("web:1", [layer({"new": "n" * size})])
    other.guard = down_after_the_pruning
    node.images.mark_tag_outdated("web:1")
    with pytest.raises(ImageFailure, match="no leader"):
        await node.ensure("web:1")


async def test_a_pull_that_cannot_measure_the_disk_fails_alone(node, stalling, monkeypatch):
    def broken(path):
        raise OSError(errno.EIO, "Input/output error")

    first = asyncio.create_task(node.ensure(NAME))
    await node.until_half()
    with monkeypatch.context() as patch:
        patch.setattr(os, "statvfs", broken)
        with pytest.raises(ImageFailure, match="Input/output error"):
            await node.ensure("r.test/b:1")
    stalling.go_on.set()
    assert files(await first) == {"base": TEXT}
