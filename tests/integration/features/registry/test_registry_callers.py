"""Who may pull and push, and with which clients."""

import asyncio
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci.digests import digest_of
from orchestra.images.oci.media_types import DOCKER_MANIFEST, OCI_MANIFEST
from tests.integration.access.secure_master import secure_master
from tests.integration.features.registry.calls import ask, pull, push
from tests.needs import needs
from tests.waiting import until


async def test_nodes_pull_and_roles_decide_the_rest(master, tmp_path):
    at = master.address
    node, admin = await master.node("n1"), await master.user("ada", "admin")
    puller, pusher = await master.user("puller"), await master.user("pusher")
    for name in ("puller", "pusher"):
        await master.good(f"create clusterrolebinding {name} --clusterrole image-{name} --user {name}")
    digest = await push(at, "team/web:1", b"one", pusher)
    for caller in (node, puller, pusher):
        assert await pull(at, "team/web:1", caller) == b"one"
    for caller in (node, puller, admin):
        with pytest.raises(RegistryError, match='cannot create resource "images"'):
            await push(at, "team/web:1", b"two", caller)
    with pytest.raises(RegistryError, match='cannot get resource "images"'):
        await pull(at, "team/web:1", admin)
    assert (
        await ask(at, "DELETE", "team/web/manifests/1", Authorization=f"Bearer {puller.token}")
    ).status == 403
    assert (await ask(at, "GET", f"_pieces/{digest}", Authorization=f"Bearer {pusher.token}")).status == 403
    await master.good("user revoke puller")
    for wrong in (f"Bearer {puller.token}", "Basic !", "Basic Og==", "Basic Ov8=", "Basic a", "é"):
        assert (await ask(at, "GET", "", Authorization=wrong)).status == 401, wrong

    async def audited():
        lines = [line for log in tmp_path.glob("m1/audit*") for line in log.read_text().splitlines()]
        return [json.loads(line) for line in lines if "PUT /v2/team/web/manifests/1" in line]

    (event,) = await until(audited)
    assert (event["user"]["username"], event["annotations"]) == ("pusher", {"digest": digest})


async def test_the_right_to_one_repository_reaches_no_other(master):
    at, ada, secret = master.address, await master.user("ada"), digest_of(b"secret")
    await master.good(
        "create clusterrole web --verb=get,create --resource=images.orchestra.dev --resource-name=web"
    )
    await master.good("create clusterrolebinding web --clusterrole=web --user=ada")
    await push(at, "other:1", b"secret")
    await push(at, "web:1", b"own", ada)
    for method, path, status in (
        ("POST", f"web/blobs/uploads/?mount={secret}&from=other", 202),
        ("GET", f"web/blobs/{secret}", 404),
        ("GET", f"other/blobs/{secret}", 403),
        ("GET", "_catalog", 403),
    ):
        assert (await ask(at, method, path, Authorization=f"Bearer {ada.token}")).status == status, path


async def test_a_web_page_is_no_local_caller(master):
    for method, path, status in (("GET", "_catalog", 200), ("POST", "web/blobs/uploads/", 202)):
        assert (await ask(master.address, method, path)).status == status
        for headers in ({"Origin": "null"}, {"Host": "page.example:80"}, {"Sec-Fetch-Site": "cross-site"}):
            assert (await ask(master.address, method, path, **headers)).status == 403


@needs("skopeo", "umoci")
async def test_skopeo_copies_both_formats_both_ways(tmp_path):
    async def run(line, code=0):
        done = await asyncio.to_thread(
            subprocess.run, line.split(), cwd=tmp_path, capture_output=True, text=True
        )
        assert done.returncode == code, done.stderr
        return done.stderr

    (tmp_path / "file").write_bytes(os.urandom(3 << 20))
    for line in (
        "init --layout image",
        "new --image image:1",
        "insert --rootless --image image:1 file /file",
    ):
        await run(f"umoci {line}")
    layer = max(tmp_path.glob("image/blobs/*/*"), key=lambda path: path.stat().st_size)
    async with secure_master(tmp_path / "m1") as master:
        ada = await master.user("ada", groups=["system:masters"])
        await master.good(f"user create bob --groups system:masters --certificate-dir {tmp_path}/bob")
    (tmp_path / "bob/client.crt").rename(tmp_path / "bob/client.cert")
    (tmp_path / "ca").mkdir()
    (tmp_path / "ca/ca.crt").write_bytes(ada.authorities)
    async with secure_master(tmp_path / "m1", "--trust-local=false", owner=ada) as master:
        copy, image = "skopeo --insecure-policy copy --authfile auth", f"docker://{master.address}/team/web"
        await run(f"skopeo login --authfile auth --cert-dir ca -u ada -p wrong {master.address}", 1)
        await run(f"skopeo login --authfile auth --cert-dir ca -u ada -p {ada.token} {master.address}")
        for form, media_type in (("oci", OCI_MANIFEST), ("v2s2", DOCKER_MANIFEST)):
            await run(f"{copy} --dest-cert-dir ca --format {form} oci:image:1 {image}:{form}")
            await run(f"{copy} --src-cert-dir bob --src-no-creds {image}:{form} dir:{form}")
            assert (tmp_path / form / layer.name).read_bytes() == layer.read_bytes()
            manifest = json.loads((tmp_path / form / "manifest.json").read_bytes())
            assert manifest.get("mediaType", OCI_MANIFEST) == media_type
        assert "auth" in await run(f"{copy} --src-cert-dir ca --src-no-creds {image}:oci dir:no", 1)


@needs("curl")
async def test_curl_reaches_the_registry_and_grpc_over_tls(master, tmp_path):
    (tmp_path / "ca.crt").write_bytes(await master.owner.authorities())
    grpc = "--no-alpn --http2-prior-knowledge -H content-type:application/grpc --data-binary @-"
    for rest, expected in (
        ("v2/", b"registry/2.0"),
        (f"grpc.health.v1.Health/Check {grpc}", b"grpc-status: 0"),
    ):
        words = f"curl -sSi --cacert ca.crt https://{master.address}/{rest}".split()
        assert expected in await asyncio.to_thread(
            subprocess.check_output, words, cwd=tmp_path, input=bytes(5)
        )


def test_a_master_without_images_loads_no_aiohttp(tmp_path):
    program = """
import asyncio, sys
from tests.integration.access.secure_master import secure_master
async def main():
    async with secure_master(sys.argv[1]):
        assert "orchestra.features.registry.api.service" in sys.modules and "aiohttp" not in sys.modules
asyncio.run(main())
"""
    subprocess.run(
        [sys.executable, "-c", program, tmp_path / "m1"], cwd=Path(__file__).parents[4], check=True
    )
    assert not (tmp_path / "m1/registry").exists()
