"""Registries that throttle, fail, hang up and redirect, and their token servers."""

import asyncio

import pytest
from aiohttp import web

from orchestra.images.distribution.client import RegistryClient
from orchestra.images.distribution.endpoints import Login, RegistryEndpoint, master_endpoint
from orchestra.images.distribution.errors import RegistryError
from orchestra.images.oci import media_types
from orchestra.images.oci.manifests import parse_descriptor
from tests.faulty_registry import refusal
from tests.waiting import until

ALI = Login("ali", "sesame")


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """The pauses that the client has asked for. None of them takes any time."""
    asked, sleep = [], asyncio.sleep

    async def noted(seconds):
        asked.append(seconds)
        await sleep(0)

    monkeypatch.setattr(asyncio, "sleep", noted)
    return asked


def client_of(registry, login=None, **more):
    return RegistryClient([RegistryEndpoint(f"http://{registry.address}/v2", login, **more)])


def challenge(registry):
    return refusal(401, "log in", **{"WWW-Authenticate": f'Bearer realm="http://{registry.address}/token"'})


def always(status, **headers):
    async def guard(request):
        return refusal(status, "not now", **headers)

    return guard


@pytest.mark.parametrize("status", [408, 429, 500, 502, 503, 504, "hangs up"])
async def test_each_request_of_a_pull_is_repeated(registry, pauses, status):
    digest = registry.push("a:1", [])["digest"]
    blob = parse_descriptor(registry.add("", b"data"))

    async def guard(request):
        if request.path != "/token" and request.headers.get("Authorization") != "Bearer t":
            return challenge(registry)
        if [each.path for each in registry.requests].count(request.path) <= 3:
            if status == "hangs up":
                request.transport.abort()
                return web.Response()
            return refusal(status, "not now", **{"Retry-After": "7"})
        return web.json_response({"token": "t"}) if request.path == "/token" else None

    registry.guard = guard
    async with client_of(registry) as client:
        assert (await client.manifest("a", "1")).digest == digest
        assert await client.read_blob("a", blob) == b"data"
    assert status == "hangs up" or pauses == [7] * 8


@pytest.mark.parametrize(
    ("guard", "has_fallback", "attempts", "why"),
    [
        (always(429), True, 5, "429 Too Many Requests: not now"),
        (always(429, **{"Retry-After": "21600"}), False, 2, "and asks to try again in 21600 s: not now"),
        (always(503), False, 5, "503"),
        (always(503), True, 1, "503"),
        (always(403), False, 1, "403"),
        (always(307, Location="/v2/a/manifests/1"), False, 10, "redirects 10 times"),
    ],
)
async def test_the_attempts_are_limited(registry, pauses, guard, has_fallback, attempts, why):
    registry.guard = guard
    async with client_of(registry, has_fallback=has_fallback) as client:
        with pytest.raises(RegistryError, match=why):
            await client.manifest("a", "1")
    assert (len(registry.requests), sum(pauses) < 10) == (attempts, True)


async def test_a_pause_ends_with_its_pull(registry, monkeypatch):
    monkeypatch.undo()
    registry.guard = always(429, **{"Retry-After": "59"})
    async with client_of(registry) as client:
        pulling = asyncio.create_task(client.manifest("a", "1"))
        await until(lambda: registry.requests)
        pulling.cancel()
        with pytest.raises(asyncio.CancelledError):
            await pulling
    assert len(registry.requests) == 1


async def test_a_push_to_a_master_that_throttles_sends_each_body_again(registry, tmp_path):
    bodies = []

    async def guard(request):
        bodies.append(await request.read())
        if len(bodies) % 2:
            return refusal(429, "not now", **{"Retry-After": "1"})
        return web.Response(status=202, headers={"Location": "/v2/a/blobs/uploads/1"})

    registry.guard = guard
    (tmp_path / "blob").write_bytes(b"data")
    async with RegistryClient([master_endpoint(registry.address, None)]) as client:
        await client.put_blob("a", "sha256:0", tmp_path / "blob")
        await client.put_manifest("a", "1", b"{}", media_types.OCI_MANIFEST)
    assert bodies == [b"", b"", b"data", b"data", b"{}", b"{}"]


async def test_an_upload_that_a_fault_has_ended_is_begun_again(registry):
    async def guard(request):
        if len(registry.requests) == 2:
            return refusal(503, "no majority")
        return web.Response(status=202, headers={"Location": f"/{len(registry.requests)}"})

    registry.guard = guard
    async with RegistryClient([master_endpoint(registry.address, None)]) as client:
        await client.put_blob("a", "sha256:0", b"data")
    assert [each.path for each in registry.requests if each.method == "PUT"] == ["/1", "/3"]


