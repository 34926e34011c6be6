"""Names, policies, removal, and images of the masters."""

import asyncio
import os
import subprocess
import sys

import pytest

from orchestra.images.oci import media_types
from orchestra.images.oci.digests import digest_of
from orchestra_agent.images.contract import INVALID_NAME, NEVER_PULL, ImageFailure
from tests.faulty_registry import FaultyRegistry, gzipped, refusal
from tests.images import ARCHITECTURE, layer
from tests.integration.pulling.node import BASE, HALF, TEXT, files

ONE, TWO = layer({"v": "1"}), layer({"v": "2"})


async def test_policies_digests_and_a_restart(node, registry):
    for name, reason in (("web:1", NEVER_PULL), ("Web", INVALID_NAME)):
        with pytest.raises(ImageFailure) as raised:
            await node.ensure(name, "Never")
        assert raised.value.reason == reason
    with pytest.raises(ImageFailure, match="404 Not Found: manifest unknown"):
        await node.ensure("web:1")
    built = {"s390x": [TWO], ARCHITECTURE: [ONE, BASE, ONE]}
    manifests = [
        registry.push("x:1", layers, {"Cmd": ["a"]}) | {"platform": {"os": "linux", "architecture": name}}
        for name, layers in built.items()
    ]
    digest = registry.tag("library/web:1", media_types.DOCKER_INDEX, manifests=manifests)["digest"]
    first = await node.ensure("web:1")
    assert (first.id, first.config.cmd, len(first.layers)) == (f"docker.io/library/web@{digest}", ("a",), 2)
    assert files(first) == {"base": TEXT, "v": "1"}
    assert (node.progress[0], node.progress[-1]) == ((0, 0), (len(gzipped(BASE) + gzipped(ONE)),) * 2)
    assert (node.folder / "images").stat().st_mode & 0o777 == 0o700

    registry.push("library/web:1", [BASE, TWO])
    assert await node.ensure("web:1") == first
    second = await node.ensure("web:1", "Always")
    assert files(second)["v"] == "2"
    assert registry.offsets(BASE) == [0]

    await node.restart()
    registry.requests.clear()
    assert await node.ensure("docker.io/web:1") == await node.ensure("web:1", "Never") == second
    assert await node.ensure(f"web:1@{digest}") == node.images.hold(first.id, "old") == first
    assert registry.requests == []
    assert await node.ensure("web:1", "Always") == second
    assert [each.method for each in registry.requests] == ["HEAD"]


async def test_removal_spares_what_is_held_shared_or_being_pulled(node, registry):
    for name, layers in {"a:1": [ONE], "a:2": [ONE], "b:1": [ONE, TWO], "c:1": []}.items():
        registry.push(name, layers)
        image = await node.ensure(f"r.test/{name}")
        assert os.listdir(await node.images.flatten(image)) == list(files(image))
    with pytest.raises(ImageFailure, match="in use"):
        await node.images.remove("r.test/c:1")
    await node.images.remove("r.test/a:2")
    (oldest,) = await node.images.prune(lambda: len(node.images.list_images()) < 3)
    assert oldest.names == ("r.test/a:1",)
    assert len(node.stored("layers")) == 2

    registry.push("d:1", [TWO, BASE])
    registry.stall_at = HALF
    pulling = asyncio.create_task(node.ensure("r.test/d:1"))
    await node.until_half()
    assert [each.names for each in await node.images.prune()] == [("r.test/b:1",)]
    registry.go_on.set()
    assert files(await pulling) == {"v": "2", "base": TEXT}
    node.images.release("pod")
    await node.images.prune()
    assert [each for each in node.folder.rglob("*") if not each.is_dir()] == []


async def test_the_masters_come_first_and_only_their_404_leads_elsewhere(node, registry, other):
    node.masters = [other.address]
    other.push("web:1", [ONE])
    for name in ("web", "public", "third"):
        registry.push(f"library/{name}:1", [TWO])
    found = [await node.ensure(name) for name in ("docker.io/web:1", "web:1", "public:1")]
    assert [files(each)["v"] for each in found] == ["2", "1", "2"]
    assert [each.read_bytes() for each in node.stored("blobs/sha256")] == [gzipped(ONE)]

    async def down(request):
        return refusal(503, "no leader")

    other.guard = down
    other.push("web:1", [BASE])
    node.images.mark_tag_outdated("web:1")
    assert await node.ensure("web:1") == found[1]
    with pytest.raises(ImageFailure, match=r"no leader.*write docker.io/library/third:1"):
        await node.ensure("third:1")
    other.guard = None
    assert files(await node.ensure("web:1")) == {"base": TEXT}
    other.requests.clear()
    await node.ensure("web:1")
    assert other.requests == []


async def test_a_slow_pull_does_not_take_the_name_from_a_later_push(node, other):
    node.masters, other.stall_at = [other.address], HALF
    other.push("web:1", [BASE])
    slow = asyncio.create_task(node.ensure("web:1"))
    await node.until_half()
    other.push("web:1", [TWO])
    node.images.mark_tag_outdated("web:1")
    assert files(await node.ensure("web:1")) == {"v": "2"}
    other.go_on.set()
    await slow
    assert files(await node.ensure("web:1", "Never")) == {"v": "2"}


async def test_the_masters_supply_what_a_peer_lacks_spoils_or_holds_back(node, other):
    node.masters = [other.address]
    other.push("web:1", [BASE, ONE, TWO])
    async with FaultyRegistry().serving() as peer:
        peer.add("", gzipped(BASE))
        peer.contents[digest_of(gzipped(TWO))] = bytes(len(gzipped(TWO)))
        peer.stall_at = HALF

        async def peers(image_id):
            return [f"http://{peer.address}/blobs"]

        node.images.peers = peers
        assert files(await node.ensure("web:1")) == {"base": TEXT, "v": "2"}
    assert peer.requests
    assert other.offsets(ONE) == other.offsets(TWO) == [0]


def test_the_agent_imports_nothing_of_the_puller():
    code = "import sys, orchestra_agent.images.store; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"aiohttp", "yaml", "orchestra_agent.images.puller"} & set(modules)
