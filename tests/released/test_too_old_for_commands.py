"""Clients and installers refuse a release before the last one, and the printed advice works."""

import shlex

import pytest

from orchestra import __version__
from tests.integration.fleet.laptop import INVENTORY, ROLLED_OUT, Laptop, Terminal, assert_bare
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.test_install import ORCHESTRA
from tests.needs import needs_pod_network
from tests.released.site import Site
from tests.released.versions import VERSIONS, old_code

TOO_OLD = VERSIONS[-2]
ADDRESS = "127.84.0.1:7170"
ADVICE = "upgrade through each release in between"
SYNC_PROGRAM = """
import sys
from orchestra.base.errors import OrchestraError
from orchestra.client import SyncClient

try:
    SyncClient(sys.argv[1]).delete("namespaces", "", "shop")
except OrchestraError as error:
    print(error)
"""


async def test_a_client_neither_reads_from_nor_writes_to_such_a_master(tmp_path):
    old = old_code(TOO_OLD)
    async with Site(tmp_path) as site:
        await site.start("m1", "master", "--data-dir", "m1", "--listen", ADDRESS, code=old)
        await site.until_done("get", "namespace", "default", "-s", ADDRESS, code=old)
        for words in (("get", "namespaces"), ("create", "namespace", "shop")):
            code, _, said = await site.run(*words, "-s", ADDRESS)
            assert (code, f"runs Orchestra {TOO_OLD}" in said, ADVICE in said) == (1, True, True), said
        program = await site.python(SYNC_PROGRAM, ADDRESS)
        assert ADVICE in (await program.communicate())[0].decode()
        assert "shop" not in await site.printed("get", "namespaces", "-s", ADDRESS, code=old)


@needs_pod_network
@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
async def test_a_fleet_is_refused_and_then_stops_and_starts_as_a_whole(tmp_path):
    code = old_code(TOO_OLD)
    with Machines(tmp_path, 3) as machines:
        laptop = Laptop(tmp_path, machines)
        with_release = f"export PYTHONPATH={shlex.quote(f'{code}:{code}/agents')};"
        (laptop.home / "fleet.yaml").write_text(INVENTORY % ", ".join(machines.names))
        await laptop.type(f"{with_release} orchestra fleet up -f fleet.yaml")
        await laptop.type(f"{with_release} orchestra apply -f examples/web.yaml && {ROLLED_OUT}")

        def files():
            return [
                machines.run(name, "ls /opt/orchestra/releases /opt/orchestra") for name in machines.names
            ]

        before = files()
        last = machines.names[-1]
        for words in ("up", f"add {last}", f"reboot {last}", f"remove {last}"):
            assert ADVICE in await laptop.type(f"orchestra fleet {words}", code=1), words
        refusal = await laptop.type("orchestra fleet upgrade", code=1)
        assert files() == before

        for command in refusal.partition("with the new one:\n")[2].splitlines():
            await laptop.type(command)
        assert set((await laptop.releases()).values()) == {__version__.removesuffix(".dev0")}
        await laptop.type(f"{ROLLED_OUT} && orchestra exec deployment/web -- true")

        assert "more than one release back" in await laptop.upgrade(TOO_OLD, code=1)
        await laptop.type("orchestra fleet reset --yes --delete-data")
        assert_bare(machines)


@needs_pod_network
@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
async def test_an_installed_machine_is_refused_until_it_is_stopped(tmp_path):
    code = old_code(TOO_OLD)
    with Machines(tmp_path, 1) as machines:
        machine = Terminal(machines, machines.names[0])
        machine.root(f"export PYTHONPATH={code}:{code}/agents; {ORCHESTRA} install")
        machine.root("orchestra create deployment web -- sleep 1h && orchestra rollout status deployment/web")
        assert ADVICE in machine.root(f"{ORCHESTRA} install", 1)
        assert ADVICE in machine.root(f"{ORCHESTRA} install --upgrade", 1)

        machine.root("orchestra service stop agent && orchestra service stop master")
        machine.root(f"{ORCHESTRA} install --upgrade")
        assert machine.root("orchestra version").count(__version__) == 2
        await machine.until("orchestra exec deployment/web -- echo it runs", "it runs")
