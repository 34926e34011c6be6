"""The computer from which a test types `orchestra fleet`, and what the tests of fleets share."""

import asyncio
import os
import re
import shlex
import shutil
import sys
from pathlib import Path

from scripts.programs import TOOLS
from tests.integration.fleet.wheels import wheel_of
from tests.integration.laptops.systems import playing

ROOT = Path(__file__).parents[3]
ROLLED_OUT = "orchestra rollout status deployment/web --timeout=5m"
# A busy machine must not count as a lost one.
INVENTORY = "master: {node-eviction-grace: 30s}\nhosts: [%s]\n"
_NO_MIRROR = {"ORCHESTRA_DEBIAN_MIRROR": "file:///nowhere"}
# Packing a bundle takes seconds, so laptops share Orchestra's cache, which finds an archive by its content.
# test_releases.py packs its own.
_SHARED_CACHE = {"XDG_CACHE_HOME": str(TOOLS / "laptops")}


class Laptop:
    """Has a checkout's examples, and knows the machines by name. Its Python plays `system`.

    With `packs_bundles` it starts with an empty cache, so that packing is tested under that system's file rules.
    """

    def __init__(self, folder, machines, system="linux", *, packs_bundles=False):
        self.system = system
        self._cache = {} if packs_bundles else _SHARED_CACHE
        self.home = folder / "laptop"
        (self.home / "bin").mkdir(parents=True)
        (self.home / "examples").symlink_to(ROOT / "examples")
        # ssh finds ~/.ssh/config by the user's account, not by HOME.
        ssh = shlex.join([shutil.which("ssh"), "-F", str(machines.ssh_config)])
        (self.home / "bin/ssh").write_text(f'#!/bin/sh\nexec {ssh} "$@"\n')
        (self.home / "bin/ssh").chmod(0o755)
        names = (f"resolve = {name}:30080:{machines.address(name)}\n" for name in machines.names)
        (self.home / ".curlrc").write_text("".join(names))

    async def type(self, line, code=0):
        path = f"{self.home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        process = await asyncio.create_subprocess_shell(
            line,
            cwd=self.home,
            env={"HOME": str(self.home), "PATH": path, **_NO_MIRROR, **self._cache, **playing(self.system)},
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        said = (await process.communicate())[0].decode()
        sys.stdout.write(f"$ {line}\n{said}")
        assert process.returncode == code, said
        return said

    async def releases(self):
        rows = [line.split() for line in (await self.type("orchestra fleet status")).splitlines()[1:]]
        return {row[0]: re.match(r"[\d.]+", row[2])[0] for row in rows}

    async def upgrade(self, version, flags="", edits=None, code=0):
        wheel = await asyncio.to_thread(wheel_of, self.home, version, edits or {})
        return await self.type(f"orchestra fleet upgrade --to {wheel.name} --settle 0s {flags}", code)


def assert_bare(machines, *names):
    assert {name: left for name in names or machines.names if (left := machines.traces(name))} == {}
