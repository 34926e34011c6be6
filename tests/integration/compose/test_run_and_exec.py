"""`compose run` and `compose exec` as scripts use them: in pipelines, with signals, and with their flags."""

import asyncio
import hashlib
import os
import random
import subprocess

import pytest
import pytest_asyncio

from tests.integration.compose.site import open_site
from tests.needs import needs, needs_root

pytestmark = [needs_root, needs("nft", "busybox"), pytest.mark.asyncio(loop_scope="module")]

PROJECT = """
services:
  db: {image: busybox, init: true, restart: always, command: sleep 999}
  tool: {image: busybox}
"""
PIPE = subprocess.PIPE
# A container's log keeps 50 MiB.
BEYOND_THE_LOG_MB = 64


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def site(tmp_path_factory):
    async with open_site(tmp_path_factory.mktemp("site")) as opened:
        yield opened


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shop(site):
    folder = site.project("shop", PROJECT)
    await folder.type("compose up -d db")
    return folder


@pytest.mark.parametrize("command", ["run --rm -T tool", "exec -T db"])
@pytest.mark.parametrize("megabytes", [BEYOND_THE_LOG_MB, pytest.param(1024, marks=pytest.mark.exhaustive)])
async def test_data_passes_in_both_directions_with_a_slow_reader(shop, command, megabytes):
    block = random.Random(0).randbytes(1 << 20)
    sent = hashlib.sha256()
    received = hashlib.sha256()
    blocks_sent = 0
    is_moving = asyncio.Event()

    async def send(stdin):
        nonlocal blocks_sent
        for number in range(megabytes):
            data = b"%8d" % number + block[8:]
            sent.update(data)
            stdin.write(data)
            await stdin.drain()
            blocks_sent += 1
            is_moving.set()
        stdin.close()

    async def pause_until_the_input_stalls():
        while is_moving.is_set():
            is_moving.clear()
            await asyncio.sleep(0.3)

    line = f"compose {command} sh -c 'echo remark >&2; cat; exit 3'"
    async with shop.start(line, stderr=PIPE, seconds=10 * megabytes) as process:
        sending = asyncio.create_task(send(process.stdin))
        for number in range(megabytes):
            received.update(await process.stdout.readexactly(1 << 20))
            if number % 100 == 0:
                await pause_until_the_input_stalls()
                assert blocks_sent - number < 32, "the buffers on the way are bounded"
        await sending
        assert await process.stdout.read() == b""
        assert received.digest() == sent.digest()
        assert (await process.stderr.read()).endswith(b"remark\n")
        assert await process.wait() == 3


@pytest.mark.parametrize("flags", ["-T", "--interactive=false"])
async def test_a_short_command_keeps_its_streams_apart(shop, flags):
    said = await shop.type(f"compose run --rm {flags} tool sh -c 'echo remark >&2; printf payload'")
    assert (said.out, said.err) == ("payload", "remark\n")


async def test_a_terminal_gets_the_output_of_a_short_command(shop):
    ours, theirs = os.openpty()
    async with shop.start("compose run --rm tool seq 3", stdin=theirs, stdout=theirs, stderr=PIPE) as process:
        assert await process.wait() == 0
    assert os.read(ours, 100) == b"1\r\n2\r\n3\r\n"
    os.close(ours)
    os.close(theirs)
