"""The build takes only the locked libraries of the dashboard, and an Orchestra without them says so."""

import asyncio
import base64
import hashlib
import io
import os
import shutil
import socket
import tarfile
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import orchestra
from orchestra.hosts.local.addresses import free_ports
from scripts.generators.page_libraries import FetchError, Package, fetch
from tests.integration.access.secure_master import typed
from tests.integration.test_reloading import started

PATH = "/@scope/library/-/library-1.2.3.tgz"


def tarball_of(*names):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name in names:
            member = tarfile.TarInfo(f"package/{name}")
            member.size = len(name)
            archive.addfile(member, io.BytesIO(name.encode()))
    return buffer.getvalue()


TARBALL = tarball_of("LICENSE", "dist/a.js", "dist/a.js.map", "dist/more/b.js", "src/a.js")
INTEGRITY = f"sha512-{base64.b64encode(hashlib.sha512(TARBALL).digest()).decode()}"
LIBRARY = Package("@scope/library", "1.2.3", INTEGRITY, "dist/*.js")


class Registry:
    def __init__(self):
        self.url = ""
        self.asked = []
        # The answers before the right one.
        self.faults = []

    async def answer(self, request):
        self.asked.append(request.raw_path)
        return self.faults.pop(0) if self.faults else web.Response(body=TARBALL)


@pytest.fixture
async def registry(monkeypatch, tmp_path):
    """A registry on loopback, which is the only one in npm's settings."""
    for name in list(os.environ):
        if name.lower().startswith("npm_config_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    made = Registry()
    async with RawTestServer(made.answer) as server:
        made.url = f"http://127.0.0.1:{server.port}"
        (tmp_path / ".npmrc").write_text(f"; a comment\nproxy=false\nregistry = {made.url}/\n")
        yield made


async def fetched(folder, package=LIBRARY):
    await asyncio.to_thread(fetch, [package], folder / "vendor")
    unpacked = folder / "vendor" / package.name
    return {str(each.relative_to(unpacked)) for each in unpacked.rglob("*") if each.is_file()}


async def test_the_named_files_and_the_licence_are_fetched_once_for_each_lock(registry, tmp_path):
    for _ in range(2):
        assert await fetched(tmp_path) == {"LICENSE", "dist/a.js", "dist/more/b.js"}
    assert registry.asked == [PATH]
    assert (tmp_path / "vendor/@scope/library/dist/a.js").read_text() == "dist/a.js"
    assert await fetched(tmp_path, LIBRARY._replace(files="src/a.js")) == {"LICENSE", "src/a.js"}


async def test_a_tarball_with_another_hash_is_refused_and_the_old_version_is_gone(registry, tmp_path):
    await fetched(tmp_path, LIBRARY._replace(version="1.0.0"))
    registry.faults = [web.Response(body=tarball_of("LICENSE", "dist/a.js"))]
    with pytest.raises(FetchError, match="does not have the hash"):
        await fetched(tmp_path)
    assert not (tmp_path / "vendor").exists()


async def test_a_failure_is_tried_once_more(registry, tmp_path):
    registry.faults = [web.Response(status=503) for _ in range(3)]
    with pytest.raises(FetchError, match=f"cannot fetch {registry.url}{PATH}: Service Unavailable"):
        await fetched(tmp_path)
    assert await fetched(tmp_path)
    assert len(registry.asked) == 4


async def test_the_settings_of_npm_choose_the_registry_and_the_proxy(registry, tmp_path, monkeypatch):
    monkeypatch.setenv("NPM_CONFIG_REGISTRY", f"{registry.url}/variable")
    await fetched(tmp_path / "1")
    (tmp_path / ".npmrc").write_text(f"@scope:registry={registry.url}/scope\nproxy={registry.url}")
    await fetched(tmp_path / "2")
    # A proxy is asked for the whole URL.
    assert registry.asked == [f"/variable{PATH}", f"{registry.url}/scope{PATH}"]


async def test_a_password_in_the_registrys_url_is_not_printed(registry, tmp_path, monkeypatch):
    monkeypatch.setenv("npm_config_registry", registry.url.replace("//", "//ada:secret@"))
    with pytest.raises(FetchError, match=r"^a registry with a user name and password is not supported$"):
        await fetched(tmp_path)


@pytest.mark.exhaustive
async def test_a_silent_registry_is_given_up(registry, tmp_path, monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        monkeypatch.setenv("npm_config_registry", f"http://127.0.0.1:{silent.getsockname()[1]}")
        with pytest.raises(FetchError, match="timed out"):
            await fetched(tmp_path)


async def test_a_master_without_the_libraries_says_so_until_they_are_there(tmp_path):
    package = Path(orchestra.__file__).parent
    vendor = "features/dashboard/page/vendor"
    shutil.copytree(package, tmp_path / "orchestra")
    (tmp_path / "orchestra" / vendor).rename(tmp_path / "vendor")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = f"--server {address} dashboard --url=https://dash.example.com"
    async with (
        started("master", tmp_path, {"listen": address}, before=("env", "-C", tmp_path)),
        aiohttp.ClientSession(f"http://{address}") as http,
    ):
        async with http.get("/dashboard/") as response:
            problem = await response.text()
        assert response.status == 503
        assert "has no dashboard" in problem
        assert "npm_config_registry" in problem
        assert f"warning: {problem}\n" in (await typed(command))[2]

        (tmp_path / "vendor").rename(tmp_path / "orchestra" / vendor)
        async with http.get("/dashboard/vendor/preact/dist/preact.mjs") as response:
            assert (response.status, response.content_type) == (200, "text/javascript")
        code, _, err = await typed(command)
        assert (code, "warning" in err) == (0, False)
