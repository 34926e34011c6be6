"""`compose run` and `compose exec` as scripts use them: in pipelines, with signals, and with their flags."""

import asyncio
import hashlib
import json
import os
import random
import signal
import subprocess

import pytest
import pytest_asyncio

from orchestra.objects.kinds import POD, SERVICE
from tests.integration.features.compose.site import open_site
from tests.integration.features.compose.test_commands import fetch
from tests.needs import needs, needs_root
from tests.waiting import until

pytestmark = [needs_root, needs("nft", "busybox"), pytest.mark.asyncio(loop_scope="module")]

PROJECT = """
services:
  db: {image: busybox, init: true, restart: always, command: sleep 999}
  tool: {image: busybox}
  web:
    image: busybox
    init: true
    restart: always
    command: httpd -f -p 80 -h /site
    ports: ["8080:80"]
    volumes: ["./site:/site", "cache:/cache", /scratch]
    networks: {default: {aliases: [www]}}
volumes: {cache: {}}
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
    folder = site.project("shop", PROJECT, {"site/index.html": "live", "draft/index.html": "draft"})
    await folder.type("compose up -d db web")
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


async def names_of(site, kind):
    return [each.metadata.name for each in await site.client.list(kind, "shop")]


@pytest.mark.parametrize(
    "number", [signal.SIGINT, pytest.param(signal.SIGTERM, marks=pytest.mark.exhaustive)]
)
async def test_run_passes_signals_on_while_its_input_is_stuck(shop, number):
    script = f"trap 'echo caught; exit 7' {number:d}; echo ready; sleep 999 & wait"
    with os.fdopen(os.open("/dev/zero", os.O_RDONLY), "rb") as zeros:
        async with shop.start(f'compose run --rm tool sh -c "{script}"', stdin=zeros) as process:
            assert await process.stdout.readline() == b"ready\n"
            process.send_signal(number)
            assert await process.stdout.read() == b"caught\n"
            assert await process.wait() == 7


async def test_the_third_interrupt_removes_a_container_that_ignores_signals(site, shop):
    script = "trap 'echo no' INT; trap exit TERM; echo ready; while :; do sleep 999 & wait; done"
    async with shop.start(f'compose run --name stubborn tool sh -c "{script}"') as process:
        for line in (b"ready\n", b"no\n", b"no\n"):
            await process.stdout.readuntil(line)
            process.send_signal(signal.SIGINT)
        assert await process.wait() == 143
    await until(lambda: names_of(site, POD), lambda names: "stubborn" not in names)


@pytest.mark.parametrize(("command", "code"), [("run --rm --name piped web", 1), ("exec web", 141)])
async def test_a_command_outlives_a_closed_pipe(site, shop, command, code):
    reader, writer = os.pipe()
    os.close(reader)
    script = f"head -c 5000000 /dev/zero && touch /site/done-{code}"
    async with shop.start(f"compose {command} sh -c '{script}'", stdout=writer, stderr=PIPE) as process:
        os.close(writer)
        assert await process.wait() == code
    await until((shop.path / f"site/done-{code}").exists)
    await until(lambda: names_of(site, POD), lambda names: "piped" not in names)


async def test_exec_detaches(shop):
    script = "until [ -e /site/go ]; do sleep 0.05; done; seq 100000 && touch /site/detached"
    assert (await shop.type(f"compose exec -d web sh -c '{script}'")).out == ""
    shop.write("site/go", "")
    await until((shop.path / "site/detached").exists)
    assert "not found" in (await shop.type("compose exec -d web nonsense", code=1)).err


async def test_run_has_its_own_mounts_names_and_ports(site, shop):
    await shop.type("compose exec web touch /cache/kept /scratch/private")
    line = "compose run --rm -v ./draft:/site:ro -v cache:/again web sh -c 'cat /site/*; ls /again /scratch'"
    assert (await shop.type(line)).out == "draft/again:\nkept\n\n/scratch:\n"

    await shop.type("compose stop web")
    line = "compose run -d --name debug --service-ports --use-aliases -v ./draft:/site web"
    assert (await shop.type(line)).out == "debug\n"
    assert await until(lambda: fetch("http://127.0.0.1:8080"), retry_on=OSError) == b"draft"
    assert (
        json.loads((await shop.type("compose ps --format json web")).out)["Ports"] == "0.0.0.0:8080->80/tcp"
    )
    for name in ("www", "web"):
        script = f"until wget -qO- {name}; do sleep 0.1; done"
        assert (await shop.type(f"compose exec db sh -c '{script}'")).out == "draft"

    # The pod stays, and gives its port back.
    await shop.type("exec -n shop debug -- sh -c 'killall httpd; sleep 99'", code=137)
    await until(lambda: names_of(site, SERVICE), lambda names: not any("-run-" in name for name in names))
    await shop.type("compose start web")
    assert await until(lambda: fetch("http://127.0.0.1:8080"), retry_on=OSError) == b"live"


@pytest.mark.exhaustive
async def test_run_does_not_start_if_its_port_is_taken(site, shop):
    said = await shop.type("compose run --name rival -p 8080:81 web touch /site/rival", code=1)
    assert "the ports cannot be published" in said.err
    assert not (shop.path / "site/rival").exists()
    await until(lambda: names_of(site, POD), lambda names: "rival" not in names)
