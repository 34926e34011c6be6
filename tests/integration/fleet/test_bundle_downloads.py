"""Bundles for which pip or conda has to fetch something from an index of the test's own."""

import asyncio
import hashlib
import io
import json
import os
import shutil
import socket
import tarfile
from dataclasses import replace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.bundles.releases import PARTS
from tests.integration.fleet.wheels import write_wheel
from tests.unit.hosts.fleet.test_bundles import PI, content


@pytest.fixture(autouse=True)
def index(tmp_path, monkeypatch):
    """Makes a wheel in an index. Its one file holds its tag."""
    for name in [each for each in os.environ if each.startswith("PIP_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_INDEX_URL", (tmp_path / "pypi").as_uri())
    monkeypatch.setenv("ORCHESTRA_ARM_INDEX", (tmp_path / "arm").as_uri())
    monkeypatch.setenv("ORCHESTRA_CONDA_CHANNEL", (tmp_path / "conda").as_uri())

    def add(name, tag="py3-none-any", requires=(), where="pypi"):
        wheel = write_wheel(tmp_path / where / name, name, "1.0", {f"{name}.txt": tag}, requires, tag)
        with wheel.with_name("index.html").open("a") as page:
            page.write(f'<a href="{wheel.name}">{wheel.name}</a>')

    return add


@pytest.fixture
def said():
    return []


@pytest.fixture
def needing(tmp_path, said):
    def make(*requires):
        files = {"orchestra/__init__.py": "", "orchestra/../../outside": ""}
        wheel = write_wheel(tmp_path, "orchestra-cluster", "1.0", files, requires)
        return BundleBuilder(str(wheel), tmp_path / "cache", said.append)

    return make


async def test_wheels_are_the_hosts_and_are_downloaded_once(needing, index, said, tmp_path):
    tag = "cp312-cp312-musllinux_1_2_riscv64"
    index("uvloop", tag, ["there; platform_machine == 'riscv64'", "here; platform_machine != 'riscv64'"])
    index("uvloop", "cp312-cp312-manylinux_2_31_riscv64")
    index("there")
    facts = replace(PI, user_arch="riscv64", libc="musl", libc_version=(1, 2, 5))
    bundles = needing("uvloop")
    one, other = await asyncio.gather(*map(bundles.for_host, (facts, replace(facts, python="/opt/python"))))
    assert content(one.libraries) == {"uvloop.txt": tag.encode(), "there.txt": b"py3-none-any"}
    assert (one.python, other.python) == ("/bin/python3", "/opt/python")
    shutil.rmtree(tmp_path / "pypi")
    assert await needing("uvloop").for_host(facts) == one
    assert len(said) == 1


@pytest.mark.parametrize(("library", "warnings"), [("vendor/preact.js", 0), ("main.js", 1)])
async def test_only_a_wheel_without_the_dashboards_libraries_gets_a_warning(
    index, said, tmp_path, library, warnings
):
    page = "orchestra/api/rest/dashboard/page"
    files = {"orchestra/__init__.py": "", f"{page}/index.html": "", f"{page}/{library}": ""}
    index("there")
    wheel = write_wheel(tmp_path, "orchestra-cluster", "1.0", files, ["there"])
    await BundleBuilder(str(wheel), tmp_path / "cache", said.append).for_host(PI)
    assert sum("has no dashboard" in each for each in said) == warnings


@pytest.mark.parametrize(("libc", "version"), [("musl", (1, 2, 5)), ("glibc", (2, 26))])
async def test_a_host_without_wheels_for_cel_gets_the_other_libraries(needing, index, libc, version):
    index("there")
    bundle = await needing("there", "cel-expr-python", "google-re2").for_host(
        replace(PI, libc=libc, libc_version=version)
    )
    assert list(content(bundle.libraries)) == ["there.txt"]


async def test_a_wheel_for_32_bit_arm_is_missing_and_then_in_its_index(needing, index):
    facts = replace(PI, user_arch="armv7l")
    with pytest.raises(OrchestraError, match=r"no wheel of fast>=1 for Python 3.12 on armv7l .*pip wheel"):
        await needing("fast>=1").for_host(facts)
    index("fast", "cp312-cp312-linux_armv7l", where="arm")
    assert list(content((await needing("fast>=1").for_host(facts)).libraries)) == ["fast.txt"]


async def test_an_index_that_is_away_is_no_missing_wheel(needing, monkeypatch):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("PIP_INDEX_URL", f"http://127.0.0.1:{closed.getsockname()[1]}")
        monkeypatch.setenv("PIP_RETRIES", "1")
        monkeypatch.setenv("no_proxy", "*")
        with pytest.raises(OrchestraError, match="pip cannot reach a package index"):
            await needing("fast").for_host(PI)


def write_channel(folder):
    record = {"name": "python", "version": "3.13.1", "build": "0_cp313", "build_number": 0}
    record |= {"depends": ["__glibc >=2.28"], "subdir": "linux-aarch64"}
    files = {
        "bin/python3": "home: /placeholder",
        "include/Python.h": "",
        "info/files": "bin/python3\ninclude/Python.h\n",
        "info/has_prefix": "/placeholder text bin/python3\n",
        "info/index.json": json.dumps(record),
    }
    package = folder / "linux-aarch64/python-3.13.1-0_cp313.tar.bz2"
    package.parent.mkdir(parents=True)
    with tarfile.open(package, "w:bz2") as tar:
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    record["sha256"] = hashlib.sha256(package.read_bytes()).hexdigest()
    package.with_name("repodata.json").write_text(json.dumps({"packages": {package.name: record}}))
    (folder / "noarch").mkdir()
    (folder / "noarch/repodata.json").write_text('{"packages": {}}')


async def test_a_host_with_an_old_python_gets_one(needing, tmp_path):
    write_channel(tmp_path / "conda")
    facts = replace(PI, python_version=(3, 9, 2))
    bundle = await needing().for_host(facts)
    assert bundle.platform.python == (3, 13)
    assert content(bundle.python) == {"bin/python3": f"home: {PARTS}/{bundle.python.name}".encode()}
    with pytest.raises(OrchestraError, match=r"(?s)cannot download Python 3.13 on aarch64.*__glibc"):
        await needing().for_host(replace(facts, libc_version=(2, 27)))
