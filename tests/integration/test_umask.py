"""What is made for a pod can be read by any user that its containers run as, whatever started the agent."""

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.pb import core
from orchestra_agent.main import run_agent
from tests.integration.api_master import Master, serving
from tests.integration.test_agent import main_of, pod, seen, settings
from tests.needs import needs_root

pytestmark = needs_root


@pytest.fixture
async def master() -> AsyncIterator[Master]:
    async with serving() as found:
        yield found


@pytest.fixture(params=[0o077, 0o777])
async def hidden(request: pytest.FixtureRequest) -> AsyncIterator[None]:
    """As in the shell of a hardened machine."""
    before = os.umask(request.param)
    yield
    os.umask(before)


@pytest.fixture
def passable() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as found:
        Path(found).chmod(0o711)
        yield Path(found)


def reader() -> core.Pod:
    wanted = pod(
        "reader",
        [
            "sh", "-c",
            'cat "$VOLUME_CONF/greeting" "$VOLUME_KEY/key" "$VOLUME_ABOUT/name" /etc/hosts >/dev/null '
            '&& touch "$VOLUME_ROOM/f" f',
        ],
        "Never",
    )  # fmt: skip
    wanted.spec.securityContext.runAsUser = wanted.spec.securityContext.runAsGroup = 1000
    volumes = {
        name: wanted.spec.volumes.add(name=name).volumeSource for name in ("conf", "key", "about", "room")
    }
    volumes["conf"].configMap.localObjectReference.name = "conf"
    volumes["key"].secret.secretName = "key"
    volumes["about"].downwardAPI.items.add(path="name").fieldRef.fieldPath = "metadata.name"
    volumes["room"].emptyDir.SetInParent()
    main = wanted.spec.containers[0]
    main.terminationMessagePolicy = "FallbackToLogsOnError"
    for name in volumes:
        main.volumeMounts.add(name=name, mountPath=f"/{name}")
    return wanted


@pytest.mark.parametrize("isolation", ["host", "namespaces"])
async def test_another_user_reads_what_is_made_for_it(
    master: Master, tmp_path: Path, passable: Path, hidden: None, isolation: str
) -> None:
    given = settings(master, tmp_path, runtime=isolation)
    if isolation == "host":
        # Where nothing is mounted for it, another user has to pass all the directories above.
        given = replace(given, data_dir=passable / "agent data")
    else:
        # An earlier agent has made them.
        (given.data_dir / "pods").mkdir(parents=True)
    config = core.ConfigMap(data={"greeting": "hello"})
    secret = core.Secret(data={"key": b"secret"})
    for found, name in ((config, "conf"), (secret, "key")):
        found.metadata.name, found.metadata.namespace = name, "default"
        await master.client.create(found)
    stop = asyncio.Event()
    agent = asyncio.create_task(run_agent(given, stop))
    try:
        wanted = reader()
        if isolation == "host":
            # On a disk only the pod's group reads a Secret.
            wanted.spec.securityContext.fsGroup = 1000
        await master.client.create(wanted)
        ended = await seen(master, "reader", lambda pod: pod.status.phase in ("Succeeded", "Failed"))
        assert ended.status.phase == "Succeeded", main_of(ended).state.terminated.message
    finally:
        stop.set()
        await agent
