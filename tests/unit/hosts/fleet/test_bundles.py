"""Bundles for other platforms, by real pip from indexes in folders."""

import os
import sys
import tarfile
from dataclasses import replace

import pytest

from orchestra import __version__
from orchestra.base.errors import OrchestraError
from orchestra.hosts.doctor.facts import MachineFacts
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.bundles.platform import HostPlatform
from tests.integration.fleet.wheels import wheel_of, write_wheel

PI = MachineFacts(
    user_arch="aarch64", libc="glibc", libc_version=(2, 36), python="/bin/python3", python_version=(3, 12, 1)
)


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


def content(part) -> dict[str, bytes]:
    with tarfile.open(part.archive) as tar:
        files = [each for each in tar if each.isfile() and ".dist-info/" not in each.name]
        return {each.name: tar.extractfile(each).read() for each in files}


@pytest.mark.parametrize(
    ("libc", "version", "tag", "suits"),
    [
        ("glibc", (2, 31), "cp312-cp312-manylinux_2_28_aarch64", True),
        ("glibc", (2, 31), "cp39-abi3-manylinux2014_aarch64", True),
        ("glibc", (2, 31), "cp312-cp312-manylinux_2_34_aarch64", False),
        ("glibc", (2, 31), "cp311-cp311-manylinux_2_28_aarch64", False),
        ("glibc", (2, 31), "cp312-cp312-manylinux_2_28_x86_64", False),
        ("musl", (1, 2), "cp312-cp312-musllinux_1_1_aarch64", True),
        ("musl", (1, 2), "cp312-cp312-manylinux2014_aarch64", False),
    ],
)
def test_tags(libc, version, tag, suits):
    assert (tag in map(str, HostPlatform("aarch64", libc, version, (3, 12)).tags())) == suits


async def test_a_release_is_named_by_its_content(tmp_path):
    running = await BundleBuilder("", tmp_path).release()
    assert running.startswith(f"{__version__}-")
    assert await BundleBuilder(str(wheel_of(tmp_path, __version__)), tmp_path).release() == running
    edited = wheel_of(tmp_path, __version__, {"orchestra_agent/__init__.py": "#"})
    assert await BundleBuilder(str(edited), tmp_path).release() != running


@pytest.mark.parametrize("newer", [0, 1])
async def test_installed_libraries_need_no_index_and_bytecode_needs_the_same_python(needing, newer):
    facts = replace(PI, user_arch="armv7l", python_version=(3, sys.version_info.minor + newer))
    bundle = await needing("h11", "absent; extra == 'dev'").for_host(facts)
    assert "h11/__init__.py" in content(bundle.libraries)
    bytecode = [] if newer else [f"orchestra/__pycache__/__init__.{sys.implementation.cache_tag}.pyc"]
    assert list(content(bundle.code)) == ["orchestra/__init__.py", *bytecode]


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"python": "", "libc": "musl", "libc_version": (1, 2)}, "has none for aarch64 with musl"),
        ({"python_version": (3, 9), "user_arch": "armv7l"}, "has none for armv7l"),
        ({"libc_version": ()}, "C library is unknown"),
    ],
)
async def test_hosts_that_get_no_bundle(needing, changes, words):
    with pytest.raises(OrchestraError, match=words):
        await needing().for_host(replace(PI, **changes))


async def test_sources_that_are_not_orchestra(tmp_path):
    (tmp_path / "text.whl").write_text("text")
    for path, words in {
        tmp_path / "absent.whl": "does not exist",
        tmp_path / "text.whl": "is not a wheel, or is damaged",
        tmp_path: "is not a checkout",
        write_wheel(tmp_path, "other", "1.0", {}): "is not a wheel of orchestra-cluster",
        write_wheel(tmp_path, "orchestra-cluster", "1 2", {}): "Invalid version",
    }.items():
        with pytest.raises(OrchestraError, match=words):
            await BundleBuilder(str(path), tmp_path / "cache").release()
