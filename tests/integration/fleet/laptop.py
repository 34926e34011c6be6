"""The computer from which a test types `orchestra fleet`, and what the tests of fleets share."""

import asyncio
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from scripts.installer.programs import TOOLS
from tests.integration.fleet.wheels import wheel_of
from tests.integration.laptops.systems import playing
from tests.integration.network import as_nobody
from tests.waiting import until

ROOT = Path(__file__).parents[3]
ROLLED_OUT = "orchestra rollout status deployment/web --timeout=5m"
PODS = "orchestra get pods --no-headers -o custom-columns=:.metadata.uid,:.status.containerStatuses[0].restartCount"
# A busy machine must not count as a lost one.
INVENTORY = "master: {node-eviction-grace: 30s}\nhosts: [%s]\n"
_NO_MIRROR = {"ORCHESTRA_DEBIAN_MIRROR": "file:///nowhere", "ORCHESTRA_CONDA_CHANNEL": "file:///nowhere"}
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
        # The words before the shell of each command.
        self._through = ()
        (self.home / "bin").mkdir(parents=True)
        (self.home / "examples").symlink_to(ROOT / "examples")
        self._use_ssh_config(machines.ssh_config)
        names = (f"resolve = {name}:30080:{machines.address(name)}\n" for name in machines.names)
        (self.home / ".curlrc").write_text("".join(names))

    def _use_ssh_config(self, path):
        # ssh finds ~/.ssh/config by the user's account, not by HOME.
        ssh = shlex.join([shutil.which("ssh"), "-F", str(path)])
        (self.home / "bin/ssh").write_text(f'#!/bin/sh\nexec {ssh} "$@"\n')
        (self.home / "bin/ssh").chmod(0o755)

    def give_to_ordinary_user(self, machines):
        """Makes the user nobody the owner of the home directory, and runs all further commands as that user."""
        for name in ("key", "known_hosts"):
            shutil.copy(machines.ssh_config.with_name(name), self.home)
        config = machines.ssh_config.read_text().replace(str(machines.ssh_config.parent), str(self.home))
        (self.home / "ssh_config").write_text(config)
        self._use_ssh_config(self.home / "ssh_config")
        subprocess.run(["chown", "-hR", str(as_nobody.NOBODY), self.home], check=True)
        self._through = (sys.executable, as_nobody.__file__)
        # The shared cache belongs to root.
        self._cache = {}

    async def type(self, line, code=0):
        path = f"{self.home}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        process = await asyncio.create_subprocess_exec(
            *self._through,
            "/bin/sh",
            "-c",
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
        status = await self.type("orchestra fleet status")
        rows = [line.split() for line in status.splitlines()[1:]]
        return {row[0]: re.match(r"[\d.]*\d", row[2])[0] for row in rows}

    async def upgrade(self, version, flags="", edits=None, code=0):
        wheel = await asyncio.to_thread(wheel_of, self.home, version, edits or {})
        return await self.type(f"orchestra fleet upgrade --to {wheel.name} --settle 0s {flags}", code)


class Terminal:
    """Types commands on one machine, as root or as the user pi."""

    def __init__(self, machines, name):
        self.machines = machines
        self.name = name

    def attempt(self, line):
        """Returns the exit code and the output."""
        try:
            return 0, self.machines.run(self.name, f"exec 2>&1; {line}")
        except subprocess.CalledProcessError as error:
            return error.returncode, error.stdout

    def root(self, line, code=0):
        found, said = self.attempt(line)
        sys.stdout.write(f"{self.name}# {line}\n{said}")
        assert found == code, said
        return said

    def pi(self, line, code=0):
        return self.root(f"runuser -u pi -- sh -c {shlex.quote(f'cd; {line}')}", code)

    async def until(self, line, wanted):
        """Repeats a command until its output has a text."""
        await until(lambda: self.attempt(line)[1], lambda said: wanted in said, seconds=120)

    def traces(self):
        return {each for each in self.machines.traces(self.name) if not each.startswith(str(TOOLS))}


def assert_bare(machines, *names):
    traces = {name: left for name in names or machines.names if (left := machines.traces(name))}
    assert traces == {}, traces
