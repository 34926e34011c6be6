"""sig-node: reaching into pods.

Kubernetes asks for these over websockets. There is no REST server yet: the behaviour is held over our own gRPC
streams, by the client that such a server would stand on.
"""

import asyncio

import pytest

from orchestra.objects.kinds import POD
from tests.conformance.place import SLEEP, Place, container, is_over, is_running, pod
from tests.waiting import DEADLINE_SECONDS

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("node")]

EVERY_BYTE = bytes(range(256)) * 40


async def test_exec_over_websockets(place: Place) -> None:
    """exec over websockets (here: over gRPC): stdout, stderr and the exit code of a command"""
    await place.create(pod("p", container(*SLEEP)))
    await place.until(POD, "p", is_running)
    words = ["/bin/sh", "-c", "cat; echo wrong >&2; exit 5"]
    async with place.client.exec(place.namespace, "p", words, stdin=True) as command:
        ended = await command.communicate(EVERY_BYTE)
    assert (ended.exit_code, ended.stderr) == (5, b"wrong\n")
    assert ended.stdout == EVERY_BYTE


async def test_logs_over_websockets(place: Place) -> None:
    """logs over websockets (here: over gRPC): a container's output, byte by byte"""
    script = "import sys; sys.stdout.buffer.write(bytes(range(256)) * 40)"
    await place.create(pod("p", container("python3", "-c", script), restartPolicy="Never"))
    await place.until(POD, "p", is_over)
    async with asyncio.timeout(DEADLINE_SECONDS):
        assert b"".join([piece async for piece in place.client.logs(place.namespace, "p")]) == EVERY_BYTE
