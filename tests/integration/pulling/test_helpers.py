"""Credential helpers serve the node's own login, and no pull secret runs one."""

import asyncio
import json
import os

import pytest

from orchestra.images.distribution import helpers
from orchestra.images.distribution.endpoints import Login
from orchestra_agent.images.contract import ImageFailure
from tests.faulty_registry import refusal
from tests.integration.pulling.node import secret
from tests.waiting import until

ALI = Login("ali", "sesame")
ANSWER = """echo '{"ServerURL": "", "Username": "ali", "Secret": "sesame"}'"""


@pytest.fixture
def helper(tmp_path, monkeypatch):
    """Installs docker-credential-test with a script, and a config.json. Returns the file that notes its calls."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")

    def install(script, **config):
        program = tmp_path / "docker-credential-test"
        program.write_text(f'#!/bin/sh\necho "$$ $1 $(cat)" >>{tmp_path}/calls\n{script}\n')
        program.chmod(0o755)
        (tmp_path / "config.json").write_text(json.dumps(config))
        return tmp_path / "calls"

    return install


async def saved(host):
    complaints = []
    return await helpers.saved_logins(host, "a", complaints.append), "".join(complaints)


@pytest.mark.parametrize(
    ("config", "host", "asked"),
    [
        ({"credsStore": "test", "auths": {"r.test": {}}}, "r.test:5000", "r.test:5000"),
        ({"credsStore": "test"}, "docker.io", "https://index.docker.io/v1/"),
        ({"credsStore": "absent", "credHelpers": {"r.test": "test"}}, "r.test", "r.test"),
        (
            {"credHelpers": {"https://index.docker.io/v1/": "test"}},
            "docker.io",
            "https://index.docker.io/v1/",
        ),
        ({"credHelpers": {"r.test": "test"}}, "other.test", ""),
        ({"credsStore": "test", "credHelpers": {"r.test": ""}}, "r.test", ""),
    ],
)
async def test_the_helper_of_a_registry_is_asked(helper, config, host, asked):
    calls = helper(ANSWER, **config)
    assert await saved(host) == ([ALI] if asked else [], "")
    assert calls.read_text().split()[1:] == ["get", asked] if asked else not calls.exists()


@pytest.mark.parametrize(
    ("script", "logins", "complaint"),
    [
        ("""echo '{"Username": "<token>", "Secret": "t"}'""", [Login(identity_token="t")], ""),
        ("echo credentials not found in native keychain; exit 1", [], ""),
        ("echo the key ring is locked; exit 1", [], "has failed for r.test: the key ring is locked"),
        (f"{ANSWER}; exit 3", [], "has failed for r.test: exit code 3"),
        ("echo sesame", [], "does not answer with Username and Secret in JSON"),
        ("head -c 3000000 /dev/zero", [], "does not answer with Username and Secret in JSON"),
    ],
)
async def test_the_file_counts_whatever_a_helper_answers(helper, script, logins, complaint):
    helper(script, credsStore="test", auths={"r.test": {"username": "u", "password": "p"}})
    expected = complaint and f"docker-credential-test {complaint}"
    assert await saved("r.test") == ([*logins, Login("u", "p")], expected)


@pytest.mark.parametrize("name", ["absent", "x/../docker-credential-test"])
async def test_a_helper_is_found_only_on_path(helper, tmp_path, monkeypatch, name):
    (tmp_path / "docker-credential-x").mkdir()
    monkeypatch.chdir(tmp_path)
    helper(ANSWER, credsStore=name)
    assert "which is not on PATH" in (await saved("r.test"))[1]


async def test_a_helper_that_hangs_is_killed(helper, monkeypatch):
    calls = helper("exec sleep 1000", credsStore="test")
    asking = asyncio.create_task(saved("r.test"))
    call = await until(lambda: calls.exists() and calls.read_text())
    asking.cancel()
    await asyncio.gather(asking, return_exceptions=True)
    assert not os.path.exists(f"/proc/{call.split()[0]}")
    monkeypatch.setattr(helpers, "_TIMEOUT_S", 0)
    assert await saved("r.test") == ([], "docker-credential-test gives no credentials for r.test in 0 s")


async def test_a_node_runs_its_own_helper_and_none_of_a_pull_secret(helper, node, registry):
    async def guard(request):
        is_known = request.headers.get("Authorization") == ALI.basic()
        return None if is_known else refusal(401, "log in", **{"WWW-Authenticate": "Basic"})

    registry.guard = guard
    registry.push("a:1", [])
    calls, name = helper(ANSWER), f"{registry.address}/a:1"
    naming = json.dumps({"credsStore": "test", "credHelpers": {registry.address: "test"}}).encode()
    with pytest.raises(ImageFailure, match="401"):
        await node.ensure(name, secrets=[naming])
    helper(ANSWER, credsStore="test")
    image = await node.ensure(name, secrets=[secret(registry.address, "sesame")])
    assert not calls.exists()
    assert await node.ensure(name) == image
    helper("echo locked; exit 1", credsStore="test")
    with pytest.raises(ImageFailure, match=r"docker-credential-test has failed for .*: locked; .*401"):
        await node.ensure(name, "Always")
