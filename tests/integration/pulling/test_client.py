"""Tokens, redirects, proxies, breaks, and passwords of Debian's registry."""

import asyncio
import json
import os
import subprocess
from dataclasses import replace

import pytest
from aiohttp import web

from orchestra.aio.rpc.contract import Tls
from orchestra.hosts.local.addresses import free_port
from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import Login, RegistryEndpoint, master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci import media_types
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import parse_descriptor
from orchestra.images.oci.platforms import platform_of
from orchestra.security.pki.certificates import authority_certificate, issue_certificate
from orchestra.security.pki.keys import new_key, public_key_of
from orchestra_agent.images.contract import ImageFailure
from tests.faulty_registry import refusal
from tests.images import ARCHITECTURE
from tests.integration.pulling.node import BASE, HALF, TEXT, files, secret
from tests.needs import require
from tests.waiting import until

ALI = Login("ali", "sesame")


@pytest.mark.parametrize("login", [ALI, Login(identity_token="refresh")])
async def test_a_token_is_renewed_and_follows_no_redirect(registry, other, login):
    blob = parse_descriptor(other.add("", b"data"))
    signed = f"/{blob.digest}?signature=a%2Fb%7E"

    async def guard(request):
        if request.path == "/token":
            asked = await request.post() or request.query
            assert (asked["service"], asked["scope"]) == ("a,b", "repository:a:pull")
            knows = (
                request.headers.get("Authorization") == ALI.basic() or asked.get("refresh_token") == "refresh"
            )
            return web.json_response({"access_token": token}) if knows else refusal(401, "who\n\x1bare you")
        if request.headers.get("Authorization") != f"Bearer {token}":
            challenge = f'Bearer realm="http://{registry.address}/token",service="a,b"'
            return refusal(401, "log in", **{"WWW-Authenticate": challenge})
        return web.Response(status=307, headers={"Location": f"http://{other.address}{signed}"})

    registry.guard = guard
    endpoint = RegistryEndpoint(f"http://{registry.address}/v2", headers=(("X-Secret", "1"),))
    async with RegistryClient([replace(endpoint, login=login)]) as client:
        for token in "112":
            assert await client.read_blob("a", blob) == b"data", token
    assert [each.path for each in registry.requests].count("/token") == 2
    assert [each.raw_path for each in other.requests] == [signed] * 3
    assert not any({"Authorization", "X-Secret"} & set(each.headers) for each in other.requests)
    async with RegistryClient([endpoint]) as client:
        with pytest.raises(RegistryError, match="401 Unauthorized: who are you"):
            await client.read_blob("a", blob)


async def test_a_blob_is_resumed_with_and_without_ranges(registry, other):
    blob = parse_descriptor(registry.add("", BASE))
    registry.break_after = HALF

    async def down(request):
        return refusal(503, "down")

    other.guard = down
    async with RegistryClient([master_endpoint(each.address, None) for each in (other, registry)]) as client:
        assert await client.read_blob("a", blob) == BASE
        registry.break_after, registry.knows_ranges = None, False
        assert b"".join([each async for each in client.blob("a", blob, HALF)]) == BASE[HALF:]
        with pytest.raises(FormatError, match="sends more than"):
            await client.read_blob("a", blob._replace(size=5))


async def test_a_frozen_master_is_asked_for_nothing_but_a_greeting(registry, other):
    blob, asked, thawed = parse_descriptor(registry.add("", BASE)), [], asyncio.Event()

    async def frozen(request):
        asked.append(request.path)
        await thawed.wait()

    other.guard = frozen
    async with RegistryClient([master_endpoint(each.address, None) for each in (other, registry)]) as client:
        assert await client.read_blob("a", blob) == BASE
    thawed.set()
    assert set(asked) <= {"/v2/"}


async def test_a_manifest_has_to_match_its_digest(registry):
    digest = registry.push("a:1", [])["digest"]
    registry.contents[digest] += b" "
    async with RegistryClient([master_endpoint(registry.address, None)]) as client:
        with pytest.raises(FormatError, match="does not match"):
            await client.manifest("a", digest)


