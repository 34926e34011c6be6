"""The packages that pip installs into an image."""

import sys
import tarfile

import pytest

from orchestra.images.building.build import Recipe, build
from orchestra.images.building.images import BuildError
from orchestra.images.oci.platforms import platform_of
from tests.unit.images.building.sources import folder, wheel


async def test_requirements_are_installed_once_and_name_no_local_path(tmp_path, place, said):
    tag = "cp39-cp39-manylinux_2_28_s390x"
    path = wheel(tmp_path, "fast", "", tag=tag)
    folder(tmp_path, {"main.py": "", "requirements.txt": "-r more.txt", "more.txt": f"./{path.name}"})
    recipe = Recipe(tmp_path, platforms=[platform_of("s390x")], python="3.9")

    async def packages():
        with tarfile.open(await (await build(recipe, place)).image.images[0].blobs[1].get()) as archive:
            return b"".join(archive.extractfile(each).read() for each in archive if each.isreg()).decode()

    first = await packages()
    assert str(tmp_path) not in first
    assert sys.executable not in first
    folder(tmp_path, {"main.py": "2"})
    assert (await packages(), len(said)) == (first, 1)
    wheel(tmp_path, "fast", "changed", tag=tag)
    assert "changed" in await packages()


async def test_a_requirement_that_pip_does_not_find_is_named(tmp_path, place):
    with pytest.raises(BuildError, match="No matching distribution found for absent"):
        await build(Recipe(folder(tmp_path, {"main.py": "", "requirements.txt": "absent"})), place)
