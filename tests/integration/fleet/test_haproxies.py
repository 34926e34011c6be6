"""HAProxy and wireguard-go come from a mirror of Debian's archive to machines that have none."""

import io
import os
import shutil
from dataclasses import replace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import cpu_architecture
from orchestra.features.ingress.hosts.debian import HAPROXY
from orchestra.features.ingress.hosts.fleet import ensure_haproxy
from orchestra.features.ingress.hosts.haproxy_provider import HAProxyProvider
from orchestra.features.ingress.model import haproxy_program as finding
from orchestra.features.mesh.hosts.wireguard import ensure_wireguard
from orchestra.features.mesh.model.wireguard_program import FLEET_PROGRAM
from orchestra.hosts.debian.archive import DebianArchive
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.programs import ProgramSupply
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.ssh.shell import SshPool
from tests.integration.fleet.debian_mirror import Mirror
from tests.integration.fleet.machines import Machines
from tests.needs import needs, needs_root, needs_sites
from tests.waiting import until

pytestmark = needs("haproxy", "ldd")

START = """printf 'defaults\\n timeout client 9s\\nfrontend f\\n bind 127.0.0.1:80\\n' >/run/proxy.cfg
/opt/orchestra/haproxy/bin/haproxy -W -D -f /run/proxy.cfg -p /run/proxy.pid >/dev/null 2>&1"""
REPLACE_SYSTEMS = """for each in $(which -a haproxy); do
echo 'echo HAProxy version {} +OPENSSL +PCRE2' >$each; done"""
PARTS_IN_USE = "cat /proc/[0-9]*/cmdline | tr '\\0' '\\n' | grep -o 'haproxy-[0-9a-f]\\{12\\}' | sort -u"


@pytest.fixture
def mirror(tmp_path):
    return Mirror(tmp_path / "mirror")


def let_a_day_pass(cache):
    for path in cache.glob(f"{HAPROXY.cache_kind}/*/*"):
        os.utime(path, (1, 1))


@needs_root
async def test_a_node_gets_haproxy_of_its_own_and_gets_its_fixes(mirror, tmp_path):
    out, cache = io.StringIO(), tmp_path / "cache"
    with Machines(tmp_path, 1) as machines:
        async with SshPool(str(machines.ssh_config)) as ssh:
            fleet = FleetOperation(
                [InventoryHost("pi1", roles=frozenset(["agent"]))], ssh, FleetProgress(out), 300
            )
            await fleet.inspect()
            (remote,) = fleet.remotes

            def run(script):
                return machines.run("pi1", script).split()

            async def bring(archive=mirror.archive):
                before = out.tell()
                let_a_day_pass(cache)
                await ensure_haproxy(
                    ProgramSupply(
                        fleet, BundleBuilder(cache=cache, say=fleet.print_line, debian=archive), remote
                    )
                )
                return out.getvalue()[before:]

            away = DebianArchive((tmp_path / "away").as_uri())
            run(REPLACE_SYSTEMS.format("3.0"))
            assert "uses its system's HAProxy" in await bring(away)
            assert "warning" not in out.getvalue()
            run(REPLACE_SYSTEMS.format("9.0"))
            assert "warning: it uses its system's HAProxy 9.0, with which Orchestra has" in await bring(away)
            run(REPLACE_SYSTEMS.format("2.2"))
            assert "warning: it gets no HAProxy, so it serves no Ingress" in await bring(away)
            run(REPLACE_SYSTEMS.format("3.4"))
            assert "copying HAProxy" in await bring()
            assert await bring() == ""
            assert run("cd /opt/orchestra/haproxy/licenses; cat haproxy common/GPL-2") == ["GPLGPL"]
            run(START)
            (first,) = run(PARTS_IN_USE)

            assert "warning: it keeps its HAProxy" in await bring(away)
            mirror.fix("2", b"no program")
            assert "warning: it keeps its HAProxy" in await bring()
            mirror.fix("3")
            assert "has a newer HAProxy" in await bring()
            await releases.prune(remote.shell)
            (newer,) = set(run("ls /opt/orchestra/parts")) - {first}
            assert run(f"{PARTS_IN_USE}; ls -d /opt/orchestra/parts/{first}")[0] == first

            run("kill -USR2 $(cat /run/proxy.pid)")
            await until(lambda: run(PARTS_IN_USE), lambda found: found == [newer])
            await releases.prune(remote.shell)
            assert run("ls /opt/orchestra/parts") == [newer]
            await releases.remove_all(remote.shell)
            assert "orchestra" not in run("ls /opt")