async def test_the_proxy_of_the_environment_is_used(registry, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", f"http://ali:sesame@{registry.address}")
    monkeypatch.setenv("NO_PROXY", "other.test")
    digest = registry.push("a:1", [])["digest"]
    async with RegistryClient([RegistryEndpoint("http://r.test/v2")]) as client:
        assert (await client.manifest("a", "1")).digest == digest
    (request,) = registry.requests
    assert (request.host, request.headers["Proxy-Authorization"]) == ("r.test", ALI.basic())


@pytest.fixture
def private(tmp_path):
    """The address of Debian's registry, with TLS and the user ALI."""
    address, signer, key = f"127.0.0.1:{free_port()}", new_key(), new_key()
    (tmp_path / "ca").write_bytes(authority_certificate(public_key_of(signer), signer))
    (tmp_path / "certificate").write_bytes(
        issue_certificate("registry", public_key_of(key), signer, ["127.0.0.1"])
    )
    (tmp_path / "key").write_bytes(key)
    (tmp_path / "users").write_text("ali:$2b$04$iWxBdrukYEapDGolxlbCeut4F.ZmcS5RJIkA17FXFfhIbQDnP4gmS\n")
    settings = {
        "version": 0.1,
        "storage": {"inmemory": {}},
        "http": {"addr": address, "tls": {"certificate": "certificate", "key": "key"}},
        "auth": {"htpasswd": {"realm": "test", "path": "users"}},
    }
    (tmp_path / "settings").write_text(json.dumps(settings))
    require("docker-registry")
    words = ["docker-registry", "serve", "settings"]
    with (
        (tmp_path / "log").open("w") as log,
        subprocess.Popen(words, cwd=tmp_path, stdout=log, stderr=log) as server,
    ):
        yield address
        server.kill()


async def test_a_private_image_goes_only_to_pods_with_credentials(node, registry, private, tmp_path):
    await until((tmp_path / "log").read_text, lambda found: "listening on" in found)
    registry.push("a:1", [BASE])
    manifest = registry.contents.pop("a:1")
    async with RegistryClient(
        [RegistryEndpoint(f"https://{private}/v2", ALI, Tls((tmp_path / "ca").read_bytes()))]
    ) as client:
        for digest, data in registry.contents.items():
            assert not await client.has_blob("a", digest)
            await client.put_blob("a", digest, data)
            assert await client.has_blob("a", digest)
        await client.put_manifest("a", "1", manifest, media_types.DOCKER_MANIFEST)
    name, right, wrong = f"{private}/a:1", secret(private, "sesame"), secret(private, "barley")
    node.mirror(private)
    with pytest.raises(ImageFailure, match=r"unknown authority.*ca_file"):
        await node.ensure(name, secrets=[right])
    node.mirror(private, configs={private: {"tls": {"ca_file": "ca"}}})
    image = await node.ensure(name, secrets=[b"junk", wrong, right])
    assert files(image) == {"base": TEXT}

    await node.restart()
    assert await node.ensure(name, "Never", [right]) == image
    for reference, secrets in ((name, []), (image.id, [wrong])):
        with pytest.raises(ImageFailure, match=r"authentication required.*imagePullSecrets"):
            await node.ensure(reference, secrets=secrets)
        with pytest.raises(ImageFailure, match="a secret that this pod lacks"):
            await node.ensure(reference, "Never", secrets)

    (tmp_path / "config.json").write_bytes(right)
    assert await node.ensure(name) == await node.ensure(name, "Never") == image
    (tmp_path / "config.json").unlink()
    own = {"tls": {"insecure_skip_verify": True}, "auth": {"username": "ali", "password": "sesame"}}
    node.mirror(private, configs={private: own})
    assert await node.ensure(name, "Always") == image


async def test_four_nested_indexes_are_followed(registry):
    inner = registry.push("a:0", [BASE])
    for depth in range(1, 6):
        entry = {**inner, "platform": {"os": "linux", "architecture": ARCHITECTURE}}
        inner = registry.tag(f"a:{depth}", media_types.INDEXES[0], manifests=[entry])
    platform = platform_of(os.uname().machine)
    async with RegistryClient([RegistryEndpoint(f"http://{registry.address}/v2")]) as client:
        _, manifest = await client.resolve("a", "4", platform)
        assert manifest == (await client.manifest("a", "0")).parsed
        with pytest.raises(FormatError, match="nested too deeply"):
            await client.resolve("a", "5", platform)
