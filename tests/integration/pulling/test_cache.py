"""The pull-through cache, between real pullers and a registry on loopback."""

import asyncio
import contextlib
import json
import os
import resource
import sys

import aiohttp
import pytest

from orchestra.base.errors import OrchestraError
from orchestra.images.cache.disk import CacheFolder
from orchestra.images.cache.registry_settings import USERNAME, registries_file
from orchestra.images.cache.store import ImageCache
from orchestra.images.distribution.endpoints import Login
from orchestra.images.oci import labels
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.references import parse_reference
from orchestra_agent.images.contract import ImageFailure
from tests.faulty_registry import FaultyRegistry, gzipped, refusal
from tests.images import layer
from tests.integration.pulling.mirror import SECRET, serving
from tests.integration.pulling.node import BASE, HALF, TEXT, Node, files, secret
from tests.waiting import DEADLINE_SECONDS, until

BLOB = gzipped(BASE)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    return tmp_path / "cache"


@pytest.fixture
async def new_cache(folder):
    """Starts another cache on the same folder, as another cluster does. Returns its Mirror."""
    async with contextlib.AsyncExitStack() as stack:

        async def start(tag_timeout_s=DEADLINE_SECONDS, **options):
            registries = folder.with_name("machine.yaml")
            cache = ImageCache(folder, registries=registries, tag_timeout_s=tag_timeout_s, **options)
            address = await stack.enter_async_context(serving(cache))
            headers = {"Authorization": Login(USERNAME, SECRET).basic()}
            client = aiohttp.ClientSession(f"http://{address}", headers=headers)
            return Mirror(cache, address, await stack.enter_async_context(client))

        yield start


class Mirror:
    def __init__(self, cache, address, client):
        self.cache, self.address, self.client = cache, address, client

    def get(self, registry, path, **headers):
        return self.client.get(f"/v2/web/{path}", params={"ns": registry.address}, headers=headers)

    async def read(self, registry, path, **headers):
        async with self.get(registry, path, **headers) as response:
            return response.status, await response.read()

    async def pull(self, registry, tag="1"):
        """Returns the layers."""
        status, manifest = await self.read(registry, f"manifests/{tag}")
        assert status == 200, manifest
        digests = [each["digest"] for each in json.loads(manifest)["layers"]]
        return [(await self.read(registry, f"blobs/{each}"))[1] for each in digests]

    @contextlib.asynccontextmanager
    async def node(self, folder):
        node = Node(folder)
        folder.mkdir()
        node.registries.write_text(registries_file(self.address, SECRET))
        await node.restart()
        try:
            yield node
        finally:
            await node.close()


def asking_for_login(password):
    async def guard(request):
        if request.headers.get("Authorization") == Login("ali", password).basic():
            return None
        return refusal(401, "log in", **{"WWW-Authenticate": 'Basic realm="r"'})

    return guard


async def test_a_node_pulls_from_localhost_with_the_users_login(
    registry, new_cache, folder, tmp_path, monkeypatch
):
    host = registry.address.replace("127.0.0.1", "localhost")
    registry.push("web:1", [BASE])
    registry.guard = asking_for_login("sesame")
    async with (await new_cache()).node(tmp_path / "first") as node:
        # Without a login, the cache fails. The node then asks the registry itself, with the pull secret.
        with pytest.raises(ImageFailure, match=r"cache cannot get it: .* 401 .*needs imagePullSecrets"):
            await node.ensure(f"{host}/web:1")
        assert files(await node.ensure(f"{host}/web:1", secrets=[secret(host, "sesame")])) == {"base": TEXT}
        assert not folder.exists()
    async with (await new_cache()).node(tmp_path / "second") as node:
        # The node's puller starts now, and keeps the environment without the user's login.
        with pytest.raises(ImageFailure):
            await node.ensure(f"{host}/web:1")
        (tmp_path / "user").mkdir()
        (tmp_path / "user/config.json").write_bytes(secret(host, "sesame"))
        monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "user"))
        assert files(await node.ensure(f"{host}/web:1")) == {"base": TEXT}
        assert (folder / "blobs" / digest_of(BLOB)).read_bytes() == BLOB
        assert folder.stat().st_mode & 0o777 == 0o700
        del registry.contents["web:1"]
        with pytest.raises(ImageFailure, match=r"cache cannot get it: .* 404"):
            await node.ensure(f"{host}/web:1", "Always")