@needs_sites
async def test_a_node_without_wireguard_gets_wireguard_go(mirror, tmp_path):
    with Machines(tmp_path, 1) as machines:
        machines.run("pi1", "rm -f $(which -a wireguard-go wireguard)")
        async with SshPool(str(machines.ssh_config)) as ssh:
            host = InventoryHost("pi1", roles=frozenset(["agent"]))
            fleet = FleetOperation([host], ssh, FleetProgress(io.StringIO()), 300)
            await fleet.inspect()
            (remote,) = fleet.remotes
            remote.facts = replace(remote.facts, has_kernel_wireguard=False)
            away = DebianArchive((tmp_path / "away").as_uri())
            with pytest.raises(OrchestraError, match="gets no wireguard-go"):
                await ensure_wireguard(
                    ProgramSupply(fleet, BundleBuilder(cache=tmp_path / "cache", debian=away), remote)
                )
            await ensure_wireguard(
                ProgramSupply(fleet, BundleBuilder(cache=tmp_path / "cache", debian=mirror.archive), remote)
            )
            await releases.prune(remote.shell)
            # The agent starts it with an empty environment, and expects the socket once it has returned.
            machines.run("pi1", f"env -i {FLEET_PROGRAM} orchw1 && test -S /run/wireguard/orchw1.sock")
            assert "Failed to create TUN" in machines.run("pi1", f"! env -i {FLEET_PROGRAM} a/b 2>&1")
            machines.run("pi1", "ip link delete orchw1")
            await until(lambda: machines.run("pi1", "ls /run/wireguard") == "")
            await releases.remove_all(remote.shell)
            assert "orchestra" not in machines.run("pi1", "ls /opt")


async def test_a_mirror_is_asked_once_a_day_and_only_what_debian_has_signed_is_taken(mirror, tmp_path):
    async def endless(request):
        response = web.StreamResponse()
        await response.prepare(request)
        while True:
            await response.write(bytes(1 << 20))

    async def haproxy(archive, *, may_be_old=False):
        return await BundleBuilder(cache=cache, debian=archive).program(
            HAPROXY, cpu_architecture(), may_be_old=may_be_old
        )

    app, cache = web.Application(), tmp_path / "cache"
    app.router.add_get("/endless/{rest:.*}", endless)
    app.router.add_static("/", mirror.folder)
    async with TestServer(app) as server:
        served = replace(mirror.archive, url=f"http://user:sesame@127.0.0.1:{server.port}/debian")
        for archive, why in (
            (DebianArchive(served.url), r"http://127\S+/InRelease lacks Debian's signature"),
            (DebianArchive(served.url.replace("debian", "endless")), "has more than 4194304 bytes"),
            (DebianArchive(f"{served.url}/other"), "answers with status 404"),
            (DebianArchive("mirror.example"), "ORCHESTRA_DEBIAN_MIRROR must be a URL"),
            (DebianArchive("http://127.0.0.1:1/sesame@mirror.example"), "ORCHESTRA_DEBIAN_MIRROR is unclear"),
        ):
            with pytest.raises(OrchestraError, match=why):
                await haproxy(archive)
        first = await haproxy(served)
        mirror.fix("2", b"a newer program")
        assert await haproxy(served) == first
        let_a_day_pass(cache)
        (mirror.folder / "debian-security/pool/haproxy_2.deb").write_bytes(b"another")
        with pytest.raises(OrchestraError, match="has another checksum than Debian has signed"):
            await haproxy(served)
        shutil.rmtree(mirror.folder)
        assert await haproxy(served, may_be_old=True) == first
    with pytest.raises(OrchestraError, match="brings none for armv6l"):
        await BundleBuilder(cache=cache).program(HAPROXY, "armv6l", may_be_old=True)


async def test_up_downloads_haproxy_for_its_user_or_says_what_to_install(mirror, tmp_path, monkeypatch):
    said, cache = [], tmp_path / "cache"
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache))
    assert await HAProxyProvider(said.append, mirror.archive).provide()
    assert (said, cache.exists()) == ([], False)

    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(finding, "SYSTEM_FOLDERS", ())
    failing = HAProxyProvider(said.append, DebianArchive((tmp_path / "away").as_uri()))
    assert [await failing.provide(), await failing.provide()] == [False, False]
    assert sum("install the distribution's package haproxy" in line for line in said) == 1

    assert await HAProxyProvider(said.append, mirror.archive).provide()
    assert finding.find_haproxy().folder == str(cache / "orchestra/proxy")