async def test_a_server_behind_a_redirect_gets_an_anonymous_token_and_no_credentials(registry, other):
    digest = other.push("a:1", [])["digest"]

    async def sends_on(request):
        if request.headers.get("Authorization") != ALI.basic():
            return refusal(401, "log in", **{"WWW-Authenticate": "Basic"})
        return web.Response(status=302, headers={"Location": f"http://{other.address}{request.path}"})

    async def wants_a_token(request):
        if request.path == "/token":
            return web.json_response({"token": "anonymous"})
        return None if "Authorization" in request.headers else challenge(other)

    registry.guard, other.guard = sends_on, wants_a_token
    async with client_of(registry, ALI) as client:
        assert [(await client.manifest("a", "1")).digest for _ in range(2)] == [digest] * 2
    assert [each.headers.get("Authorization") for each in other.requests] == [None] * 2 + [
        "Bearer anonymous"
    ] * 2


@pytest.mark.parametrize(
    ("to", "is_trusted"), [("eu.r.test", True), ("eur.test", False), ("r.test:81", False)]
)
async def test_credentials_reach_only_servers_below_the_registrys_domain(
    registry, monkeypatch, to, is_trusted
):
    monkeypatch.setenv("HTTP_PROXY", registry.address)
    monkeypatch.setenv("NO_PROXY", "other.test")

    async def guard(request):
        if request.headers["Host"] == "r.test":
            return web.Response(status=308, headers={"Location": f"http://{to}{request.path}"})
        return refusal(401, "log in", **{"WWW-Authenticate": "Basic"})

    registry.guard = guard
    async with RegistryClient([RegistryEndpoint("http://r.test/v2", ALI)]) as client:
        with pytest.raises(RegistryError, match="401"):
            await client.manifest("a", "1")
    assert any("Authorization" in each.headers for each in registry.requests) == is_trusted


@pytest.mark.parametrize(
    ("login", "method", "expected"),
    [
        (ALI, "POST", {"grant_type": "password", "username": "ali", "password": "sesame"}),
        (
            Login("ali", identity_token="sesame"),
            "POST",
            {"grant_type": "refresh_token", "refresh_token": "sesame"},
        ),
        (Login("ali", identity_token="sesame"), "GET", {"Authorization": ALI.basic()}),
        (Login(registry_token="t"), "none", {}),
    ],
)
async def test_a_token_server_may_know_only_one_form(registry, login, method, expected):
    digest = registry.push("a:1", [])["digest"]

    async def guard(request):
        if request.path == "/token":
            return web.Response(status=307, headers={"Location": "/moved"})
        if request.path != "/moved":
            return None if request.headers.get("Authorization") == "Bearer t" else challenge(registry)
        if request.method != method:
            return refusal(405, "no")
        given = {**request.headers, **await request.post()}
        return web.json_response({"access_token": "t"} if expected.items() <= given.items() else {})

    registry.guard = guard
    async with client_of(registry, login) as client:
        assert (await client.manifest("a", "1")).digest == digest


@pytest.mark.parametrize("login", [ALI, Login(identity_token="sesame")])
async def test_no_secret_follows_a_token_servers_redirect(registry, other, login):
    async def guard(request):
        away = web.Response(status=307, headers={"Location": f"http://{other.address}/token"})
        return away if request.path == "/token" else challenge(registry)

    registry.guard = guard
    async with client_of(registry, login) as client:
        with pytest.raises(RegistryError, match="404"):
            await client.manifest("a", "1")
    assert {(each.body_exists, "Authorization" in each.headers) for each in other.requests} == {
        (False, False)
    }


async def test_a_resumed_blob_is_read_from_where_the_server_begins(registry):
    blob = parse_descriptor(registry.add("", b"0123456789"))

    async def guard(request):
        return web.Response(status=206, body=b"456789", headers={"Content-Range": "bytes 4-9/10"})

    registry.guard = guard
    async with client_of(registry) as client:
        assert b"".join([each async for each in client.blob("a", blob, 6)]) == b"6789"
        with pytest.raises(RegistryError, match="from byte 4 on, and not from 2"):
            await anext(client.blob("a", blob, 2))


async def test_a_foreign_layer_comes_from_its_own_url(registry, other):
    blob = parse_descriptor(other.add("", b"data"))
    urls = ("file:///etc/passwd", f"http://{other.address}/gone", f"http://{other.address}/{blob.digest}")
    async with client_of(registry, ALI) as client:
        assert await client.read_blob("a", blob._replace(urls=urls)) == b"data"
