"""The locked versions are complete, and are the ones that the tests run with."""

from importlib.metadata import distribution, requires

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from orchestra.base.system.host_programs import RESTIC_VERSION
from orchestra.features.backups.hosts.provider import locked_package
from orchestra.hosts.fleet.bundles.pythons import OLDEST_PYTHON
from orchestra.locked import LIBRARIES_FILE, PYTHON_FILE, read_own, rows
from orchestra.locked.conda import packages_for, python_version
from scripts.installer.programs import PINNED


def installed_pins(requirements, extras=("",)) -> set[str]:
    pins = set()
    for each in map(Requirement, requirements or ()):
        if each.marker is None or any(each.marker.evaluate({"extra": extra}) for extra in extras):
            library = distribution(each.name)
            pins.add(f"{canonicalize_name(each.name)}=={library.version}")
            pins |= installed_pins(library.requires, ("", *each.extras))
    return pins


def test_the_installed_libraries_are_the_locked_ones():
    locked = {pin for (pin,) in rows(read_own(LIBRARIES_FILE))}
    installed = installed_pins(requires("orchestra-cluster"))
    assert len(installed) > 40
    assert installed - locked == set(), "run ./scripts/lock, and then ./scripts/setup"


def test_the_locked_restic_is_the_one_that_is_looked_for_and_tested():
    version = locked_package("x86_64", "glibc").file_name.split("-")[1]
    assert (version.rpartition(".")[0], PINNED["restic"]) == (RESTIC_VERSION, f"restic =={version}")
    assert locked_package("x86_64", "musl") is locked_package("armv7l", "glibc") is None


@pytest.mark.parametrize("arch", ["x86_64", "aarch64"])
def test_each_architecture_has_a_python_with_openssl(arch):
    packages = packages_for(read_own(PYTHON_FILE), arch)
    assert python_version(packages) >= OLDEST_PYTHON
    assert any(each.file_name.startswith("openssl-") for each in packages)
    assert {len(each.sha256) for each in packages} == {64}
