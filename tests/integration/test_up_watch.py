"""`orchestra up --watch`, as typed."""

import asyncio
import os
import signal
import sys
from pathlib import Path

import aiohttp

from tests.integration.clusters import PATIENT
from tests.unit.features.registry.sources import folder
from tests.waiting import until, until_heard

EXAMPLE = (Path(__file__).parents[2] / "examples/app/main.py").read_text()


async def answer_of(address):
    """A node learns of an endpoint a moment after the pod runs."""
    async with aiohttp.ClientSession() as http:

        async def page():
            async with http.get(address) as response:
                return await response.text()

        return await until(page, retry_on=aiohttp.ClientConnectionError)


async def test_each_save_runs_and_failures_are_shown(tmp_path):
    app = folder(tmp_path / "My App", {"notes": ""})
    process = await asyncio.create_subprocess_exec(
        *(
            Path(sys.executable).with_name("orchestra"),
            "up",
            "--port=0",
            "--agents=1",
            PATIENT,
            "--watch",
            app,
        ),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=os.environ | {"XDG_CACHE_HOME": str(tmp_path)},
    )

    async def shown(*words):
        return (await until_heard(process.stdout, *map(str.encode, words))).decode()

    try:
        await shown("cannot tell what starts")
        folder(app, {"main.py": EXAMPLE})
        address = (await shown("saying Hello", "answers at")).partition("answers at")[2].split()[0]
        assert "Hello from my-app-" in await answer_of(address)
        folder(app, {"main.py": "def"})
        await shown("SyntaxError", "exit code 1")
        (folder(app, {"main.py~": EXAMPLE.replace("Hello", "Ahoy")}) / "main.py~").rename(app / "main.py")
        await shown("saying Ahoy")
        assert "Ahoy from my-app-" in await answer_of(address)
    finally:
        process.send_signal(signal.SIGINT)
        rest, _ = await process.communicate()
    assert (process.returncode, b"Traceback" in rest) == (0, False), rest
    assert not list(tmp_path.glob("orchestra/scratch-*"))
