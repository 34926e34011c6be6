"""`orchestra up --watch`, as typed."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import aiohttp

from orchestra.aio.backoff import Backoff
from tests.unit.images.building.sources import folder

EXAMPLE = (Path(__file__).parents[2] / "examples/app/main.py").read_text()


async def answer_of(address):
    """A node learns of an endpoint a moment after the pod runs."""
    backoff = Backoff(5, 200)
    async with aiohttp.ClientSession() as http:
        while True:
            try:
                async with http.get(address) as response:
                    return await response.text()
            except aiohttp.ClientConnectionError:
                await asyncio.sleep(backoff.next_ms() / 1000)


async def test_each_save_runs_and_failures_are_shown(tmp_path):
    app = folder(tmp_path / "My App", {"notes": ""})
    process = await asyncio.create_subprocess_exec(
        *(Path(sys.executable).with_name("orchestra"), "up", "--port=0", "--agents=1", "--watch", app),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=os.environ | {"XDG_CACHE_HOME": str(tmp_path)},
    )

    async def until(*words):
        said = ""
        while not all(each in said for each in words):
            line = (await process.stdout.readline()).decode()
            assert line, "it has ended"
            print(line, end="")
            said += line
        return said

    try:
        async with asyncio.timeout(120):
            await until("cannot tell what starts")
            folder(app, {"main.py": EXAMPLE})
            address = (await until("saying Hello", "answers at")).partition("answers at")[2].split()[0]
            assert "Hello from my-app-" in await answer_of(address)
            folder(app, {"main.py": "def"})
            await until("SyntaxError", "exit code 1")
            (folder(app, {"main.py~": EXAMPLE.replace("Hello", "Ahoy")}) / "main.py~").rename(app / "main.py")
            await until("saying Ahoy")
            assert "Ahoy from my-app-" in await answer_of(address)
    finally:
        process.send_signal(signal.SIGINT)
        rest, _ = await process.communicate()
    assert (process.returncode, b"Traceback" in rest) == (0, False), rest
    assert not list(tmp_path.glob("orchestra/scratch-*"))
