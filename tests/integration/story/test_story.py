"""One owner follows the manual from the first installation to the loss of all machines, with default flags.

Two things differ from the pages, because the machines reach no package index: the test's virtual environment
stands in for the one that the installer would download, and the internet's services are those of internet.py.
"""

import asyncio
import shlex
import sys
from pathlib import Path

import pytest

from tests.docker_engine import needs_docker
from tests.integration.features.sign_in.identity_provider import CLIENT_SECRET
from tests.integration.fleet.laptop import ROOT
from tests.integration.fleet.wheels import wheel_of
from tests.integration.story import internet
from tests.integration.story.checks import Rows, check_exposure, check_sites, status_with
from tests.integration.story.manual import written
from tests.integration.story.world import World, world_in
from tests.needs import needs, needs_sites
from tests.waiting import until

pytestmark = [
    needs_sites,
    needs_docker,
    needs("haproxy", "curl", "helm", "restic", "busybox"),
    pytest.mark.exhaustive,
    pytest.mark.timeout(3600),
]

NEWER = "9.1"
ORCHESTRA = f"{sys.executable} -P -m orchestra"
NEWER_ORCHESTRA = f"env PYTHONPATH=/var/tmp/newer {ORCHESTRA}"
S3 = ("nas.example:9000", internet.S3)

INSTALL = written(
    "getting-started/installing.md", "sudo python3 orchestra ", ("python3 orchestra", ORCHESTRA)
)
MIGRATE = written("getting-started/from-compose.md", "sudo orchestra compose migrate", (" --dry-run", ""))
MAKE_SECRETS = [
    written("how-to/backups.md", "printf", ("YOUR_KEY_ID", "tester"), ("YOUR_SECRET_KEY", "secret")),
    written("how-to/backups.md", "openssl"),
]
ENABLE_BACKUPS = written("how-to/backups.md", "orchestra backup enable", S3)
BACK_UP = written("how-to/backups.md", "orchestra backup now")
NOTIFY = written(
    "how-to/notifications.md", "orchestra notify add", ("ntfys://ntfy.sh", f"https://{internet.WEBHOOK}")
)
ADD_MASTERS = written("getting-started/installing.md", "orchestra fleet add")
ADD_VM = written("how-to/sites.md", "orchestra fleet add")
INSTALL_CHART = written("how-to/kustomize-and-helm.md", "orchestra apply ./chart")
PUBLISH = [
    written(
        "how-to/protected-applications.md",
        "orchestra sign-in enable",
        ("id.example.org", f"{internet.PROVIDER}:8443"),
    ),
    written("how-to/protected-applications.md", "orchestra dashboard publish"),
    written("how-to/protected-applications.md", "orchestra expose", ("photos", "wiki"), ("family", "admins")),
    written(
        "how-to/exposing.md", "orchestra expose deploy/wiki", ("/wiki", "/web -n notes"), ("wiki", "notes")
    ),
]
REHEARSE = written("how-to/chaos.md", "orchestra chaos rehearse") + " -A --yes"
UPGRADE = [
    written("how-to/upgrading.md", "orchestra snapshot save"),
    written(
        "how-to/upgrading.md",
        "sudo python3",
        ("python3 orchestra_cluster-NEWER-py3-none-any.whl/orchestra", NEWER_ORCHESTRA),
    ),
    written("how-to/upgrading.md", "orchestra fleet upgrade"),
]
TAKE_OVER = written("how-to/fleet.md", "orchestra fleet up pi@pi2")
CHOOSE_BACKUP = (
    f"{written('how-to/restoring.md', 'BUCKET=', S3)}; {written('how-to/restoring.md', 'BACKUP=')}"
)
REMOVE = written("how-to/restoring.md", "orchestra fleet remove", ("pi2", "pi1"))
REVOKE = written("how-to/fleet.md", "orchestra revoke", ("pi2", "pi1"))
REPLACE = written("how-to/fleet.md", "orchestra fleet add pi@pi6")
RESTORE_VOLUMES = written("how-to/restoring.md", "orchestra backup restore", (" photos", ""))
RESTORE_ALL = written("how-to/restoring.md", "orchestra fleet up", ("pi@new3", "pi@new3 root@vm2"))


