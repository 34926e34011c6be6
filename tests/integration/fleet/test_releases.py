"""Releases on a machine, over ssh."""

import ssl
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.preflight import gather_facts
from orchestra.hosts.fleet.ssh.shell import SshPool
from tests.integration.fleet.machines import Machines
from tests.integration.fleet.wheels import wheel_of
from tests.needs import needs_root

pytestmark = needs_root

# Makes `orchestra linger` wait for a line, and then start a child as agents do.
LINGERS = """
import subprocess, sys
if sys.argv[1:] == ["linger"]:
    open("/run/said", "w").close()
    open("/run/go").read()
    child = "import orchestra, os, yaml; print(orchestra.__version__, 'PYTHONPATH' in os.environ)"
    sys.exit(subprocess.call([sys.executable, "-P", "-c", child], stdout=open("/run/said", "w")))
"""


@pytest.fixture(scope="module")
def cache(tmp_path_factory):
    return tmp_path_factory.mktemp("cache")


@pytest.fixture
def machines(tmp_path):
    with Machines(tmp_path, 1) as machines:
        yield machines


@pytest.fixture
def run(machines):
    return lambda script: machines.run("pi1", script).strip()


@pytest.fixture
async def shell(machines):
    async with SshPool(str(machines.ssh_config)) as ssh:
        yield ssh.shell(InventoryHost("pi1"))


@pytest.fixture
async def bundle_of(shell, cache, tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", "file:///nowhere")
    # The Python of the tests, whose libraries need no download.
    facts = replace(
        await gather_facts(shell, shell.host), python=sys.executable, python_version=sys.version_info[:3]
    )

    def make(version, edit=""):
        wheel = wheel_of(tmp_path, version, {"orchestra/__init__.py": edit})
        return BundleBuilder(str(wheel), cache).for_host(facts)

    return make


# CI installs, upgrades and rolls back releases in test_fleet.py.
@pytest.mark.exhaustive
async def test_releases_come_and_go(machines, shell, run, bundle_of, tmp_path):
    first = await bundle_of("1.0", LINGERS)
    await releases.unpack(shell, first)
    await releases.switch(shell, first.release)
    as_user = await shell.run(f"{releases.PROGRAM} version --client", root=False)
    assert as_user.out == "Client Version: v1.0\n"
    # The bytecode that came along is valid: Python has written none.
    assert run("find /opt/orchestra -name '*.pyc' -newermt 1971-01-01") == ""
    run("mkfifo /run/go /run/said; flock /run/lingers orchestra linger >/dev/null 2>&1 & cat /run/said")

    # What the host has does not travel again, so that its archive is not missed.
    sent = replace(first.libraries, archive=tmp_path / "gone")
    await releases.unpack(shell, replace(first, libraries=sent, code=replace(sent, name=first.release)))
    later = [await bundle_of("2.0"), await bundle_of("3.0")]
    for bundle in later:
        assert bundle.libraries == first.libraries
        await releases.unpack(shell, replace(bundle, libraries=sent))
        await releases.switch(shell, bundle.release)
    await releases.switch(shell, later[1].release)
    assert run(f"{releases.PREVIOUS}/bin/orchestra version --client") == "Client Version: v2.0"

    run(f"mkdir {releases.PARTS}/libraries-unused")
    await releases.prune(shell)
    assert run("echo >/run/go; cat /run/said; flock /run/lingers true") == "1.0 False"
    await releases.prune(shell)
    assert run("ls /opt/orchestra/releases").split() == [each.release for each in later]
    python, libraries = run(f"ls {releases.PARTS}").split()
    assert (python.startswith("copied-python-"), libraries) == (True, first.libraries.name)
    assert run("orchestra version --client") == "Client Version: v3.0"

    for _ in range(2):
        await releases.remove_all(shell)
        await releases.prune(shell)
    assert not [each for each in machines.traces("pi1") if each.startswith(("/opt/orch", "/usr/local/bin/"))]


async def test_failures_lose_nothing(shell, run, bundle_of, tmp_path):
    run("mkdir /opt/orchestra; echo mine >/opt/orchestra/notes; echo mine >/usr/local/bin/orchestra")
    good, bad = await bundle_of("1.0"), await bundle_of("2.0", "raise RuntimeError('planted')")
    with pytest.raises(OrchestraError, match=f"cannot install release {bad.release}: RuntimeError: planted"):
        await releases.unpack(shell, bad)
    cut = tmp_path / "cut"
    cut.write_bytes(good.code.archive.read_bytes()[:-1000])
    with pytest.raises(OrchestraError, match="cannot install release"):
        await releases.unpack(shell, replace(good, code=replace(good.code, archive=cut)))
    assert run("ls -A /opt/orchestra; ls -A /opt/orchestra/releases").split() == [
        "notes",
        "parts",
        "releases",
    ]

    await releases.unpack(shell, good)
    await releases.switch(shell, good.release)
    for name in (bad.release, "", "../current"):
        with pytest.raises(OrchestraError, match="it is not on the host"):
            await releases.switch(shell, name)

    run(f"rm -r {releases.PARTS}/*/google")
    await releases.unpack(shell, good)
    assert run(f"test -d {releases.PARTS}/*/google && orchestra version --client") == "Client Version: v1.0"

    await releases.remove_all(shell)
    assert run("cat /opt/orchestra/* /usr/local/bin/orchestra").split() == ["mine", "mine"]


async def test_a_release_outlives_the_hosts_python_and_follows_its_updates(shell, run, bundle_of):
    bundle = await bundle_of("1.0")
    run("echo 'Defaults secure_path = /sbin:/bin:/usr/sbin:/usr/bin' >/etc/sudoers.d/rhel")
    assert await releases.unpack(shell, bundle) == bundle.release
    await releases.switch(shell, bundle.release)
    assert await releases.unpack(shell, bundle) == bundle.release

    # A security update changes a file. The running release must not change under its processes.
    run(f"echo '# fixed' >>{ssl.__file__}")
    updated = await releases.unpack(shell, bundle)
    assert (updated != bundle.release, releases.build_of(updated)) == (True, bundle.release)
    assert await releases.unpack(shell, bundle) == updated
    last_line = "bin/python -c 'import ssl; print(open(ssl.__file__).readlines()[-1])'"
    assert run(f"{releases.CURRENT}/{last_line}") != "# fixed"
    await releases.switch(shell, updated)
    assert run(f"{releases.CURRENT}/{last_line}") == "# fixed"

    # These files go only from the machine's overlay.
    run(f"rm -r {Path(sys.executable).resolve()} {Path(ssl.__file__).parent} /usr/lib/*/libffi.so*")
    assert run("sudo orchestra version --client") == "Client Version: v1.0"
    run(f"{releases.CURRENT}/bin/python -c 'import ctypes'")
    await releases.remove_all(shell)
    run("test ! -L /usr/bin/orchestra")
