"""The packages that pip installs into an image."""

import sys
import tarfile

import pytest

from orchestra.features.registry.building.build import Recipe, build, build_and_check
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import parse_manifest
from orchestra.images.oci.platforms import platform_of
from orchestra.images.trees import BuildError
from tests.unit.features.registry.sources import cluster, folder, target, wheel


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


async def test_each_kind_of_node_finds_its_own_wheels(tmp_path, place, said):
    fitting = {
        "x86_64 3.8 glibc-2.36": "cp38-cp38-manylinux_2_28_x86_64",
        "x86_64 3.9 musl-1.2": "cp39-cp39-musllinux_1_2_x86_64",
        "armv8l 3.9 glibc-2.36": "cp38-abi3-manylinux2014_armv7l",
    }
    for tag in fitting.values():
        wheel(tmp_path / "wheels", "fast", tag, tag=tag)
    texts = {"requirements.txt": "-r sub/more.txt", "sub/more.txt": "-f ../wheels\r\nfast"}
    folder(tmp_path, {"main.py": ""} | {name: text.encode("utf-16-be") for name, text in texts.items()})
    nodes = cluster(**{f"n{number}": kind for number, kind in enumerate(fitting)}, odd="s390x 3.9 glibc-2.36")
    report = await build_and_check(Recipe(tmp_path, find_cluster=nodes), place)
    assert "odd (linux/s390x with Python 3.9 and glibc 2.36) cannot run" in report.warnings[0]
    assert any("No matching distribution found for fast" in line for line in said)
    later = {"x86_64 3.8 glibc-2.28": "cp38-cp38", "armv7l 3.13 glibc-2.41": "abi3", "x86_64": "cp38-cp38"}
    for kind, tag in (fitting | later).items():
        with tarfile.open(await report.image.image_for_node(target(kind)).blobs[1].get()) as archive:
            assert tag in archive.extractfile("app/.packages/fast.py").read().decode()
    for kind in ("x86_64 3.9 glibc-2.36", "x86_64 3.8 glibc-2.27", "aarch64 3.9 glibc-2.36"):
        with pytest.raises(FormatError, match=f"not built for {target(kind)}; .*Run `orchestra push` again"):
            parse_manifest(report.image.data).choose(target(kind).kernel, target(kind))


async def test_a_node_that_reports_no_python_is_named(tmp_path, place, said):
    path = wheel(
        tmp_path, "fast", "", tag=f"cp3{sys.version_info.minor}-cp3{sys.version_info.minor}-linux_s390x"
    )
    report = await build_and_check(Recipe(path, find_cluster=cluster(old="s390x")), place)
    assert (report.warnings, "the Python of old is unknown" in said[-1]) == ([], True)


async def test_a_package_that_comes_only_as_source_serves_another_kind_of_node(tmp_path, place):
    made = wheel(tmp_path / "source", "plain", "built")
    backend = (
        f"import shutil\ndef build_wheel(to, *_, **__): shutil.copy('{made.name}', to); return '{made.name}'"
    )
    project = "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']"
    folder(made.parent, {"backend.py": backend, "pyproject.toml": project})
    app = folder(tmp_path / "app", {"main.py": "", "requirements.txt": "-f .\nplain"})
    with tarfile.open(app / "plain-1.tar.gz", "w:gz") as archive:
        archive.add(made.parent, "plain-1")
    report = await build_and_check(Recipe(app, find_cluster=cluster(a="s390x 3.9 musl-1.2")), place)
    assert (report.targets, report.warnings) == ([], [])
