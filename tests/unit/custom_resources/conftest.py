"""A master with its controllers, behind a gRPC connection in memory."""

import io
import shlex
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestra.cli.main import run
from orchestra.client import Client
from orchestra.control.controllers.framework.settings import ControllerSettings
from tests.contract.apis.grpc_api import grpc_api
from tests.unit.control.controllers.cluster import World
from tests.webhook_servers import Servers


@pytest.fixture
def servers():
    return Servers()


@pytest.fixture
async def world():
    made = World(ControllerSettings())
    await made.start()
    yield made
    await made.stop()


@pytest.fixture
async def client(world, servers):
    async with grpc_api(world.objects) as api:
        # The server has set the real one.
        world.objects.remote.transport = servers
        yield api


@dataclass
class Shell:
    """Runs command lines in a folder. Returns exit code, output and errors."""

    client: Client

    async def __call__(self, line):
        out, err = io.StringIO(), io.StringIO()
        code = await run(["--server", self.client.target, *shlex.split(line)], out=out, err=err)
        return code, out.getvalue(), err.getvalue()

    async def good(self, line):
        code, out, err = await self(line)
        assert (code, err) == (0, ""), line
        return out

    async def bad(self, line):
        code, _, err = await self(line)
        assert code, line
        return err

    def write(self, name, *documents):
        Path(name).write_text("---\n".join(documents))


@pytest.fixture
def shell(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config"))
    return Shell(client)