async def test_refused_requests(registry, new_cache):
    mirror = await new_cache()
    registry.push("web:1", [BASE])
    for authorization in ("", Login(USERNAME, "other").basic(), "é"):
        assert (await mirror.read(registry, "manifests/1", Authorization=authorization))[0] == 401
    query = f"?ns={registry.address}"
    for method, path, status in [
        ("PUT", f"/v2/web/manifests/1{query}", 405),
        ("GET", f"/v2/_catalog{query}", 404),
        ("GET", "/v2/web/manifests/1", 400),
        ("GET", "/v2/web/manifests/1?ns=word", 400),
        ("GET", f"/v2/Web/manifests/1{query}", 400),
        ("GET", f"/v2/web/blobs/latest{query}", 400),
        ("GET", f"/v2/web/blobs/sha256:..{query}", 400),
        ("GET", f"/v2/web/blobs/{digest_of(BLOB)}{query}", 502),
    ]:
        async with mirror.client.request(method, path) as response:
            assert response.status == status, path
    assert not registry.requests


async def test_only_tags_are_asked_again(registry, new_cache):
    digest = registry.push("web:1", [BASE])["digest"]
    assert await (await new_cache()).pull(registry) == [BLOB]
    registry.requests.clear()
    mirror = await new_cache()
    assert await mirror.pull(registry, digest) == [BLOB]
    assert await mirror.read(registry, f"blobs/{digest_of(BLOB)}", Range="bytes=9-") == (206, BLOB[9:])
    assert not registry.requests
    assert await mirror.pull(registry) == [BLOB]
    assert [each.method for each in registry.requests] == ["HEAD"]
    registry.push("web:1", [layer({"new": ""})])
    assert await mirror.pull(registry) == [gzipped(layer({"new": ""}))]


@pytest.mark.parametrize("outage", ["silent", "rate limit", "rate limit of GET", "server error"])
async def test_the_cached_tag_is_used_in_an_outage(registry, new_cache, outage):
    async def guard(request):
        if outage == "silent":
            await registry.go_on.wait()
        if outage == "rate limit of GET" and request.method == "HEAD":
            return None
        return refusal(503 if outage == "server error" else 429, "later", **{"Retry-After": "3600"})

    registry.push("web:1", [BASE])
    await (await new_cache()).pull(registry)
    registry.push("web:1", [layer({"new": ""})])
    registry.guard = guard
    mirror = await new_cache(tag_timeout_s=0.05 if outage == "silent" else DEADLINE_SECONDS)
    assert await mirror.pull(registry) == [BLOB]


async def test_the_machines_mirrors_are_used(registry, other, new_cache, folder):
    other.push("web:1", [BASE])
    mirrors = {"mirrors": {registry.address: {"endpoint": [f"http://{other.address}"]}}}
    folder.with_name("machine.yaml").write_text(json.dumps(mirrors))
    assert await (await new_cache()).pull(registry) == [BLOB]
    assert not registry.requests


async def test_readers_share_a_download_and_get_bytes_while_it_runs(registry, new_cache):
    registry.push("web:1", [BASE])
    registry.stall_at = HALF
    mirror = await new_cache()
    await mirror.read(registry, "manifests/1")
    leaving, *staying = [await mirror.get(registry, f"blobs/{digest_of(BLOB)}") for _ in range(3)]
    for each in (leaving, *staying):
        assert await each.content.readexactly(HALF) == BLOB[:HALF]
    leaving.close()
    registry.go_on.set()
    assert [await each.content.read() for each in staying] == [BLOB[HALF:]] * 2
    assert registry.offsets(BASE) == [0]


async def test_damaged_blobs_are_neither_completed_nor_kept(registry, new_cache, folder):
    registry.push("web:1", [BASE])
    mirror = await new_cache()
    stored = folder / "blobs" / digest_of(BLOB)
    registry.contents[digest_of(BLOB)] = bytes(len(BLOB))
    with pytest.raises(aiohttp.ClientPayloadError):
        await mirror.pull(registry)
    assert not stored.exists()
    registry.contents[digest_of(BLOB)] = BLOB
    assert await mirror.pull(registry) == [BLOB]
    stored.write_bytes(bytes(len(BLOB)))
    with pytest.raises(aiohttp.ClientPayloadError):
        await mirror.pull(registry)
    assert await mirror.pull(registry) == [BLOB]


_PULL = """
import asyncio, sys
from pathlib import Path
from orchestra.images.cache.store import ImageCache
from orchestra.images.oci.references import parse_reference

async def main(folder, name, digest):
    cache = ImageCache(Path(folder), registries=Path(folder, "absent"))
    await cache.manifest(parse_reference(name))
    async with cache.blob(parse_reference(name)._replace(tag="", digest=digest)) as blob:
        async for _ in blob.chunks:
            pass

asyncio.run(main(*sys.argv[1:]))
"""


