"""Projects keep their data and images beside other projects and beside Docker, and move over from Docker."""

import json

import pytest
import pytest_asyncio

from orchestra.objects.kinds import PERSISTENT_VOLUME
from tests.images import busybox, layer
from tests.integration.compose.site import open_site
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "busybox"), pytest.mark.asyncio(loop_scope="module")]

IDLE = {"image": "busybox", "init": True, "command": ["sleep", "999"], "restart": "always"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


def compose_file(volumes=None, **services):
    return json.dumps({"services": services, "volumes": volumes or {}}, indent=1)


async def test_a_service_keeps_its_image_until_its_own_up(site):
    def publish(version):
        site.registry.push("library/db:latest", [busybox(), layer({"/version": version})], {})

    async def versions():
        return [(await each.type("compose exec -T db cat /version")).out for each in (pinned, by_tag)]

    publish("1")
    text = compose_file(db=IDLE | {"image": "db"})
    pinned, by_tag, other = (site.project(name, text) for name in ("pinned", "by-tag", "other"))
    await pinned.type("compose up -d")
    # As in the workloads of earlier releases, the manifests have no digest.
    await by_tag.type("compose manifests -o manifests.yaml")
    await by_tag.type("apply -f manifests.yaml --wait")
    publish("2")
    await other.type("compose pull")

    await by_tag.type("compose restart")
    await pinned.type("delete pods --all -n pinned")
    await pinned.type("compose start")
    assert await versions() == ["1", "1"]

    for each in (pinned, by_tag):
        await each.type("compose up -d")
    assert await versions() == ["2", "2"]


async def test_projects_share_a_volume_until_the_last_one_gives_it_up(site):
    tool = {"image": "busybox", "volumes": ["files:/files"]}
    gallery = site.project("gallery", compose_file({"files": {}}, tool=tool))
    backup = site.project("backup", compose_file({"files": {"name": "gallery_files"}}, tool=tool))
    await gallery.type("compose run --rm -T tool touch /files/holiday")
    assert (await backup.type("compose run --rm -T tool ls /files")).out == "holiday\n"

    assert "namespace backup shares files" in (await gallery.type("compose down -v")).err
    refusal = await gallery.type("volume convert files -n gallery", code=1)
    assert "other claims share its files" in refusal.err
    await gallery.type("delete namespace gallery")
    assert (await backup.type("compose run --rm -T tool ls /files")).out == "holiday\n"

    async def remaining():
        found = await site.client.list(PERSISTENT_VOLUME)
        return [each for each in found if each.spec.claimRef.namespace in ("gallery", "backup")]

    await backup.type("compose down -v")
    await until(remaining, lambda found: not found)
