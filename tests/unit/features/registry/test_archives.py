"""Archives that are incomplete or damaged."""

import gzip
import tarfile
from pathlib import Path

import pytest

from orchestra.base.errors import OrchestraError
from orchestra.features.registry.building.dockerfiles import with_compressed_layers
from orchestra.images.archives import NamedImage, read_archive, write_archive
from orchestra.images.trees import image_of, index_of
from tests.images import Link, layer
from tests.unit.features.registry.sources import docker_archive, folder


def header(kind, size):
    info = tarfile.TarInfo("a")
    info.type, info.size = kind, size
    return info.tobuf(tarfile.GNU_FORMAT)


async def test_layers_behind_links_also_in_several_gzip_members(tmp_path, place):
    data = docker_archive()
    folder(tmp_path, {"a": gzip.compress(data[:700]) + gzip.compress(data[700:])})
    [(name, image)] = await read_archive(tmp_path / "a", place)
    assert (name, image.blobs[1].contents.read_text()) == ("web:1", "files")


async def test_the_layers_of_a_build_are_compressed(tmp_path, place):
    folder(tmp_path, {"a": docker_archive()})
    [(_, saved)] = await read_archive(tmp_path / "a", place)
    image = await with_compressed_layers(saved, place)
    assert await image.config() == await saved.config()
    assert len(image.blobs) == len(saved.blobs)
    file = image.blobs[1].contents
    assert isinstance(file, Path)
    assert gzip.decompress(file.read_bytes()) == b"files"
    assert all(each.descriptor.media_type.endswith("gzip") for each in image.blobs[1:])


async def test_an_index_loses_the_platforms_that_were_not_saved(tmp_path, place):
    present, absent = image_of(b"1", []), image_of(b"2", [])
    with (tmp_path / "a").open("wb") as file:
        await write_archive([NamedImage("a:1", index_of([absent, present])._replace(images=[present]))], file)
    [(_, image)] = await read_archive(tmp_path / "a", place)
    assert image.data == index_of([present]).data


REFUSED = {
    "not a tar archive": b"text",
    "not a whole one": gzip.compress(docker_archive())[:150],
    "docker export": layer({"bin/sh": ""}),
    "does not match": docker_archive(first="other"),
    "lacks '2/layer.tar'": docker_archive(first=Link("../outside")),
    "too large": header(tarfile.XHDTYPE, 1 << 32),
    "no room": header(tarfile.REGTYPE, 1 << 60),
    "20000 entries": header(tarfile.DIRTYPE, 0) * 20_001,
}


@pytest.mark.parametrize("words", REFUSED)
async def test_refusals(tmp_path, place, words):
    with pytest.raises(OrchestraError, match=words):
        await read_archive(folder(tmp_path, {"a": REFUSED[words]}) / "a", place)