async def test_a_partial_file_is_removed_only_once_its_process_is_killed(registry, new_cache, folder):
    def partial_sizes():
        return [each.stat().st_size for each in folder.glob("partial/*")]

    registry.push("web:1", [BASE])
    registry.push("web:2", [])
    registry.stall_at = HALF
    mirror = await new_cache()
    words = ["-c", _PULL, folder, f"{registry.address}/web:1", digest_of(BLOB)]
    process = await asyncio.create_subprocess_exec(sys.executable, *words)
    try:
        await until(lambda: registry.offsets(BASE))
        await until(lambda: partial_sizes() == [HALF])
        await mirror.pull(registry, "2")
        assert partial_sizes() == [HALF]
    finally:
        process.kill()
        await process.wait()
    registry.go_on.set()
    assert await mirror.pull(registry) == [BLOB]
    assert partial_sizes() == []


async def test_closing_during_a_download_leaves_no_file(registry, folder):
    registry.push("web:1", [BASE])
    registry.stall_at = HALF
    cache = ImageCache(folder, registries=folder / "absent")
    name = parse_reference(f"{registry.address}/web:1")
    await cache.manifest(name)
    async with cache.blob(name._replace(tag="", digest=digest_of(BLOB))) as blob:
        await anext(blob.chunks)
        await cache.close()
        with pytest.raises(OrchestraError, match="closing"):
            _ = [chunk async for chunk in blob.chunks]
    assert not list(folder.glob("partial/*"))


def test_the_least_recently_used_is_evicted(folder):
    disk = CacheFolder(folder, bytes_max=25_000)
    first, second, third = (bytes([number]) * 10_000 for number in range(3))
    name = parse_reference(f"example.com/web@{digest_of(b'')}")
    for seconds, data in enumerate((first, second)):
        disk.write_manifest(name, digest_of(data), data)
        os.utime(folder / "blobs" / digest_of(data), (seconds, seconds))
    (folder / "blobs/notes").write_bytes(bytes(30_000))
    assert disk.read_manifest(digest_of(first)) == first
    disk.write_manifest(name, digest_of(third), third)
    assert set(os.listdir(folder / "blobs")) == {digest_of(first), digest_of(third), "notes"}


async def test_images_pass_through_without_a_folder_or_without_room(registry, new_cache, folder):
    registry.push("web:1", [BASE])
    folder.touch()
    assert await (await new_cache()).pull(registry) == [BLOB]
    folder.unlink()
    assert await (await new_cache(bytes_max=HALF)).pull(registry) == [BLOB]
    assert not (folder / "blobs" / digest_of(BLOB)).exists()


async def test_the_rest_passes_through_if_the_disk_fills_up(registry, new_cache, folder):
    registry.push("web:1", [BASE])
    mirror = await new_cache()
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (HALF, limits[1]))
    try:
        layers = await mirror.pull(registry)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)
    assert layers == [BLOB]
    assert not (folder / "blobs" / digest_of(BLOB)).exists()
    assert not list(folder.glob("partial/*"))


def write_layout(layout, config=None):
    local = FaultyRegistry()
    manifest = local.push("web:1", [layer({"local": ""})], config)
    (layout / "blobs/sha256").mkdir(parents=True)
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [manifest]}))
    for data in local.contents.values():
        (layout / "blobs" / digest_of(data).replace(":", "/")).write_bytes(data)
    return layout


async def test_a_loaded_image_replaces_that_of_the_registry_in_one_cache(registry, new_cache, tmp_path):
    registry.push("web:1", [BASE])
    layout = write_layout(tmp_path / "layout")
    baseless = write_layout(tmp_path / "baseless", {"Labels": {labels.BASE: labels.NODE}})
    mirror = await new_cache()
    for archive, name, message in [
        (layout, "", "does not name its image"),
        (baseless, "ghcr.io/team/web", "has no base image"),
        (layout, "Web", "invalid image reference"),
        (tmp_path / "absent", "web", "there is no file"),
    ]:
        with pytest.raises(OrchestraError, match=message):
            await mirror.cache.load(archive, name)
    name = f"{registry.address}/web:1"
    assert await mirror.cache.load(layout, name) == [name]
    assert await mirror.pull(registry) == [gzipped(layer({"local": ""}))]
    assert not registry.requests
    assert await (await new_cache()).pull(registry) == [BLOB]
