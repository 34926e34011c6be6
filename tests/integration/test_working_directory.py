"""A container's working directory is made where there is none, as container engines do."""

import os
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra.pb import core
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import ISOLATIONS, main_of, pod, running, seen, settings
from tests.needs import needs_root

IS_ROOT = os.geteuid() == 0


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as found:
        yield found


def in_directory(name: str, where: str) -> core.Pod:
    """A pod that writes there, and has a volume at /work."""
    wanted = pod(name, ["sh", "-c", 'pwd; touch made && ls "$VOLUME_V"'], "Never")
    wanted.spec.volumes.add(name="v").volumeSource.emptyDir.SetInParent()
    container = wanted.spec.containers[0]
    container.workingDir = where
    container.volumeMounts.add(name="v", mountPath="/work")
    container.terminationMessagePolicy = "FallbackToLogsOnError"
    return wanted


def has_ended(found: core.Pod) -> bool:
    return found.status.phase in ("Succeeded", "Failed")


@pytest.mark.parametrize("isolation", ISOLATIONS)
async def test_one_in_a_volume_is_made_there(master: Master, tmp_path: Path, isolation: str) -> None:
    async with running(settings(master, tmp_path, runtime=isolation)):
        await master.client.create(in_directory("build", "/work/deep/build"))
        found = await seen(master, "build", has_ended)
        assert found.status.phase == "Succeeded", found
        async with master.client.logs("default", "build") as pieces:
            said = b"".join([piece async for piece in pieces]).decode().split("\n")
        assert said[0].endswith("/deep/build")
        assert said[1] == "deep"


@needs_root
async def test_it_belongs_to_whom_the_container_runs_as_and_not_to_the_node(
    master: Master, tmp_path: Path
) -> None:
    async with running(settings(master, tmp_path, runtime="namespaces")):
        wanted = in_directory("user", "/srv/orchestra-test/app")
        wanted.spec.securityContext.runAsUser = 1000
        await master.client.create(wanted)
        sealed = in_directory("sealed", "/srv/orchestra-test/app")
        # It is made before the root becomes read-only.
        sealed.spec.containers[0].securityContext.readOnlyRootFilesystem = True
        sealed.spec.containers[0].command[:] = ["pwd"]
        await master.client.create(sealed)
        for name in ("user", "sealed"):
            found = await seen(master, name, has_ended)
            assert found.status.phase == "Succeeded", found
    assert not Path("/srv/orchestra-test").exists()


async def test_without_namespaces_the_node_gets_no_directories(master: Master, tmp_path: Path) -> None:
    async with running(settings(master, tmp_path)):
        await master.client.create(in_directory("lost", "/srv/orchestra-test/app"))
        found = await seen(master, "lost", has_ended)
        assert main_of(found).state.terminated.message == (
            "working directory: /srv/orchestra-test/app: No such file or directory (create it on the "
            "node, or use a volume)"
        )
    assert not Path("/srv/orchestra-test").exists()
