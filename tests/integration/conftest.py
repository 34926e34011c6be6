"""What several of the tests on real processes start from."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from orchestra_agent.runtime.launcher import clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.api_master import serving
from tests.integration.etcd_server import EtcdServer
from tests.integration.machine import Machine
from tests.integration.shell import Shell


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdServer]:
    """A lone etcd with its own default limits, for the tests of one module."""
    server = EtcdServer(tmp_path_factory.mktemp("etcd"))
    server.start()
    yield server
    server.kill()


@pytest.fixture
async def isolated(tmp_path: Path) -> AsyncIterator[Machine]:
    """A runtime with namespaces, which takes privilege."""
    runtime = await LocalRuntime.open(tmp_path, "namespaces")
    await runtime.recover()
    found = Machine(runtime, tmp_path)
    yield found
    await found.close()
    assert clear_leftovers(tmp_path) == 0, "a process was left"


@pytest.fixture
async def shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Shell]:
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "none.yaml"))
    monkeypatch.delenv("ORCHESTRA_SERVER", raising=False)
    for name in ("ORCHESTRA_EDITOR", "KUBE_EDITOR", "VISUAL"):
        monkeypatch.delenv(name, raising=False)
    async with serving() as master:
        yield Shell(master, tmp_path)
