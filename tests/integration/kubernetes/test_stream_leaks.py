"""A watch or an exec that has ended leaves nothing in a master's memory, and neither does its connection.

A master freezes old objects (`aio/collector.py`), so reference counting alone has to free a long request.
"""

import asyncio
import gc

import pytest

from orchestra.aio.rpc.native.tls import TlsTransport
from orchestra.api.rest.calls import RestCall
from orchestra.api.rest.pods.channels import StreamChannel
from tests.integration.access.secure_master import secure_master
from tests.integration.kubernetes.kubectl import Kubectl
from tests.waiting import until


@pytest.fixture
async def master(tmp_path):
    async with secure_master(tmp_path / "m1") as running:
        gc.disable()
        gc.freeze()
        yield running
        gc.unfreeze()
        gc.enable()


def count(*types: type) -> int:
    return sum(type(each) in types for each in gc.get_objects())


async def until_freed(case: str) -> None:
    await until(
        lambda: count(RestCall, StreamChannel), lambda kept: not kept, what=f"freed objects after {case}"
    )
    # A timer may keep a connection for a while, but a reference cycle must not.
    connections = count(TlsTransport)
    gc.collect()
    assert count(TlsTransport) == connections, case


async def start_watch(user: Kubectl, **variables: str) -> asyncio.subprocess.Process:
    words = ("kubectl", "get", "--raw", "/api/v1/namespaces/default/configmaps?watch=1&allowWatchBookmarks=1")
    watch = await asyncio.create_subprocess_exec(
        *words, stdout=asyncio.subprocess.PIPE, env=user.environment | variables
    )
    assert b"ADDED" in await watch.stdout.readline()
    return watch


async def test_streams_are_freed_without_the_cycle_collector(master, tmp_path):
    user = await Kubectl.of_new_user(master.owner, master.address, tmp_path, "ann", groups=())
    for variables in ({}, {"DISABLE_HTTP2": "1"}):
        await master.good("create rolebinding ann --clusterrole edit --user ann")
        watch = await start_watch(user, **variables)
        watch.kill()
        await watch.communicate()
        await until_freed(f"a watch whose client has died, with {variables}")

        watch = await start_watch(user, **variables)
        await master.good("delete rolebinding ann")
        await watch.communicate()
        await until_freed(f"a watch whose user has lost the right, with {variables}")

    await master.good("create rolebinding ann --clusterrole edit --user ann")
    await user.good("""run web --image=web --overrides='{"spec": {"nodeName": "absent"}}'""")
    for websockets in ("true", "false"):
        said = await user.run("exec web -- true", KUBECTL_REMOTE_COMMAND_WEBSOCKETS=websockets)
        assert "absent" in said.err
        await until_freed(f"an exec, with WebSockets {websockets}")