class Story:
    """The steps, in their order. Each ends with `check`."""

    def __init__(self, world: World, folder: Path) -> None:
        self.world = world
        self.folder = folder
        self.rows = Rows(world.machines.address("pi1"))
        # The machine at which the owner types, and the cluster's public VM.
        self.terminal = "pi1"
        self.vm = ""
        self.has_sites = False
        # How many rows had been acknowledged when the last backup began.
        self.saved_rows = 0

    async def type(self, *lines: str, code: int = 0) -> str:
        return "".join([await self.world.type(self.terminal, line, code) for line in lines])

    async def check(self, *in_status: str) -> None:
        await self.rows.check()
        await check_exposure(self.world, self.terminal, self.vm)
        if self.has_sites:
            await check_sites(self.world, self.vm, self.rows.address, self.folder / "cookies")
        await status_with(self.world, self.terminal, 0, *in_status)

    async def back_up(self) -> None:
        self.saved_rows = len(self.rows.acknowledged)
        await self.type(BACK_UP)

    def lose(self, *machines: str) -> None:
        for name in machines:
            self.world.machines.power_off(name)

    def unpack_newer_version(self, machine: str) -> None:
        (wheel,) = self.folder.glob("*.whl")
        self.world.machines.run(machine, f"{sys.executable} -m zipfile -e {wheel} /var/tmp/newer")

    async def install_beside_docker(self) -> None:
        await asyncio.to_thread(self.world.start_docker, "pi1")
        await self.type(f"cp -r {ROOT}/tests/integration/features/compose/projects/notes .")
        await self.type("cd notes && docker-compose --progress quiet up -d --wait", INSTALL)
        await self.check("Nodes:    1 of 1 ready", "No applications")

    async def move_over_from_docker(self) -> None:
        await self.type(f"cd notes && {MIGRATE}")
        assert await self.type("docker ps --quiet") == ""
        await self.check("statefulset/db", "is not backed up")

    async def turn_on_backups_and_notifications(self) -> None:
        await self.type(*MAKE_SECRETS, ENABLE_BACKUPS, NOTIFY)
        await self.type("tar -c s3-credentials backup-password | ssh desk tar -x")
        assert [each["type"] for each in self.world.internet.webhook.messages] == ["info"]
        await self.check("Backups:  to s3://backups/home")

    async def add_machines(self) -> None:
        await self.type(ADD_MASTERS, ADD_VM)
        self.vm = "vm"
        await self.check("Masters:  3 of 3", "Nodes:    4 of 4")

    async def install_a_chart(self) -> None:
        await self.type(f"cp -r {Path(__file__).parent}/chart .", INSTALL_CHART)
        await self.check("deployment/wiki   2 of 2 ready")

    async def publish(self) -> None:
        services = self.world.internet
        services.lets_encrypt.address = self.world.network.public_address("vm")
        await services.provider.update(redirect_uris=["https://dash.example.org/sign-in/callback"])
        await self.type(f"echo {shlex.quote(CLIENT_SECRET)} >secret.txt", *PUBLISH)
        await self.type("cd notes && orchestra compose up -d")
        self.has_sites = True
        await self.check("https://wiki.example.org", "https://notes.home.arpa")

    async def rehearse(self) -> None:
        said = await self.type(REHEARSE, code=1)
        assert "FAIL  notes/deployment/web: unavailable until node pi1 returned" in said
        assert "wiki: unavailable until" not in said
        await self.check("Nodes:    4 of 4")

    async def upgrade(self) -> None:
        await asyncio.to_thread(wheel_of, self.folder, NEWER)
        self.unpack_newer_version("pi1")
        pods = "orchestra get pods -n notes -o custom-columns=:.metadata.uid,:..restartCount"
        before = await self.type(pods)
        await self.type(*UPGRADE)
        assert (await self.type("orchestra fleet status")).count(f" {NEWER}-") == 4
        assert await self.type(pods) == before
        await self.check(f"Version:  {NEWER}")

    async def lose_the_first_machine(self) -> None:
        """It has the database, the project's folder, and the owner's contexts and list of hosts."""
        await self.back_up()
        self.lose("pi1")
        self.rows.address = self.world.machines.address("pi2")
        self.terminal = "desk"
        self.unpack_newer_version("desk")
        script = f"printf '#!/bin/sh\\nexec {NEWER_ORCHESTRA} \"$@\"\\n' >orchestra"
        await self.type(f"{script} && sudo install orchestra /usr/local/bin", TAKE_OVER)
        await status_with(self.world, "desk", 1, "pi1 (not ready)", "Problem: statefulset/db")
        problems = self.world.internet.webhook.problems
        await until(problems, lambda sent: any("node/pi1" in each for each in sent), seconds=600)

        await self.type(REMOVE)
        await status_with(self.world, "desk", 1, "Nodes:    3 of 3", "Problem: statefulset/db")
        del self.rows.acknowledged[self.saved_rows :]
        await self.type(RESTORE_VOLUMES, REVOKE, REPLACE)
        await self.back_up()
        await self.check("Masters:  3 of 3", "Nodes:    4 of 4")

    async def lose_all_machines(self) -> None:
        await self.back_up()
        self.lose("pi2", "pi3", "pi6", "vm")
        self.rows.address = self.world.machines.address("new2")
        await status_with(self.world, "desk", 3, "does not answer")
        del self.rows.acknowledged[self.saved_rows :]
        self.vm = "vm2"
        self.world.internet.lets_encrypt.address = self.world.network.public_address("vm2")
        await self.type(f"{CHOOSE_BACKUP}; {RESTORE_ALL}")
        assert "orchestra backup enable" in (await self.world.attempt("desk", "orchestra status"))[1]
        await self.type("orchestra backup enable", "orchestra notify test")
        assert "REVISION: 2" in await self.type(f"cp -r {Path(__file__).parent}/chart .", INSTALL_CHART)
        await self.check("Nodes:    4 of 4", "Backups:  to s3://backups/home")


async def test_the_story(tmp_path):
    async with world_in(tmp_path) as world:
        story = Story(world, tmp_path)
        writing = asyncio.create_task(story.rows.write_forever())
        try:
            await story.install_beside_docker()
            await story.move_over_from_docker()
            await story.turn_on_backups_and_notifications()
            await story.add_machines()
            await story.install_a_chart()
            await story.publish()
            await story.rehearse()
            await story.upgrade()
            await story.lose_the_first_machine()
            await story.lose_all_machines()
        finally:
            writing.cancel()
            await asyncio.wait([writing])
