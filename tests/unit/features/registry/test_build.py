"""What goes into an image."""

import json
import os
import random

import pytest

from orchestra.features.registry.building.build import Recipe, build
from orchestra.features.registry.building.folders import entries_of
from orchestra.features.registry.building.layers import layer_of
from orchestra.features.registry.building.requirements import inputs_of
from orchestra.images.oci import labels
from orchestra.images.oci.errors import FormatError
from orchestra.images.oci.manifests import parse_manifest
from orchestra.images.oci.platforms import platform_of
from orchestra.images.trees import BuildError
from tests.unit.features.registry.sources import elf, folder


@pytest.mark.parametrize(
    ("rules", "included", "kept", "left"),
    [
        ({}, "", "env/a.py", ".git/x .env a/.env.local v/pyvenv.cfg v/x __pycache__/x .a.swp a~"),
        (
            {".gitignore": "*.log\nout/\n!out/x", "a/.gitignore": "!k.log\n/b"},
            "",
            "a/k.log b a/c/b a/out",
            "k.log a/b out/x",
        ),
        (
            {".dockerignore": "\ufeff*.log\r\n./out/\r\n!out/x\r\n**/t", ".gitignore": "b"},
            "",
            "a/k.log b out/x",
            "k.log out/y a/t t/x",
        ),
        ({".dockerignore": "*\n!src\n!a/k\nsrc/t"}, "", "src/a/b a/k", "b a/l c/d src/t/x src/.env"),
        ({".dockerignore": "a/*\n!a/k/l"}, "", "a/k/l", "a/b/c a/k/m"),
        (
            {".containerignore": "a\n!a/k", "Dockerfile.dockerignore": "b", ".gitignore": "c"},
            "",
            "a/k d",
            "a/l b c",
        ),
        (
            {".gitignore": "dist\nout"},
            ".env dist/ out/a/x",
            ".env dist/a/b out/a/x",
            "dist/.env out/y out/a/y",
        ),
    ],
)
def test_ignored_files(tmp_path, rules, included, kept, left):
    folder(tmp_path, dict.fromkeys(f"{kept} {left}".split(), "") | rules)
    os.mkfifo(tmp_path / "pipe")
    found = entries_of(tmp_path, "", included.split())
    assert {each.name[1:] for each in found if not os.path.isdir(each.source)} - set(rules) == set(
        kept.split()
    )


async def test_only_contents_decide_the_digest(tmp_path, place):
    files = {"main.py": "1", "a/b": "2", "é" * 100: "3"}
    one, other = folder(tmp_path / "1", files), folder(tmp_path / "2", dict(reversed(files.items())))
    for path in other.rglob("*"):
        path.chmod(path.stat().st_mode & 0o700)
        os.utime(path, (5, 5))
        os.chown(path, os.getuid() or 7, -1)
    image = (await build(Recipe(one), place)).image
    assert not image.images, "an index would name platforms"
    assert (await build(Recipe(other), place)).image.data == image.data
    (other / "a/b").chmod(0o700)
    assert (await build(Recipe(other), place)).image.data != image.data


async def test_a_small_change_makes_small_layers(tmp_path, place):
    chance = random.Random(1)
    folder(
        tmp_path,
        {"main.py": "1", "data": chance.randbytes(1 << 20)}
        | {f"m/{n}": chance.randbytes(4000) for n in range(200)},
    )
    before = {each.descriptor.digest for each in (await build(Recipe(tmp_path), place)).image.blobs}
    folder(tmp_path, {"main.py": "2", "a.py": "new"})
    after = (await build(Recipe(tmp_path), place)).image.blobs
    assert 0 < sum(blob.size for blob, _ in after if blob.digest not in before) < 150_000


async def test_known_files_are_read_on_demand_unless_they_were_fresh(tmp_path, place):
    entries = entries_of(folder(tmp_path, {"a": "1"}), "app")
    written = entries[0].status.st_ctime_ns
    for listed in (written, written + 10**10):
        first = await layer_of(entries, place, listed)
        assert not callable(first.blob.contents)
    known = await layer_of(entries, place, written + 10**10)
    assert (await known.blob.contents()).read_bytes() == first.blob.contents.read_bytes()
    folder(tmp_path, {"a": "2"})
    with pytest.raises(BuildError, match="has changed"):
        await known.blob.get()


def test_the_cache_forgets_what_is_unused(place):
    for number in range(3):
        made = folder(place.new_path(), {"a": ""})
        os.utime(made, (number, number))
        place.add_to_cache(made, place.cache_path("kind", number), 2)
        assert place.cache_path("kind", 0).exists()
    assert not place.cache_path("kind", 1).exists()


@pytest.mark.parametrize(
    ("files", "command"),
    [
        ({"app.py": ""}, ["python3", "app.py"]),
        ({"Procfile": "worker: a\nweb: gunicorn a:b", "main.py": ""}, ["gunicorn", "a:b"]),
        ({"Procfile": "worker: a $PORT"}, ["sh", "-c", "exec a $PORT"]),
        ({"Procfile": "web: A=1 b"}, ["sh", "-c", "exec env A=1 b"]),
        ({"Procfile": "web: a && b"}, ["sh", "-c", "a && b"]),
    ],
)
async def test_commands(tmp_path, place, files, command):
    assert (await build(Recipe(folder(tmp_path, files)), place)).command == command


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({".env": ""}, "all of its files are ignored"),
        ({"a": ""}, "-- COMMAND"),
        ({"Procfile": "a: b\nc: d"}, "web: "),
        ({"main.py": "", ".wh.a": ""}, "rename it"),
        ({"Procfile": "web: ./a", "a": "MZ"}, "build it for Linux"),
        ({"Procfile": "web: ./a", "a": "\x7fELF"}, "damaged"),
        ({"main.py": "", "requirements.txt": "-e ."}, "name a wheel"),
    ],
)
async def test_refusals(tmp_path, place, files, words):
    with pytest.raises(BuildError, match=words):
        await build(Recipe(folder(tmp_path, files)), place)


@pytest.mark.parametrize(("header", "machine"), [(elf(183), "aarch64"), (elf(40, 1), "armv6l")])
async def test_only_fitting_nodes_take_a_binary(tmp_path, place, header, machine):
    index = parse_manifest((await build(Recipe(folder(tmp_path, {"a": header}) / "a"), place)).image.data)
    index.choose(platform_of(machine))
    with pytest.raises(FormatError, match="not built for linux/amd64"):
        index.choose(platform_of("x86_64"))


@pytest.mark.parametrize("is_own", [True, False])
async def test_a_strangers_base_does_not_get_the_nodes_files(tmp_path, place, is_own):
    base = (await build(Recipe(folder(tmp_path, {"main.py": ""})), place)).image
    image = (await build(Recipe(tmp_path, base=base, base_is_from_masters=is_own), place)).image
    assert (labels.BASE in json.loads(image.blobs[0].contents)["config"]["Labels"]) == is_own


def test_a_commented_requirement_does_not_count_as_a_folder_to_install(tmp_path):
    source = folder(tmp_path, {"lib/a.py": "", "requirements.txt": "#lib @ ./lib\n"})
    assert list(inputs_of(source / "requirements.txt", source, set())) == ["#lib @ ./lib"]


def test_an_included_file_may_have_an_at_sign_in_its_name(tmp_path):
    source = folder(tmp_path, {"a@b.txt": "flask\n", "requirements.txt": "-r a@b.txt\n"})
    assert "flask" in inputs_of(source / "requirements.txt", source, set())
