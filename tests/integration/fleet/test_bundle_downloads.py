"""Bundles for which pip or conda has to fetch something from an index of the test's own."""

import asyncio
import hashlib
import importlib.metadata
import io
import os
import shutil
import socket
import sys
import tarfile
from dataclasses import replace

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.bundles.releases import PARTS
from orchestra.locked import LIBRARIES_FILE, PYTHON_FILE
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

    def add(name, tag="py3-none-any", requires=(), where="pypi", version="1.0"):
        wheel = write_wheel(tmp_path / where / name, name, version, {f"{name}.txt": tag}, requires, tag)
        with wheel.with_name("index.html").open("a") as page:
            page.write(f'<a href="{wheel.name}">{wheel.name}</a>')

    return add


@pytest.fixture
def said():
    return []


@pytest.fixture
def needing(tmp_path, said):
    def make(*requires, locks=None):
        files = {"orchestra/__init__.py": "", "orchestra/../../outside": "", **(locks or {})}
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


@pytest.mark.parametrize("package", ["features", "api/rest"], ids=["current", "0.7.0"])
@pytest.mark.parametrize(("library", "warnings"), [("vendor/preact.js", 0), ("main.js", 1)])
async def test_only_a_wheel_without_the_dashboards_libraries_gets_a_warning(
    index, said, tmp_path, package, library, warnings
):
    page = f"orchestra/{package}/dashboard/page"
    files = {"orchestra/__init__.py": "", f"{page}/index.html": "", f"{page}/{library}": ""}
    index("there")
    wheel = write_wheel(tmp_path, "orchestra-cluster", "1.0", files, ["there"])
    await BundleBuilder(str(wheel), tmp_path / "cache", said.append).for_host(PI)
    assert sum("has no dashboard" in each for each in said) == warnings


@pytest.mark.parametrize(
    ("arch", "libc", "version"),
    [("aarch64", "musl", (1, 2, 5)), ("aarch64", "glibc", (2, 26)), ("i686", "glibc", (2, 41))],
)
async def test_a_host_without_a_wheel_of_re2_gets_the_other_libraries(needing, index, arch, libc, version):
    index("there")
    index("google-re2")
    bundle = await needing(
        "there", "google-re2", "cel-expr-python", locks={LIBRARIES_FILE: "there==1.0\ngoogle-re2==1.0"}
    ).for_host(replace(PI, user_arch=arch, libc=libc, libc_version=version))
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


def write_channel(folder) -> str:
    """Returns the `python.txt` that locks the channel's Python."""
    files = {
        "bin/python3": "home: /placeholder",
        "include/Python.h": "",
        "info/has_prefix": "/placeholder text bin/python3\n",
    }
    package = folder / "linux-aarch64/python-3.13.1-0_cp313.tar.bz2"
    package.parent.mkdir(parents=True)
    with tarfile.open(package, "w:bz2") as tar:
        for name, text in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    return f"aarch64 {package.relative_to(folder)} {hashlib.sha256(package.read_bytes()).hexdigest()}\n"


@pytest.mark.parametrize("python_version", [(3, 9, 2), (3, 12, 1)])
async def test_a_host_gets_the_locked_python_whichever_it_has(needing, tmp_path, python_version):
    locks = {PYTHON_FILE: write_channel(tmp_path / "conda")}
    bundle = await needing(locks=locks).for_host(replace(PI, python_version=python_version))
    assert bundle.platform.python == (3, 13)
    assert content(bundle.python) == {"bin/python3": f"home: {PARTS}/{bundle.python.name}".encode()}


async def test_without_the_locked_python_a_host_copies_its_own(needing, tmp_path, said):
    locks = {PYTHON_FILE: write_channel(tmp_path / "conda")}
    (package,) = tmp_path.glob("conda/*/*")
    package.write_bytes(b"other")
    bundles = needing(locks=locks)
    for _ in range(2):
        assert (await bundles.for_host(PI)).python == PI.python
    (note,) = (each for each in said if each.startswith("note:"))
    assert "wrong checksum" in note
    assert (await bundles.for_host(PI, is_local=True)).python == sys.executable
    with pytest.raises(OrchestraError, match=r"needs Python 3.11 .*wrong checksum.*ORCHESTRA_CONDA_CHANNEL"):
        await bundles.for_host(replace(PI, python_version=(3, 9, 2)))


async def test_a_host_keeps_its_copy_if_no_libraries_suit_the_distributions_new_python(needing, index):
    index("fast", "cp311-cp311-manylinux_2_28_riscv64")
    facts = replace(PI, user_arch="riscv64", release_python="/copy", release_python_version=(3, 11, 2))
    assert (await needing("fast").for_host(facts)).python == "/copy"


@pytest.mark.parametrize(
    ("library", "pin", "expected", "is_noted"),
    [
        ("there", "1.0", "1.0", False),
        # The index lacks the locked version.
        ("there", "1.5", "2.0", True),
        # This library is installed here, in another version.
        ("h11", "1.0", "1.0", False),
        ("h11", "1.5", importlib.metadata.version("h11"), True),
    ],
)
async def test_libraries_have_the_locked_versions_or_a_note_says_so(
    needing, index, said, library, pin, expected, is_noted
):
    index(library)
    index(library, version="2.0")
    bundles = needing(library, locks={LIBRARIES_FILE: f"# Locked.\n{library}=={pin}\n"})
    bundle = await bundles.for_host(replace(PI, user_arch="riscv64"))
    with tarfile.open(bundle.libraries.archive) as tar:
        assert f"{library}-{expected}.dist-info/METADATA" in tar.getnames()
    assert any(f"untested versions of {library}" in each for each in said) == is_noted


async def test_a_failed_download_does_not_cost_a_host_its_downloaded_python(needing, tmp_path):
    locks = {PYTHON_FILE: write_channel(tmp_path / "conda")}
    shutil.rmtree(tmp_path / "conda")
    release_python = f"{PARTS}/python-1/bin/python3.13"
    facts = replace(PI, release_python=release_python, release_python_version=(3, 13, 1))
    assert (await needing(locks=locks).for_host(facts)).python == release_python


@pytest.mark.parametrize("library", ["google-re2", "cel-expr-python"])
async def test_a_host_gets_a_native_library_that_the_build_has_left_out(needing, index, tmp_path, library):
    index(library)
    locks = {LIBRARIES_FILE: f"{library}==1.0", PYTHON_FILE: write_channel(tmp_path / "conda")}
    bundle = await needing(locks=locks).for_host(PI)
    assert (list(content(bundle.libraries)), bundle.is_locked) == ([f"{library}.txt"], True)
