"""What the registry refuses to keep, and what it collects."""

import asyncio
import io
import os
import subprocess
import time

import pytest

from orchestra.features.registry.api.collector import UNUSED_SECONDS, collect
from orchestra.features.registry.api.disk import RegistryDisk, reserved_bytes
from orchestra.features.registry.api.errors import RegistryApiError
from orchestra.features.registry.api.service import RegistryService
from orchestra.features.registry.api.uploads import IDLE_SECONDS_MAX, Uploads
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import digest_of
from orchestra.images.records import REMOVALS_KEY
from tests.integration.access.secure_master import secure_master
from tests.integration.features.registry.calls import ask, manifest_of, pull, push
from tests.needs import needs_root


@pytest.fixture
def service(master, tmp_path):
    """A second view of the master's store and disk, to collect at chosen times."""
    backend = master.backend
    return RegistryService(backend.store, backend.gate, tmp_path / "m1/registry", backend, ())


async def collect_on(service, *days):
    for day in days:
        await collect(service.records, service.pieces, int(time.time()) + day * UNUSED_SECONDS)


async def test_images_stay_while_a_tag_or_a_workload_names_them(master, service, tmp_path):
    old, pinned, new = [await push(master.address, "web:1", each) for each in (b"old", b"pinned", b"new")]
    await master.good(f"create deployment web --replicas=0 --image=web@{pinned}")
    await collect_on(service, 0, 0)
    assert await pull(master.address, f"web:{old}") == b"old"
    await collect_on(service, *range(1, 6))
    kept = {path.name for path in tmp_path.glob("m1/registry/pieces/*")}
    assert kept == {pinned, new, digest_of(b"pinned"), digest_of(b"new")}
    before = await service.records.store.get(REMOVALS_KEY)
    await collect_on(service, 6)
    assert await service.records.store.get(REMOVALS_KEY) == before


async def test_an_encrypted_workload_keeps_the_image_that_it_names(master, service):
    await master.good("cluster encrypt deployments.apps replicasets.apps")
    pinned, _ = [await push(master.address, "web:1", each) for each in (b"pinned", b"new")]
    await master.good(f"create deployment web --replicas=0 --image=web@{pinned}")
    await collect_on(service, *range(6))
    assert await pull(master.address, f"web:{pinned}") == b"pinned"


async def test_a_blob_that_a_push_has_asked_for_is_not_collected(master, service):
    at = master.address
    for blob in (b"asked", b"forgotten"):
        await ask(at, "POST", f"web/blobs/uploads/?digest={digest_of(blob)}", blob)
    await collect_on(service, 0)
    assert (await ask(at, "HEAD", f"web/blobs/{digest_of(b'asked')}")).status == 200
    await collect_on(service, 1, 1)
    assert (await ask(at, "PUT", "web/manifests/1", manifest_of(b"asked"))).status == 201
    assert (
        b"MANIFEST_BLOB_UNKNOWN" in (await ask(at, "PUT", "web/manifests/1", manifest_of(b"forgotten"))).body
    )
    assert await pull(at, "web:1") == b"asked"


async def test_a_push_during_a_collection_keeps_its_blob(master, service):
    at = master.address
    await ask(at, "POST", f"web/blobs/uploads/?digest={digest_of(b'late')}", b"late")
    await collect_on(service, 0)
    # The collector stops at the disk's lock, after it has read the records.
    with service.disk._lock:
        collecting = asyncio.create_task(collect_on(service, 1))
        assert (await ask(at, "PUT", "web/manifests/1", manifest_of(b"late"))).status == 201
        os.utime(service.disk.path(digest_of(manifest_of(b"late"))), (0, time.time() + UNUSED_SECONDS))
    await collecting
    assert await pull(at, "web:1") == b"late"


async def test_abandoned_uploads_expire_and_running_ones_do_not(tmp_path):
    uploads = Uploads(RegistryDisk(tmp_path))
    abandoned, running = await uploads.begin("web"), await uploads.begin("web")
    async with uploads.use("web", running):
        await uploads.expire(time.monotonic() + IDLE_SECONDS_MAX + 1)
    assert os.listdir(tmp_path / "uploads") == [running]
    with pytest.raises(RegistryApiError, match="has ended"):
        await uploads.use("web", abandoned).__aenter__()
    RegistryDisk(tmp_path).drop_old_drafts()
    assert not list(tmp_path.glob("uploads/*"))


@pytest.fixture
def small_disk(tmp_path):
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={reserved_bytes(0) + (3 << 20)}", "tmpfs", tmp_path], check=True
    )
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


@needs_root
async def test_uploads_leave_the_reserve_and_give_their_space_back(small_disk, tmp_path_factory):
    folder = tmp_path_factory.mktemp("reserve") / "m1"
    async with secure_master(folder) as master:
        (folder / "registry").symlink_to(small_disk)
        with pytest.raises(RegistryError, match="512 MiB are for the store"):
            await push(master.address, "web:1", bytes(20 << 20))
        await push(master.address, "web:1", bytes(2 << 20))


async def test_bad_requests_are_refused(master):
    await push(master.address, "web:1", b"one")
    for method, path, body, status in (
        ("GET", "Web/manifests/1", None, 400),
        ("GET", "web/manifests/", None, 404),
        ("GET", "web/manifests/%00%ff", None, 404),
        ("GET", "web/tags/list?n=-1", None, 400),
        ("GET", "web/blobs/sha256:..", None, 400),
        ("GET", "_pieces/..%2fkeys", None, 400),
        ("POST", "web/manifests/1", None, 405),
        ("PUT", "web/manifests/", manifest_of(b"one"), 400),
        ("PUT", "web/manifests/-1", manifest_of(b"one"), 400),
        ("PUT", "web/manifests/2", manifest_of(b"one").replace(b": 3", b": 4"), 400),
        ("PUT", "web/manifests/2", b"[" * 100_000, 400),
        ("PUT", "web/manifests/2", io.BytesIO(bytes(5 << 20)), 413),
    ):
        assert (await ask(master.address, method, path, body)).status == status, path
